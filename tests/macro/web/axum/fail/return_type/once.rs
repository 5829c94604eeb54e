//! With `once`, the advice is a `Result`.

use axum::Json;
use axum::response::Redirect;
use lockruntime::distributed_lock;

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run")]
async fn json() -> Json<u8> {
    Json(1)
}

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run")]
async fn redirect() -> Redirect {
    Redirect::to("/")
}

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run")]
async fn nothing() {}

fn main() {}
