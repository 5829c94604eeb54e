//! A program's own `Responder` and `IntoResponse` need no feature. Only the last function fails,
//! because its trait doesn't accept a `Result`.
//! Mistakes: 1.

use lockruntime::{LockError, distributed_lock};

trait Responder {}

impl Responder for Result<u8, LockError> {}
impl Responder for Result<Result<bool, LockError>, LockError> {}

#[distributed_lock(key = "a")]
async fn inferred() -> impl Responder {
    1
}

#[distributed_lock(key = "a", release = "background")]
async fn generic<T>(value: T) -> impl Responder
where
    Result<T, LockError>: Responder,
{
    value
}

#[distributed_lock(key = "a", allow(lower_first))]
#[distributed_lock(key = "b")]
async fn two_locks() -> impl Responder {
    true
}

mod any {
    pub trait IntoResponse<Body = ()> {}

    impl<T, Body> IntoResponse<Body> for T {}
}

#[distributed_lock(key = "a")]
async fn borrowed(text: &str) -> impl Send + any::IntoResponse {
    text
}

#[distributed_lock(key = "a")]
async fn with_argument<Body>() -> impl any::IntoResponse<Body> {}

#[distributed_lock(key = "a")]
async fn unfinished() -> impl any::IntoResponse {
    todo!()
}

trait IntoResponse {}

impl IntoResponse for bool {}

#[distributed_lock(key = "a")]
async fn like_axum() -> impl IntoResponse {
    true
}

fn main() {
    drop((inferred(), generic(1_u8), two_locks(), borrowed(""), with_argument::<u8>(), unfinished(), like_axum()));
}
