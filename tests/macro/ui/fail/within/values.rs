//! Bad values of `within`, and functions whose caller couldn't commit.

use lockruntime::{LockError, distributed_lock};

struct Transaction<'a>(&'a u8);

#[distributed_lock(key = "a", within = "tx")]
async fn quoted(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = true)]
async fn literal(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = txn)]
async fn no_argument(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx)]
async fn owned(tx: Transaction<'_>) -> Result<u8, LockError> {
    Ok(*tx.0)
}

#[distributed_lock(key = "a", within = tx)]
async fn never(tx: &mut u8) -> ! {
    panic!("{tx}")
}

fn main() {
    drop((quoted(&mut 1), literal(&mut 1), no_argument(&mut 1), owned(Transaction(&1)), never(&mut 1)));
}
