//! What excludes `once`, and bad values of it.

use lockruntime::{LockError, distributed_lock};

#[distributed_lock(key = "a", once = "24h", on_interrupted = "run", permits = 3)]
async fn with_permits() -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = "a", once = "24h", on_interrupted = "run", access = "read")]
async fn as_reader() -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = "a", once = "24h", on_interrupted = "run", on_lost = "continue")]
async fn runs_on() -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = ["a", "b"], once = "24h", on_interrupted = "run")]
async fn two_keys() -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = "a", once = "1M", on_interrupted = "run")]
async fn days() -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = "a:<id>", fingerprint = "<id>")]
async fn only_a_fingerprint(id: u8) -> Result<u8, LockError> {
    Ok(id)
}

#[distributed_lock(key = "a:<id>", once = "24h", on_interrupted = "run", fingerprint = "<amount>")]
async fn no_such_argument(id: u8) -> Result<u8, LockError> {
    Ok(id)
}

fn main() {
    drop((with_permits(), as_reader(), runs_on(), two_keys(), days()));
    drop((only_a_fingerprint(1), no_such_argument(1)));
}
