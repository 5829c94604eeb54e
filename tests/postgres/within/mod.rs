//! `within`: the lock inside a transaction that the caller has opened.

use lockruntime::transaction::{Connection, Driver};
use lockruntime::{LockError, LockManager, distributed_lock};
use tests_postgres::{Any, Pool, Tx};

use crate::bank::{Bank, Failure};

/// Begins a transaction on a connection of the pool. The caller ends it with [`commit`] or [`roll_back`].
macro_rules! begin {
    ($tx:ident, $db:expr) => {
        let mut connection =
            <tests_postgres::Any as lockruntime::transaction::Driver>::acquire($db)
                .await
                .unwrap();
        #[allow(
            unused_mut,
            clippy::allow_attributes,
            reason = "some tests only end it"
        )]
        let mut $tx =
            <tests_postgres::Any as lockruntime::transaction::Driver>::begin(&mut connection)
                .await
                .unwrap();
    };
}

mod claims;
mod clients;
mod deadpool;
mod ended;
mod errors;
mod forms;
mod joined;
mod mixed;
mod savepoints;
mod set_up;
mod signatures;
mod steps;
mod waiting;

async fn commit(tx: Tx<'_>) {
    Any::commit(tx).await.unwrap();
}

async fn roll_back(tx: Tx<'_>) {
    Any::roll_back(tx).await.unwrap();
}

/// Books a payment once, and then runs `sql`. It shares its results with the function of the same name that has `transaction`.
#[distributed_lock(key = "<key>", once = "24h", result_name = "pay", within = tx, manager = locks, fingerprint = false)]
async fn pay(locks: &LockManager, tx: &mut Tx<'_>, key: &str, sql: &str) -> Result<i64, Failure> {
    let receipt = tx.book(key).await?;
    match sql {
        "decline" => Err(Failure::Declined),
        "panic" => std::panic::resume_unwind(Box::new("in the function")),
        sql => Ok(tx.run(sql).await.map(|()| receipt)?),
    }
}

/// A whole request: it commits after a payment, and rolls back after an error.
async fn request(locks: &LockManager, db: &Pool, key: &str) -> Result<i64, Failure> {
    begin!(tx, db);
    let paid = pay(locks, &mut tx, key, "").await;
    match paid {
        Ok(_) => Any::commit(tx).await?,
        Err(_) => roll_back(tx).await,
    }
    paid
}

#[track_caller]
fn lock_error<T: std::fmt::Debug>(outcome: Result<T, Failure>) -> LockError {
    match outcome {
        Err(Failure::Lock(error)) => error,
        other => panic!("{other:?}"),
    }
}

/// The condition that a transaction waits in PostgreSQL's queue for this key of the test.
fn is_waited_for(bank: &Bank, suffix: &str) -> String {
    format!(
        "EXISTS (SELECT FROM pg_locks WHERE NOT granted AND locktype = 'advisory' \
         AND (classid::bigint << 32 | objid::bigint) = lockruntime.gate(sha256('{}{suffix}')))",
        bank.record()
    )
}
