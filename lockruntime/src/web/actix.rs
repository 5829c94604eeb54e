//! Errors as actix-web responses.
//!
//! `actix_web::Result<T>` works by itself, because `actix_web::Error` implements `From` for every `ResponseError`.

use actix_web::http::{StatusCode, header};
use actix_web::web::Data;
use actix_web::{HttpResponse, ResponseError};

use super::{PROBLEM_JSON, Refusal, retry_after};
use crate::__private::{AsManager, Call, FromLockError};
use crate::error::LockError;
use crate::token::FencingToken;

fn status(refusal: &Refusal) -> StatusCode {
    StatusCode::from_u16(refusal.status).expect("the policy has valid statuses only")
}

/// The response to a refused request, with what is known about the `error`.
pub(super) fn respond(refusal: &Refusal, error: Option<&LockError>) -> HttpResponse {
    let mut response = HttpResponse::build(status(refusal));
    response.content_type(PROBLEM_JSON);
    if let Some(seconds) = error.and_then(retry_after) {
        response.insert_header((header::RETRY_AFTER, seconds));
    }
    response.body(refusal.problem(error))
}

/// See [the table of errors](crate::guide::errors) for the statuses.
impl ResponseError for LockError {
    fn status_code(&self) -> StatusCode {
        status(&Refusal::of(self))
    }

    fn error_response(&self) -> HttpResponse {
        respond(&Refusal::of(self), Some(self))
    }
}

/// To send the token to another service: `.insert_header(("fencing-token", HeaderValue::from(token)))` in a request or response.
impl From<FencingToken> for header::HeaderValue {
    fn from(token: FencingToken) -> Self {
        Self::from(token.get())
    }
}

/// The response contains the error for middleware such as actix-web's `Logger`; see
/// `HttpResponse::error`.
impl From<LockError> for HttpResponse {
    fn from(error: LockError) -> Self {
        Self::from_error(error)
    }
}

// A list of implementations would bury the advice in the error about a wrong return type.
#[diagnostic::do_not_recommend]
impl FromLockError for HttpResponse {
    fn from_lock_error(error: LockError) -> Self {
        error.into()
    }
}

/// For `manager = locks`, if `locks` is a `Data<LockManager>`.
#[diagnostic::do_not_recommend]
impl<M: AsManager + ?Sized> AsManager for Data<M> {
    fn choose(&self, call: Call) -> Call {
        self.get_ref().choose(call)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use actix_web::body::MessageBody;

    use super::*;
    use crate::web::LockProblem;
    use crate::web::problem::tests::assert_same;
    use crate::web::refusal::tests::every_form;
    use crate::web::refusal::tests::{assert_problem, busy, every_error};

    #[test]
    fn every_refusal_is_a_problem() {
        for (error, code) in every_error() {
            let text = error.to_string();
            assert_eq!(error.status_code(), code);
            let response = HttpResponse::from(error);
            assert_eq!(response.status(), code);
            assert_eq!(
                response.headers().get(header::CONTENT_TYPE).unwrap(),
                PROBLEM_JSON
            );
            assert_eq!(response.error().unwrap().to_string(), text);
            assert_problem(&response.into_body().try_into_bytes().unwrap(), code);
        }
    }

    #[test]
    fn a_lock_problem_agrees_with_the_response() {
        for error in every_form() {
            let problem = LockProblem::from(&error);
            let response = error.error_response();
            let status = response.status().as_u16();
            let header = response.headers().get(header::RETRY_AFTER).cloned();
            let retry_after = header.as_ref().map(|value| value.to_str().unwrap());
            let body = response.into_body().try_into_bytes().unwrap();
            assert_same(&problem, status, retry_after, &body);
        }
    }

    #[test]
    fn a_fencing_token_is_a_header_value() {
        let value = header::HeaderValue::from(FencingToken::new(1_796_000_000_000_000));
        assert_eq!(value, "1796000000000000");
    }

    #[test]
    fn only_a_known_remainder_is_sent_as_retry_after() {
        let known = busy(Some(Duration::from_millis(1_500))).error_response();
        assert_eq!(known.headers().get(header::RETRY_AFTER).unwrap(), "2");
        assert!(
            !busy(None)
                .error_response()
                .headers()
                .contains_key(header::RETRY_AFTER)
        );
    }

    #[test]
    fn handlers_may_return_any_of_the_forms() {
        fn refusal<R: FromLockError>() -> R {
            R::from_lock_error(busy(None))
        }
        assert_eq!(refusal::<HttpResponse>().status(), 409);
        assert_eq!(
            refusal::<Result<(), LockError>>()
                .unwrap_err()
                .status_code(),
            409
        );
        assert_eq!(
            refusal::<actix_web::Result<()>>()
                .unwrap_err()
                .error_response()
                .status(),
            409
        );
    }
}
