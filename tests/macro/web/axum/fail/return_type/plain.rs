//! Responses that can't hold a `LockError`.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{Html, Redirect};
use lockruntime::distributed_lock;

#[distributed_lock(key = "a")]
async fn json() -> Json<u8> {
    Json(1)
}

#[distributed_lock(key = "a")]
async fn text() -> String {
    String::new()
}

#[distributed_lock(key = "a")]
async fn html() -> Html<String> {
    Html(String::new())
}

#[distributed_lock(key = "a")]
async fn redirect() -> Redirect {
    Redirect::to("/")
}

#[distributed_lock(key = "a")]
async fn with_status() -> (StatusCode, Json<u8>) {
    (StatusCode::OK, Json(1))
}

#[distributed_lock(key = "a")]
async fn nothing() {}

fn main() {}
