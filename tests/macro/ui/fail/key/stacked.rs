//! One attribute for each account can deadlock, unless the caller sorts them.
//! Mistakes: 1.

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

fn main() {
    drop((transfer(1, 2), sorted(1, 2)));
}
