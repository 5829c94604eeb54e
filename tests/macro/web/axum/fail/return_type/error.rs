//! Error types without a conversion.

use axum::Json;
use axum::http::StatusCode;
use lockruntime::distributed_lock;

struct AppError;

#[distributed_lock(key = "a")]
async fn own() -> Result<(), AppError> {
    Ok(())
}

#[distributed_lock(key = "a")]
async fn foreign() -> Result<(), (StatusCode, Json<String>)> {
    Ok(())
}

#[distributed_lock(key = "a")]
async fn without_status() -> Result<(), String> {
    Ok(())
}

fn main() {}
