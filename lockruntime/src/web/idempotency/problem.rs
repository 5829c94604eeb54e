//! The responses to requests that the layer or the extractor refuses before a lock is taken.

use std::fmt;

use crate::web::refusal::{self, Noted, PROBLEM_JSON};
use crate::web::response::{Head, Headers, Replay};

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Problem {
    NoKey,
    EmptyKey,
    NoUser,
    /// The body has more than this many bytes.
    TooLarge(usize),
    EndedEarly,
}

impl Problem {
    /// `header` is the name under which the service expects the key.
    pub(super) fn reject(self, header: &str) -> IdempotencyKeyRejection {
        IdempotencyKeyRejection {
            problem: self,
            header: header.to_owned(),
        }
    }
}

/// The error for a missing or empty [`IdempotencyKey`](super::IdempotencyKey). As a response, it
/// is a 400 in `application/problem+json`. Its message is safe to show to the client.
#[derive(Debug)]
pub struct IdempotencyKeyRejection {
    pub(super) problem: Problem,
    header: String,
}

impl IdempotencyKeyRejection {
    pub(super) fn respond<R: From<Replay>>(&self) -> R {
        // Clients depend on the name, so it must not change.
        let (status, name, title) = match self.problem {
            Problem::NoKey | Problem::EmptyKey => (400, "idempotency-key", self.header.as_str()),
            Problem::NoUser => (403, "idempotency-no-user", "No user"),
            Problem::TooLarge(_) => (413, "idempotency-too-large", "Too large"),
            Problem::EndedEarly => (400, "idempotency-incomplete", "Incomplete request"),
        };
        refusal::note(Noted::retry(status));
        let content = serde_json::json!({
            "type": format!("urn:problem-type:{name}"),
            "title": title,
            "status": status,
            "detail": format!("{self} The request was not processed."),
        });
        let headers = Headers::new([("content-type", PROBLEM_JSON)]);
        Replay::new(Head { status, headers }, content.to_string().into()).into()
    }
}

impl fmt::Display for IdempotencyKeyRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let header = &self.header;
        f.write_str(&match &self.problem {
            Problem::NoKey => format!(
                "The {header} header is required. Send a unique value such \
                as a UUID, and reuse it when you retry."
            ),
            Problem::EmptyKey => {
                format!("The {header} header is empty. Send a unique value such as a UUID.")
            }
            Problem::NoUser => format!(
                "The {header} header requires an authenticated user, but \
                this request has none."
            ),
            Problem::TooLarge(limit) => format!(
                "The body of a request with the {header} header \
                must not exceed {limit} bytes."
            ),
            Problem::EndedEarly => {
                "The request body couldn't be read completely. Send the request again.".to_owned()
            }
        })
    }
}

impl std::error::Error for IdempotencyKeyRejection {}

#[cfg(feature = "axum")]
impl axum_core::response::IntoResponse for IdempotencyKeyRejection {
    fn into_response(self) -> axum_core::response::Response {
        self.respond()
    }
}

#[cfg(feature = "actix")]
impl actix_web::ResponseError for IdempotencyKeyRejection {
    fn status_code(&self) -> actix_web::http::StatusCode {
        self.error_response().status()
    }

    fn error_response(&self) -> actix_web::HttpResponse {
        self.respond()
    }
}
