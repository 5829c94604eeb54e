//! Handlers that only lack the feature `actix`.

use actix_web::web::Json;
use actix_web::{HttpResponse, Responder, post};
use lockruntime::{LockError, distributed_lock};

#[post("/")]
#[distributed_lock(key = "a")]
async fn opaque() -> impl Responder {
    Json(1_u8)
}

#[distributed_lock(key = "a")]
async fn response() -> HttpResponse {
    HttpResponse::Ok().finish()
}

#[distributed_lock(key = "a")]
async fn result() -> actix_web::Result<String> {
    Ok(String::new())
}

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run")]
async fn opaque_once() -> impl Responder {
    Json(1_u8)
}

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run")]
async fn json_once() -> Result<Json<u8>, LockError> {
    Ok(Json(1))
}

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run")]
async fn response_once() -> HttpResponse {
    HttpResponse::Ok().finish()
}

fn main() {}
