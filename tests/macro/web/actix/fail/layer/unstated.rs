//! The layer must say what the retry of an interrupted request does.

use std::time::Duration;

use actix_web::{App, HttpRequest};
use lockruntime::LockManager;
use lockruntime::web::IdempotencyKeys;

fn app(locks: LockManager, ttl: Duration) {
    let user = |_: &HttpRequest| Some("ana".to_owned());
    App::new().wrap(IdempotencyKeys::per_user(locks, ttl, user).required());
}

fn main() {}
