//! With `once`, the advice is a `Result`.

use actix_web::web::{Json, Redirect};
use lockruntime::distributed_lock;

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run")]
async fn json() -> Json<u8> {
    Json(1)
}

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run")]
async fn redirect() -> Redirect {
    Redirect::to("/")
}

fn main() {}
