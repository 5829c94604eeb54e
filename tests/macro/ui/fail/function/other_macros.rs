//! What `#[protect]`, `#[api_operation]` and `#[automock]` make of a function, in short.
//! Mistakes: 5.

#![allow(unused)]

use lockruntime::{LockError, distributed_lock};

mod actix_web {
    pub struct Either<A, B>(pub A, pub B);
}

trait PathItemDefinition {}
impl PathItemDefinition for () {}
struct Expectation;

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run")]
async fn replays(_auth_details_0: ()) -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = "a")]
async fn always_checks(_auth_details_0: ()) -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = "a")]
async fn has_no_room(_auth_details_0: ()) -> actix_web::Either<u8, u8> {
    actix_web::Either(1, 2)
}

#[distributed_lock(key = "a", or_else = |_| actix_web::Either(0, 0))]
async fn converts(_auth_details_0: ()) -> actix_web::Either<u8, u8> {
    actix_web::Either(1, 2)
}

#[distributed_lock(key = "a")]
fn documented() -> impl PathItemDefinition {}

#[distributed_lock(key = "a:<id>")]
fn expect_pay() -> Expectation {
    Expectation
}

#[distributed_lock(key = "a:<id>")]
mod __pay {
    mod mockall {}
}

fn main() {}
