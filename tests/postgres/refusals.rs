//! In a transaction, a bare status of 400 or more is a result like any other. As an `Err`, it would
//! roll the function's rows back, or let a retry write them again.

use axum::http::StatusCode;
use lockruntime::distributed_lock;
use sqlx::{PgConnection, PgPool};

use crate::bank::Bank;

async fn decline(tx: &mut PgConnection, key: &str) -> StatusCode {
    let insert = sqlx::query("INSERT INTO ledger (payment) VALUES ($1)");
    insert.bind(key).execute(tx).await.unwrap();
    StatusCode::PAYMENT_REQUIRED
}

#[tokio::test]
async fn with_transaction_a_bare_402_commits_its_rows_once() {
    #[distributed_lock(key = "<key>", once = "24h", transaction = tx, pool = db)]
    async fn pay(db: &PgPool, key: &str) -> StatusCode {
        decline(tx, key).await
    }
    let bank = Bank::new();
    let locks = lockruntime::LockManager::memory();
    for _ in 0..2 {
        assert_eq!(locks.scope(pay(&bank.admin, &bank.key)).await, 402);
    }
    assert_eq!(bank.receipts().await.len(), 1);
}

#[tokio::test]
async fn with_within_a_bare_402_commits_its_rows_once() {
    #[distributed_lock(key = "<key>", once = "24h", within = tx)]
    async fn pay(tx: &mut PgConnection, key: &str) -> StatusCode {
        decline(tx, key).await
    }
    let bank = Bank::new();
    let locks = bank.without_storage();
    for _ in 0..2 {
        let mut tx = bank.admin.begin().await.unwrap();
        assert_eq!(locks.scope(pay(&mut tx, &bank.key)).await, 402);
        tx.commit().await.unwrap();
    }
    assert_eq!(bank.receipts().await.len(), 1);
}

#[tokio::test]
async fn an_opaque_response_with_text_is_stored_in_both_kinds_of_transaction() {
    use axum::response::IntoResponse;
    use lockruntime::LockError;

    #[distributed_lock(key = "own:<key>", once = "24h", transaction = tx, pool = db)]
    async fn own(db: &PgPool, key: &str) -> Result<impl IntoResponse + use<>, LockError> {
        decline(tx, key).await;
        Ok(([("x-a", "b")], "paid"))
    }
    #[distributed_lock(key = "within:<key>", once = "24h", within = tx)]
    async fn within(
        tx: &mut PgConnection,
        key: &str,
    ) -> Result<impl IntoResponse + use<>, LockError> {
        decline(tx, key).await;
        Ok(([("x-a", "b")], "paid"))
    }
    let bank = Bank::new();
    let db = bank.admin.clone();
    let key = bank.key.clone();
    let calls = async move {
        for _ in 0..2 {
            let response = own(&db, &key).await.into_response();
            assert!(response.headers().contains_key("x-a"));
            let mut tx = db.begin().await.unwrap();
            let response = within(&mut tx, &key).await.into_response();
            assert!(response.headers().contains_key("x-a"));
            tx.commit().await.unwrap();
        }
    };
    // A handler's future must be `Send`.
    tokio::spawn(lockruntime::LockManager::memory().scope(calls))
        .await
        .unwrap();
    assert_eq!(bank.receipts().await.len(), 2);
}
