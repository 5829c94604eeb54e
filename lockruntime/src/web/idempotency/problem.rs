//! The responses to requests that the layer refuses before it takes a lock.

use crate::web::PROBLEM_JSON;
use crate::web::response::{Head, Headers, Replay};

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Problem {
    NoKey,
    EmptyKey,
    /// The key has the character with this description, at this position from 1.
    Character(String, usize),
    /// The key begins with a quote, and what follows is no string.
    Quotes,
    /// The body has more than this many bytes.
    TooLarge(usize),
    EndedEarly,
}

impl From<Problem> for Replay {
    fn from(problem: Problem) -> Self {
        // Clients depend on the name, so it must not change.
        let (status, name, title) = match problem {
            Problem::NoKey | Problem::EmptyKey | Problem::Character(..) | Problem::Quotes => {
                (400, "idempotency-key", "Idempotency-Key")
            }
            Problem::TooLarge(_) => (413, "idempotency-too-large", "Too large"),
            Problem::EndedEarly => (400, "idempotency-incomplete", "Incomplete request"),
        };
        let detail = match problem {
            Problem::NoKey => "This request needs the header Idempotency-Key: a unique text such as a UUID, the same when you repeat the request.".to_owned(),
            Problem::EmptyKey => "The Idempotency-Key is empty. Send a unique text such as a UUID.".to_owned(),
            Problem::Character(character, position) => format!(
                "The Idempotency-Key has {character} at position {position}. Use only printable ASCII characters, for example a UUID."
            ),
            Problem::Quotes => r#"The Idempotency-Key begins with a quote ("), so it must end with one. Between them, write a quote as \" and a backslash as \\."#.to_owned(),
            Problem::TooLarge(limit) => format!("A request with an Idempotency-Key can have a body of up to {limit} bytes."),
            Problem::EndedEarly => "The body of this request couldn't be read to its end. Send the request again.".to_owned(),
        };
        let content = serde_json::json!({
            "type": format!("urn:problem-type:{name}"),
            "title": title,
            "status": status,
            "detail": format!("{detail} Nothing was done."),
        });
        let headers = Headers::new([("content-type", PROBLEM_JSON)]);
        Self::new(Head { status, headers }, content.to_string().into())
    }
}
