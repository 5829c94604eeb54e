//! This package doesn't enable a client.

use lockruntime::{LockError, distributed_lock};

#[distributed_lock(key = "a", within = tx)]
async fn pay(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

fn main() {
    drop(pay(&mut 1));
}
