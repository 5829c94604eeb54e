//! `"refuse"` ends with its TTL, so only `"forever"` needs no `allow`.
//! Mistakes: 2.

use std::time::Duration;

use lockruntime::{LockError, distributed_lock, start_effect};

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "refuse")]
async fn finite(id: u64) -> Result<u64, LockError> {
    start_effect();
    Ok(id)
}

#[distributed_lock(key = "boleto:<id>", once = Duration::MAX, on_interrupted = "refuse")]
async fn computed(id: u64) -> Result<u64, LockError> {
    start_effect();
    Ok(id)
}

#[distributed_lock(key = "boleto:<id>", once = "forever", on_interrupted = "refuse")]
async fn forever(id: u64) -> Result<u64, LockError> {
    start_effect();
    Ok(id)
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "refuse", allow(expiring_mark))]
async fn allowed(id: u64) -> Result<u64, LockError> {
    start_effect();
    Ok(id)
}

fn main() {
    drop((finite(1), computed(1), forever(1), allowed(1)));
}
