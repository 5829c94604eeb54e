//! `on_mark` belongs to a function that only shares its key with a payment.
//! Mistakes: 5.

use std::time::Duration;

use lockruntime::{LockError, LockManager, OnMark, distributed_lock, start_effect};

#[distributed_lock(key = "order:<id>", on_interrupted = "refuse", allow(effect_in_helper))]
async fn without_once(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(key = "order:<id>", once = "forever", on_mark = "refuse")]
async fn with_once(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(key = "order:<id>", on_mark = "refuse")]
async fn with_effect(id: u64) -> Result<u64, LockError> {
    start_effect();
    Ok(id)
}

#[distributed_lock(key = "refund:<id>", once = "forever", on_interrupted = "refuse")]
#[distributed_lock(key = "order:<id>", on_mark = "refuse", allow(effect_of_caller))]
async fn with_effect_of_another_attribute(id: u64) -> Result<u64, LockError> {
    start_effect();
    Ok(id)
}

#[distributed_lock(key = "order", within = tx, on_mark = "run")]
async fn with_within(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

fn main() {
    drop((without_once(1), with_once(1), with_effect(1), with_effect_of_another_attribute(1), with_within(&mut 1)));
    drop(LockManager::memory().lock("order").on_mark(OnMark::Run).once(Duration::MAX));
}
