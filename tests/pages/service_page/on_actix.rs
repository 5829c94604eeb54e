//! The page's recipes in actix-web.

use std::fmt;

use actix_web::http::StatusCode;
use actix_web::{HttpResponse, ResponseError};
use lockruntime::{LockError, distributed_lock};

#[derive(Debug, thiserror::Error)]
pub(super) enum Variants {
    #[error(transparent)]
    Lock(#[from] LockError),
}

impl ResponseError for Variants {
    fn error_response(&self) -> HttpResponse {
        match self {
            Self::Lock(error) => error.error_response(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(super) enum Cloneable {
    #[error("{1}")]
    Lock(StatusCode, String),
}

impl From<LockError> for Cloneable {
    fn from(error: LockError) -> Self {
        let problem = lockruntime::web::LockProblem::from(&error);
        let status = StatusCode::from_u16(problem.status()).expect("a valid status");
        Self::Lock(status, problem.to_string())
    }
}

impl ResponseError for Cloneable {
    fn status_code(&self) -> StatusCode {
        let Self::Lock(status, _) = self;
        *status
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct ApiError {
    status: StatusCode,
    message: String,
}

impl From<LockError> for ApiError {
    fn from(error: LockError) -> Self {
        let Cloneable::Lock(status, message) = error.into();
        Self { status, message }
    }
}

impl ResponseError for ApiError {
    fn status_code(&self) -> StatusCode {
        self.status
    }
}

#[derive(Debug)]
pub(super) struct Wrapper(anyhow::Error);

impl<E: Into<anyhow::Error>> From<E> for Wrapper {
    fn from(error: E) -> Self {
        Self(error.into().context("while paying"))
    }
}

impl fmt::Display for Wrapper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#}", self.0)
    }
}

impl ResponseError for Wrapper {
    fn error_response(&self) -> HttpResponse {
        if let Some(error) = self.0.downcast_ref::<LockError>() {
            return error.error_response();
        }
        HttpResponse::BadRequest().body(self.to_string())
    }
}

#[distributed_lock(key = "boleto:secret", mode = "reject")]
pub(super) async fn with_enum() -> Result<&'static str, Variants> {
    Ok("paid")
}

#[distributed_lock(key = "boleto:secret", mode = "reject")]
pub(super) async fn with_clone() -> Result<&'static str, Cloneable> {
    Ok("paid")
}

#[distributed_lock(key = "boleto:secret", mode = "reject")]
pub(super) async fn with_struct() -> Result<&'static str, ApiError> {
    Ok("paid")
}

#[distributed_lock(key = "boleto:secret", mode = "reject")]
pub(super) async fn with_wrapper() -> Result<&'static str, Wrapper> {
    Ok("paid")
}
