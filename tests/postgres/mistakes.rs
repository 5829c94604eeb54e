//! Both kinds of transaction log a wrong call, as `tests/telemetry/mistakes.rs` shows for
//! plain locks.

use lockruntime::{LockError, distributed_lock};
use sqlx::PgConnection;
use tests::logs::ThreadLog;
use tests::{logs, meters};

use crate::bank::{Bank, DAY};

#[tokio::test]
async fn within_and_transaction_log_each_mistake_once() {
    #[distributed_lock(key = "mistaken:<id>", once = "1h", within = tx, manager = bank.locks, ignore(bank))]
    async fn within(bank: &Bank, tx: &mut PgConnection, id: u8) -> Result<u8, LockError> {
        Ok(id)
    }
    #[distributed_lock(key = "mistaken:<id>", once = "1h", transaction = tx, pool = bank.admin, manager = bank.locks, ignore(bank))]
    async fn transaction(bank: &Bank, id: u8) -> Result<u8, LockError> {
        sqlx::query("SELECT").execute(&mut *tx).await.unwrap();
        Ok(id)
    }
    logs::listen();
    let bank = Bank::new();
    for id in 0..5 {
        let key = format!("mistaken:{id}");
        let once = bank.locks.lock(lockruntime::raw(&key)).once(DAY);
        let stored = once.transaction(&bank.admin, async |_| Ok::<_, ()>("text".to_owned()));
        stored.await.unwrap().unwrap();

        transaction(&bank, id).await.unwrap_err();
        let mut tx = bank.admin.begin().await.unwrap();
        within(&bank, &mut tx, id).await.unwrap_err();
        tx.rollback().await.unwrap();
        let mut connection = bank.admin.acquire().await.unwrap();
        within(&bank, &mut connection, id).await.unwrap_err();
    }
    let lines = logs::mistakes_about("mistaken:");
    let causes = ["deserialized", "deserialized", "no open transaction"];
    assert_eq!(lines.len(), causes.len(), "{lines:#?}");
    for (line, cause) in lines.iter().zip(causes) {
        assert!(line.contains(cause) && line.contains(file!()), "{line}");
    }
}

#[tokio::test]
async fn a_failed_transaction_only_counts_for_the_alert_if_the_database_is_to_blame() {
    #[distributed_lock(key = "blamed:<id>", within = tx, manager = bank.locks)]
    async fn within(bank: &Bank, tx: &mut PgConnection, id: u8) -> Result<(), LockError> {
        Ok(())
    }
    #[distributed_lock(key = "blamed:<id>", transaction = tx, pool = bank.admin, manager = bank.locks)]
    async fn transaction(bank: &Bank, id: u8, statement: &'static str) -> Result<(), LockError> {
        drop(sqlx::raw_sql(statement).execute(&mut *tx).await);
        Ok(())
    }
    meters::count();
    let log = ThreadLog::start();
    let bank = Bank::new();
    let count = |name| meters::value(name, &["template=\"blamed:<id>\""]);

    let mut stale = bank.admin.begin().await.unwrap();
    let snapshot = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1";
    sqlx::raw_sql(snapshot).execute(&mut *stale).await.unwrap();
    transaction(&bank, 1, "SELECT 1").await.unwrap();
    assert!(
        within(&bank, &mut stale, 1)
            .await
            .unwrap_err()
            .is_safe_to_retry()
    );
    stale.rollback().await.unwrap();
    transaction(&bank, 2, "SELECT 1 / 0").await.unwrap_err();
    transaction(&bank, 3, "ROLLBACK").await.unwrap_err();
    assert_eq!(count("lockruntime_transactions_failed_total"), 3.0);
    assert_eq!(count("lockruntime_backend_failures_total"), 0.0);

    let mut read_only = bank.admin.begin_with("BEGIN READ ONLY").await.unwrap();
    within(&bank, &mut read_only, 4).await.unwrap_err();
    assert_eq!(count("lockruntime_backend_failures_total"), 1.0);
    let mut lines = log.lines();
    lines.retain(|line| line.contains("fail"));
    assert!(
        lines.iter().all(|line| line.contains("transaction failed")),
        "{lines:#?}"
    );
    assert_eq!(lines.len(), 4, "{lines:#?}");
}
