//! The warning for a function that takes a transaction without `within`. Only the first two functions get it.
//! Mistakes: 2.

#![deny(deprecated)]

use lockruntime::{LockError, distributed_lock};

mod client {
    pub struct Transaction<'a>(pub &'a u8);
}

/// A payment, and no transaction of a database.
struct Transaction(u8);

#[distributed_lock(key = "a", once = "1h")]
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

#[allow(deprecated)]
#[distributed_lock(key = "a", mode = "reject")]
async fn allowed_above(tx: &client::Transaction<'_>) -> Result<u8, LockError> {
    Ok(*tx.0)
}

#[distributed_lock(key = "a", mode = "reject")]
#[allow(deprecated)]
async fn allowed_below(tx: &client::Transaction<'_>) -> Result<u8, LockError> {
    Ok(*tx.0)
}

#[distributed_lock(key = "a", mode = "reject")]
async fn own_type(tx: &mut Transaction) -> Result<u8, LockError> {
    Ok(tx.0)
}

fn main() {
    let mut tx = client::Transaction(&1);
    drop(pay(&mut tx));
    drop((Transaction::pay(&tx), allowed_above(&tx), allowed_below(&tx), own_type(&mut Transaction(1))));
}
