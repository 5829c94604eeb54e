//! Error types without a conversion.

use actix_web::error::InternalError;
use lockruntime::distributed_lock;

struct AppError;

#[distributed_lock(key = "a")]
async fn own() -> Result<String, AppError> {
    Ok(String::new())
}

#[distributed_lock(key = "a")]
async fn foreign() -> Result<String, InternalError<&'static str>> {
    Ok(String::new())
}

#[distributed_lock(key = "a")]
async fn without_status() -> std::io::Result<String> {
    Ok(String::new())
}

fn main() {}
