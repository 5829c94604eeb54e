//! The error lists every step to `within`, and doesn't advise it where it can't work.

use lockruntime::{LockError, distributed_lock};

struct PgTransaction;

impl PgTransaction {
    fn commit(self) {}
}

#[distributed_lock(key = "a", lease = "30s", mode = "queue")]
async fn commits(tx: PgTransaction) -> Result<(), LockError> {
    tx.commit();
    Ok(())
}

#[distributed_lock(key = "a")]
async fn optional(_tx: Option<&mut PgTransaction>) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "a", once = "forever", on_interrupted = "refuse", ignore(_tx))]
async fn refuses(_tx: &mut PgTransaction) -> Result<(), LockError> {
    lockruntime::start_effect();
    Ok(())
}

fn main() {
    drop((commits(PgTransaction), optional(None), refuses(&mut PgTransaction)));
}
