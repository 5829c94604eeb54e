//! A pattern that can fail to match is rejected, although the key reads it with `let … else`.
#![allow(unused_variables)]

use lockruntime::{LockError, distributed_lock};

#[distributed_lock(key = "a:<id>")]
async fn locked(Ok(id): Result<u64, ()>) -> Result<(), LockError> {
    Ok(())
}

fn main() {
    drop(locked(Ok(1)));
}
