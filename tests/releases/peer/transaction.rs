//! The parts of the commands that write to the table `ledger` with `transaction`.

use std::sync::LazyLock;
use std::time::Duration;

use lockruntime::{LockError, LockGuard, distributed_lock};
use serde_json::{Value, json};
use sqlx::{PgConnection, PgPool};

use crate::locks::current_token;

pub(crate) static DB: LazyLock<PgPool> = LazyLock::new(|| {
    let url = std::env::var("DATABASE_URL").expect("DATABASE_URL");
    PgPool::connect_lazy(&url).expect("a URL")
});

pub(crate) async fn book(tx: &mut PgConnection, payment: &str) {
    let insert = sqlx::query("INSERT INTO ledger (payment) VALUES ($1)").bind(payment);
    insert.execute(tx).await.expect("a ledger");
}

/// Writes a row, and keeps the transaction open while `body` runs.
#[distributed_lock(key = "boleto:<id>", lease = lease, transaction = tx, pool = &*DB)]
pub(crate) async fn hold<F: Future<Output = ()>>(
    id: &str,
    lease: Duration,
    body: impl FnOnce(u64) -> F,
) -> Result<(), LockError> {
    book(tx, id).await;
    body(current_token()).await;
    Ok(())
}

/// Begins its transaction only after `body`.
pub(crate) async fn write_late<F: Future<Output = ()>>(
    guard: LockGuard,
    id: &str,
    body: impl FnOnce(u64) -> F,
) -> Result<(), LockError> {
    body(guard.fencing_token().get()).await;
    let written = guard.transaction(&*DB, async |tx| {
        book(tx, id).await;
        Ok::<_, LockError>(())
    });
    written.await??;
    guard.release().await
}

/// Answers with the number of migrations that it has applied.
pub(crate) async fn migrate(url: &str) -> Value {
    let owner = PgPool::connect_lazy(url).expect("a URL");
    let applied = lockruntime::transaction::migrate(&owner).await;
    json!(applied.expect("the owner may migrate"))
}
