//! The payment itself. No other part of a worker names the database's client.

use std::time::Duration;

use lockruntime::transaction::DriverError;
use lockruntime::{LockManager, distributed_lock};
use sqlx::PgPool;
use tests::timing;
use tests_postgres::{Kind, Pool, book, pool};

use crate::worker::{Failure, Patience};

/// How many connections a pool may have.
pub(crate) const POOL: u32 = 3;

/// A run only uses one of the pools, and the other never connects.
pub(crate) struct Bank {
    db: Pool,
    control: PgPool,
}

impl Bank {
    pub(crate) fn new(driver: Kind, url: &str) -> Self {
        let (db, control) = (driver.pool(url, POOL), pool(url, POOL));
        Self { db, control }
    }

    #[distributed_lock(key = "boleto:<id>", once = "24h", transaction = tx, pool = self.db, manager = locks)]
    pub(crate) async fn pay(
        &self,
        locks: &LockManager,
        id: u64,
        patience: &Patience<'_>,
    ) -> Result<i64, Failure> {
        Ok(slowly(patience, tx.book(&id.to_string())).await?)
    }

    /// The control.
    #[distributed_lock(key = "boleto:<id>", once = "24h", manager = locks)]
    pub(crate) async fn pay_without_transaction(
        &self,
        locks: &LockManager,
        id: u64,
        patience: &Patience<'_>,
    ) -> Result<i64, Failure> {
        let mut tx = self.control.begin().await?;
        let receipt = slowly(patience, book(&mut tx, &id.to_string())).await?;
        tx.commit().await?;
        Ok(receipt)
    }
}

async fn slowly<E>(
    patience: &Patience<'_>,
    books: impl Future<Output = Result<i64, E>>,
) -> Result<i64, E> {
    let receipt = patience.watch(books).await?;
    timing::pass(Duration::from_millis(rand::random_range(0..30))).await;
    Ok(receipt)
}

impl From<sqlx::Error> for Failure {
    fn from(_: sqlx::Error) -> Self {
        Self::Passing("SQL")
    }
}

impl From<DriverError> for Failure {
    fn from(_: DriverError) -> Self {
        Self::Passing("SQL")
    }
}
