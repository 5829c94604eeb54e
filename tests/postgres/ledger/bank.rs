//! The payment itself. No other part of a worker names the database's client.

use std::time::Duration;

use lockruntime::{LockManager, distributed_lock};
use sqlx::{PgConnection, PgPool};
use tests::timing;
use tests_postgres::{book, pool};

use crate::worker::{Failure, Patience};

/// How many connections a pool may have.
pub(crate) const POOL: u32 = 3;

pub(crate) struct Bank(PgPool);

impl Bank {
    pub(crate) fn new(url: &str) -> Self {
        Self(pool(url, POOL))
    }

    #[distributed_lock(key = "boleto:<id>", once = "24h", transaction = tx, pool = &self.0, manager = locks)]
    pub(crate) async fn pay(
        &self,
        locks: &LockManager,
        id: u64,
        patience: &Patience,
    ) -> Result<i64, Failure> {
        Ok(book_slowly(tx, id, patience).await?)
    }

    /// The control.
    #[distributed_lock(key = "boleto:<id>", once = "24h", manager = locks)]
    pub(crate) async fn pay_without_transaction(
        &self,
        locks: &LockManager,
        id: u64,
        patience: &Patience,
    ) -> Result<i64, Failure> {
        let mut tx = self.0.begin().await?;
        let receipt = book_slowly(&mut tx, id, patience).await?;
        tx.commit().await?;
        Ok(receipt)
    }
}

async fn book_slowly(tx: &mut PgConnection, id: u64, patience: &Patience) -> sqlx::Result<i64> {
    let receipt = patience.watch(book(tx, &id.to_string())).await?;
    timing::pass(Duration::from_millis(rand::random_range(0..30))).await;
    Ok(receipt)
}

impl From<sqlx::Error> for Failure {
    fn from(_: sqlx::Error) -> Self {
        Self::Passing("SQL")
    }
}
