//! This package doesn't enable a driver.

use lockruntime::{LockError, distributed_lock};

#[distributed_lock(key = "a", transaction = tx, pool = db, allow(unused_transaction))]
async fn pay(db: u8) -> Result<u8, LockError> {
    Ok(db)
}

fn main() {
    drop(pay(1));
}
