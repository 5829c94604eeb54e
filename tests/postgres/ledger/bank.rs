//! The payment itself. No other part of a worker names the database's client.

use std::time::Duration;

use lockruntime::transaction::{AsDatabase, Connection, Database, Driver, DriverError};
use lockruntime::{LockManager, distributed_lock};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use tests::timing;
use tests_postgres::{Any, Kind, Pool, Tx, book, pool};

use crate::worker::{Failure, Patience};

/// How many connections a pool may have.
pub(crate) const POOL: u32 = 3;

/// How a process pays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum Way {
    Transaction,
    /// For a run beside `within`, whose healthy callers an eviction could end.
    TransactionWithoutEviction,
    Within,
    /// `once` with a plain transaction.
    Control,
}

/// A process only uses one of the pools, and the other never connects.
pub(crate) struct Bank {
    way: Way,
    db: Pool,
    /// `db`, with the settings of `transaction`.
    database: Database<Any>,
    control: PgPool,
}

impl Bank {
    pub(crate) fn new(way: Way, driver: Kind, url: &str) -> Self {
        let (db, control) = (driver.pool(url, POOL), pool(url, POOL));
        let database = db.database().evict(way != Way::TransactionWithoutEviction);
        Self {
            way,
            db,
            database,
            control,
        }
    }

    pub(crate) async fn pay(
        &self,
        locks: &LockManager,
        id: u64,
        patience: &Patience<'_>,
    ) -> Result<i64, Failure> {
        match self.way {
            Way::Transaction | Way::TransactionWithoutEviction => {
                patience
                    .limit(self.pay_with_transaction(locks, id, patience))
                    .await
            }
            Way::Within => self.pay_in_own_transaction(locks, id, patience).await,
            Way::Control => {
                patience
                    .limit(self.pay_without_transaction(locks, id, patience))
                    .await
            }
        }
    }

    /// The caller of `within`. It rolls back after an error, and after it has dropped the call.
    async fn pay_in_own_transaction(
        &self,
        locks: &LockManager,
        id: u64,
        patience: &Patience<'_>,
    ) -> Result<i64, Failure> {
        let mut connection = Any::acquire(&self.db).await?;
        let mut tx = Any::begin(&mut connection).await?;
        // `within` leaves this setting to the caller, and the role has turned it off
        tx.run("SET LOCAL synchronous_commit = on").await?;
        let paid = patience
            .limit(pay_within(locks, &mut tx, id, patience))
            .await;
        match paid {
            Ok(_) => Any::commit(tx).await?,
            // if this fails, the connection has ended, and the call's error says more
            Err(_) => drop(Any::roll_back(tx).await),
        }
        paid
    }

    #[distributed_lock(key = "boleto:<id>", once = "24h", result_name = "pay", transaction = tx, pool = self.database, manager = locks, ignore(patience))]
    async fn pay_with_transaction(
        &self,
        locks: &LockManager,
        id: u64,
        patience: &Patience<'_>,
    ) -> Result<i64, Failure> {
        Ok(slowly(patience, tx.book(&id.to_string())).await?)
    }

    /// The control.
    #[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", manager = locks, ignore(patience))]
    async fn pay_without_transaction(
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

#[distributed_lock(key = "boleto:<id>", once = "24h", result_name = "pay", within = tx, manager = locks, ignore(patience))]
async fn pay_within(
    locks: &LockManager,
    tx: &mut Tx<'_>,
    id: u64,
    patience: &Patience<'_>,
) -> Result<i64, Failure> {
    Ok(slowly(patience, tx.book(&id.to_string())).await?)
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
