//! A type parameter of an argument that is read needs a constant, or `ignore`.
//! Mistakes: 3.

use lockruntime::{LockError, distributed_lock};

trait Amount: std::fmt::Display {
    const CODE: &str;
}

impl Amount for u64 {
    const CODE: &str = "USD";
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", fingerprint = "<sum>")]
async fn any_type<T: Amount>(id: u64, sum: T) -> Result<String, LockError> {
    Ok(format!("{id} {sum}"))
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run")]
async fn with_an_argument<I: Amount>(id: I, cents: u64) -> Result<String, LockError> {
    Ok(format!("{id} {cents}"))
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", fingerprint = (1, 2, #[cfg(any())] cents))]
async fn under_cfg(id: u64, cents: u64) -> Result<String, LockError> {
    Ok(format!("{id} {cents}"))
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", fingerprint = (sum.to_string(), T::CODE), ignore(I))]
async fn as_advised<I: Amount, T: Amount>(id: I, sum: T) -> Result<String, LockError> {
    Ok(format!("{id} {sum}"))
}

fn main() {
    drop((any_type(1, 2), with_an_argument(1, 2), under_cfg(1, 2), as_advised(1, 2)));
}
