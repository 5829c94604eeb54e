//! `once` says what follows an interrupted attempt, and `"refuse"` starts an effect.
//! Mistakes: 4.

use lockruntime::{LockError, distributed_lock};

#[distributed_lock(key = "boleto:<id>", once = "24h", guard = lock)]
async fn unstated(id: u64) -> Result<bool, LockError> {
    Ok(lock.was_interrupted())
}

#[distributed_lock(key = "boleto:<id>", once = "forever", on_interrupted = "refuse")]
async fn without_effect(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(key = "boleto:<id>", once = "forever", on_interrupted = "refuse", allow(effect_in_helper))]
async fn with_helper(id: u64) -> Result<u64, LockError> {
    Ok(charge(id))
}

fn charge(id: u64) -> u64 {
    lockruntime::start_effect();
    id
}

#[distributed_lock(key = "boleto:<id>", allow(deprecated))]
async fn unknown_check(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(key = "boleto:<id>", once = "forever", on_interrupted = "refuse")]
async fn spawned(id: u64) -> Result<u64, LockError> {
    let task = async { lockruntime::start_effect(); };
    tokio::spawn(Box::pin(task));
    Ok(id)
}

fn main() {
    drop(spawned(1));
    drop((unstated(1), without_effect(1), with_helper(1), unknown_check(1)));
}
