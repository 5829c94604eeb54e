//! Errors as axum responses.

use std::sync::Arc;

use axum::Json;
use axum_core::body::Body;
use axum_core::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};

use super::{PROBLEM_JSON, Refusal, retry_after};
use crate::__private::{ErrorHint, FromLockError, FromRefusal};
use crate::error::LockError;
use crate::token::FencingToken;

fn status(refusal: &Refusal) -> StatusCode {
    StatusCode::from_u16(refusal.status).expect("the policy has valid statuses only")
}

/// The response to a refused request, with what is known about the `error`.
pub(super) fn respond(refusal: &Refusal, error: Option<&LockError>) -> Response {
    let mut response = Response::new(Body::from(refusal.problem(error)));
    *response.status_mut() = status(refusal);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
    if let Some(seconds) = error.and_then(retry_after) {
        headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// See [the table of errors](crate::guide::errors) for the statuses.
/// The response's extensions contain the error as `Arc<LockError>`, for example for logging.
impl IntoResponse for LockError {
    fn into_response(self) -> Response {
        let mut response = respond(&Refusal::of(&self), Some(&self));
        response.extensions_mut().insert(Arc::new(self));
        response
    }
}

impl From<LockError> for Response {
    fn from(error: LockError) -> Self {
        error.into_response()
    }
}

/// To send the token to another service: `[("fencing-token", HeaderValue::from(token))]` in a request or response.
impl From<FencingToken> for HeaderValue {
    fn from(token: FencingToken) -> Self {
        Self::from(token.get())
    }
}

/// Only the status, without a body or `Retry-After`.
impl From<LockError> for StatusCode {
    fn from(error: LockError) -> Self {
        status(&Refusal::of(&error))
    }
}

/// The status with a sentence for the client, without `Retry-After`.
impl From<LockError> for (StatusCode, String) {
    fn from(error: LockError) -> Self {
        let refusal = Refusal::of(&error);
        (status(&refusal), refusal.detail.to_owned())
    }
}

/// The status with the problem as its body, without `Retry-After`.
// A second `From` for a pair would make `let (status, text) = error.into()` ambiguous.
#[diagnostic::do_not_recommend]
impl FromRefusal for (StatusCode, Json<serde_json::Value>) {
    fn from_refusal(error: LockError) -> Self {
        let refusal = Refusal::of(&error);
        (status(&refusal), Json(refusal.problem_value(Some(&error))))
    }
}

impl<T> ErrorHint<Result<T, (StatusCode, String)>> {
    /// Makes `String` the default for `(StatusCode, impl Trait)`.
    pub fn __lockruntime_prefer_text(&self) {}
}

// A list of implementations would bury the advice in the error about a wrong return type.
#[diagnostic::do_not_recommend]
impl FromLockError for Response {
    fn from_lock_error(error: LockError) -> Self {
        error.into()
    }
}

#[diagnostic::do_not_recommend]
impl FromLockError for StatusCode {
    fn from_lock_error(error: LockError) -> Self {
        error.into()
    }
}

#[diagnostic::do_not_recommend]
impl FromLockError for (StatusCode, String) {
    fn from_lock_error(error: LockError) -> Self {
        error.into()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};
    use std::time::Duration;

    use http_body::Body as _;

    use super::*;
    use crate::web::LockProblem;
    use crate::web::problem::tests::assert_same;
    use crate::web::refusal::tests::every_form;
    use crate::web::refusal::tests::{assert_problem, busy, every_error};

    /// Reads the content of a response.
    fn content(response: Response) -> Vec<u8> {
        let mut body = pin!(response.into_body());
        let mut context = Context::from_waker(Waker::noop());
        let mut content = Vec::new();
        while let Poll::Ready(Some(frame)) = body.as_mut().poll_frame(&mut context) {
            content.extend(frame.unwrap().into_data().unwrap());
        }
        content
    }

    #[test]
    fn every_refusal_is_a_problem_in_every_form() {
        for (error, code) in every_error() {
            let text = error.to_string();
            let response = error.into_response();
            assert_eq!(response.status(), code);
            assert_eq!(response.headers()[header::CONTENT_TYPE], PROBLEM_JSON);
            let kept: &Arc<LockError> = response.extensions().get().unwrap();
            assert_eq!(kept.to_string(), text);
            assert_problem(&content(response), code);
        }
        for (error, code) in every_error() {
            assert_eq!(StatusCode::from(error), code);
        }
        for (error, code) in every_error() {
            let (status, sentence) = <(StatusCode, String)>::from(error);
            assert_eq!(status, code);
            assert!(!sentence.contains("confidential"), "{sentence}");
        }
    }

    #[test]
    fn a_lock_problem_agrees_with_the_response() {
        for error in every_form() {
            let problem = LockProblem::from(&error);
            let response = error.into_response();
            let status = response.status().as_u16();
            let header = response.headers().get(header::RETRY_AFTER).cloned();
            let retry_after = header.as_ref().map(|value| value.to_str().unwrap());
            let body = content(response);
            assert_same(&problem, status, retry_after, &body);
        }
    }

    #[test]
    fn a_fencing_token_is_a_header_value() {
        let value = HeaderValue::from(FencingToken::new(1_796_000_000_000_000));
        assert_eq!(value, "1796000000000000");
    }

    #[test]
    fn only_a_known_remainder_is_sent_as_retry_after() {
        let known = busy(Some(Duration::from_millis(1_500))).into_response();
        assert_eq!(known.headers()[header::RETRY_AFTER], "2");
        assert!(
            !busy(None)
                .into_response()
                .headers()
                .contains_key(header::RETRY_AFTER)
        );
    }

    #[test]
    fn handlers_may_return_any_of_the_forms() {
        fn refusal<R: FromLockError>() -> R {
            R::from_lock_error(busy(None))
        }
        assert_eq!(refusal::<Response>().status(), 409);
        assert_eq!(refusal::<StatusCode>(), 409);
        assert_eq!(refusal::<(StatusCode, String)>().0, 409);
        assert_eq!(refusal::<Result<(), StatusCode>>().unwrap_err(), 409);
        assert_eq!(
            refusal::<Result<(), LockError>>()
                .unwrap_err()
                .into_response()
                .status(),
            409
        );
        assert_eq!(
            refusal::<axum_core::response::Result<()>>()
                .into_response()
                .status(),
            409
        );
    }
}
