//! A function takes a transaction without `within`. Only the first three are rejected.
//! Mistakes: 3.

use lockruntime::{LockError, distributed_lock};

mod client {
    pub struct Transaction<'a>(pub &'a u8);
    pub struct PgConnection;
}

/// A payment, and no transaction of a database.
struct Transaction(u8);

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run", ignore(open))]
async fn pay(open: &mut client::Transaction<'_>) -> Result<u8, LockError> {
    Ok(*open.0)
}

#[async_trait::async_trait]
trait Pay {
    #[distributed_lock(key = "a")]
    async fn pay(tx: &client::Transaction<'_>) -> Result<u8, LockError> {
        Ok(*tx.0)
    }
}

impl Pay for Transaction {}

#[distributed_lock(key = "a")]
async fn borrows(_db: &mut client::PgConnection) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "a", mode = "reject", allow(release_before_commit))]
async fn allowed(tx: &client::Transaction<'_>) -> Result<u8, LockError> {
    Ok(*tx.0)
}

#[distributed_lock(key = "a", permits = 3)]
async fn only_limits(tx: &client::Transaction<'_>) -> Result<u8, LockError> {
    Ok(*tx.0)
}

#[distributed_lock(key = "a", mode = "reject")]
async fn own_type(tx: &mut Transaction) -> Result<u8, LockError> {
    Ok(tx.0)
}

fn main() {
    let mut tx = client::Transaction(&1);
    drop((pay(&mut tx), borrows(&mut client::PgConnection)));
    drop((Transaction::pay(&tx), allowed(&tx), only_limits(&tx), own_type(&mut Transaction(1))));
}
