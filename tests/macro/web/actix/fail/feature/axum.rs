//! Handlers that only lack the feature `axum`.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use lockruntime::{LockError, distributed_lock};

#[distributed_lock(key = "a")]
async fn opaque() -> impl IntoResponse {
    Json(1_u8)
}

#[distributed_lock(key = "a")]
async fn response() -> Response {
    ().into_response()
}

#[distributed_lock(key = "a")]
async fn result() -> Result<(), StatusCode> {
    Ok(())
}

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run")]
async fn opaque_once() -> impl IntoResponse {
    Json(1_u8)
}

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run")]
async fn json_once() -> Result<Json<u8>, LockError> {
    Ok(Json(1))
}

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run")]
async fn opaque_result_once() -> Result<impl IntoResponse, LockError> {
    Ok(Json(1_u8))
}

fn main() {}
