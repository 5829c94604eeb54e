//! The page's recipes in axum.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use lockruntime::{LockError, distributed_lock};

#[derive(Debug, thiserror::Error)]
pub(super) enum Variants {
    #[error(transparent)]
    Lock(#[from] LockError),
}

impl IntoResponse for Variants {
    fn into_response(self) -> Response {
        match self {
            Self::Lock(error) => error.into_response(),
        }
    }
}

pub(super) struct ApiError {
    status: StatusCode,
    message: String,
}

impl From<LockError> for ApiError {
    fn from(error: LockError) -> Self {
        let (status, message) = error.into();
        Self { status, message }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.status, self.message).into_response()
    }
}

pub(super) struct Wrapper(anyhow::Error);

impl<E: Into<anyhow::Error>> From<E> for Wrapper {
    fn from(error: E) -> Self {
        Self(error.into().context("while paying"))
    }
}

impl IntoResponse for Wrapper {
    fn into_response(self) -> Response {
        let error = match self.0.downcast::<LockError>() {
            Ok(error) => return error.into_response(),
            Err(other) => other,
        };
        (StatusCode::BAD_REQUEST, format!("{error:#}")).into_response()
    }
}

#[distributed_lock(key = "boleto:secret", mode = "reject")]
pub(super) async fn with_enum() -> Result<&'static str, Variants> {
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
