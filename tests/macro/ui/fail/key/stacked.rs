//! One attribute for each account can deadlock, unless the caller sorts them. Any other stack
//! without `once` must confirm its order.
//! Mistakes: 2.

use lockruntime::{LockError, distributed_lock};

#[distributed_lock(key = "account:<from>", lease = "30s")]
#[distributed_lock(key = "account:<to>", lease = "30s")]
async fn transfer(from: u64, to: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "account:<high>", allow(stacked_keys))]
#[distributed_lock(key = "account:<low>")]
async fn sorted(low: u64, high: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "life:<tenant>", access = "write", wait = "30s")]
#[distributed_lock(key = "calls:<tenant>", wait = "30s")]
async fn in_reading_order(tenant: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "life:<tenant>", access = "write", wait = "30s", allow(lower_first))]
#[distributed_lock(key = "calls:<tenant>", wait = "30s")]
async fn confirmed(tenant: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "transfer:<id>", once = "forever", on_interrupted = "run", fingerprint = (from, to))]
#[distributed_lock(key = ["account:<from>", "account:<to>"])]
async fn once_above_a_list(id: u64, from: u64, to: u64) -> Result<(), LockError> {
    Ok(())
}

fn main() {
    drop((in_reading_order(1), confirmed(1), once_above_a_list(1, 2, 3)));
    drop((transfer(1, 2), sorted(1, 2)));
}
