//! Both kinds of transaction log a wrong call, as `tests/redis/telemetry/mistakes.rs` shows for
//! plain locks.

use lockruntime::{LockError, distributed_lock};
use sqlx::PgConnection;
use tests::logs;

use crate::bank::{Bank, DAY};

#[tokio::test]
async fn within_and_transaction_log_each_mistake_once() {
    #[distributed_lock(key = "mistaken:<id>", once = "1h", within = tx, manager = bank.locks)]
    async fn within(bank: &Bank, tx: &mut PgConnection, id: u8) -> Result<u8, LockError> {
        Ok(id)
    }
    #[distributed_lock(key = "mistaken:<id>", once = "1h", transaction = tx, pool = bank.admin, manager = bank.locks)]
    async fn transaction(bank: &Bank, id: u8) -> Result<u8, LockError> {
        sqlx::query("SELECT").execute(&mut *tx).await.unwrap();
        Ok(id)
    }
    logs::listen();
    let bank = Bank::new();
    for id in 0..5 {
        let key = format!("mistaken:{id}");
        let once = bank.locks.lock(&key).once(DAY);
        let stored = once.transaction_in(&bank.admin, async |_| Ok::<_, ()>("text".to_owned()));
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
