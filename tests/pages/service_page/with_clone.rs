//! The page's recipe for an enum that derives `Clone` and `PartialEq`, in axum.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use lockruntime::{LockError, distributed_lock};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum ApiError {
    Lock(StatusCode, String),
}

impl From<LockError> for ApiError {
    fn from(error: LockError) -> Self {
        let problem = lockruntime::web::LockProblem::from(&error);
        let status = StatusCode::from_u16(problem.status()).expect("a valid status");
        Self::Lock(status, problem.to_string())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let Self::Lock(status, message) = self;
        (status, message).into_response()
    }
}

#[distributed_lock(key = "boleto:secret", mode = "reject")]
pub(super) async fn pay() -> Result<&'static str, ApiError> {
    Ok("paid")
}
