//! What needs a storage or a pool, and so excludes `within`.

use lockruntime::{LockError, distributed_lock};

#[distributed_lock(key = "a", within = tx, lease = "5s")]
async fn lease(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx, watchdog = false)]
async fn watchdog(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx, on_lost = "continue")]
async fn on_lost(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx, guard = lock)]
async fn guard(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx, max_hold = "5s")]
async fn max_hold(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx, min_hold = "5s")]
async fn min_hold(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx, release = "background")]
async fn release(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx, endless = true)]
async fn endless(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx, permits = 3)]
async fn permits(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx, access = "read")]
async fn access(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx, max_waiters = 3)]
async fn max_waiters(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx, reentrant = false)]
async fn reentrant(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx, once = "1h", on_interrupted = "refuse", fingerprint = false)]
async fn on_interrupted(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx, transaction = own, pool = tx, allow(unused_transaction))]
async fn transaction(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

#[distributed_lock(key = "a", within = tx, pool = tx)]
async fn pool(tx: &mut u8) -> Result<u8, LockError> {
    Ok(*tx)
}

fn main() {
    drop(lease(&mut 1));
    drop(watchdog(&mut 1));
    drop(on_lost(&mut 1));
    drop(guard(&mut 1));
    drop(max_hold(&mut 1));
    drop(min_hold(&mut 1));
    drop(release(&mut 1));
    drop(endless(&mut 1));
    drop(permits(&mut 1));
    drop(access(&mut 1));
    drop(max_waiters(&mut 1));
    drop(reentrant(&mut 1));
    drop(on_interrupted(&mut 1));
    drop(transaction(&mut 1));
    drop(pool(&mut 1));
}
