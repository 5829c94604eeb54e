//! The layer must say what the retry of an interrupted request does.

use std::time::Duration;

use axum::Router;
use axum::http::request::Parts;
use lockruntime::LockManager;
use lockruntime::web::IdempotencyKeys;

fn app(locks: LockManager, ttl: Duration) -> Router {
    let user = |_: &Parts| Some("ana".to_owned());
    Router::new().layer(IdempotencyKeys::per_user(locks, ttl, user).required())
}

fn main() {}
