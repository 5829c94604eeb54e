//! Responses that can't hold a `LockError`.

use actix_web::http::StatusCode;
use actix_web::web::{Html, Json, Redirect};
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
async fn html() -> Html {
    Html::new("")
}

#[distributed_lock(key = "a")]
async fn redirect() -> Redirect {
    Redirect::to("/")
}

#[distributed_lock(key = "a")]
async fn with_status() -> (Json<u8>, StatusCode) {
    (Json(1), StatusCode::OK)
}

#[distributed_lock(key = "a")]
async fn nothing() {}

fn main() {}
