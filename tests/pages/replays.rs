//! What the page on testing says about replay tests of handlers, `within` and `transaction`. None
//! of them has a server.

use axum::Json;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use lockruntime::testing::Replay;
use lockruntime::within::{LockStatement, Reply, TransactionClient};
use lockruntime::{LockError, distributed_lock};
use serde_json::json;
use sqlx::PgPool;

struct Unusable;

impl TransactionClient for &mut Unusable {
    fn fetch_reply<'a>(&'a mut self, statement: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>> {
        panic!("a replay test has sent {}", statement.sql)
    }
}

fn in_database() -> Replay {
    Replay::new("replays/database.txt").returning(7)
}

#[tokio::test]
async fn within_sends_no_statement() {
    #[distributed_lock(key = "order:<id>", once = "1h", fingerprint = cents, within = tx)]
    async fn pay(tx: &mut Unusable, id: u64, cents: u64) -> Result<u64, LockError> {
        panic!("the function has run")
    }
    let mut tx = Unusable;
    let test = in_database();
    test.check(async || assert_eq!(pay(&mut tx, 1, 990).await.unwrap(), 7))
        .await;
    test.refuses(async || pay(&mut tx, 1, 991).await).await;
}

#[tokio::test]
async fn transaction_takes_a_pool_that_never_connects() {
    #[distributed_lock(key = "order:<id>", once = "1h", fingerprint = cents, transaction = tx, pool = db)]
    async fn pay(db: &PgPool, id: u64, cents: u64) -> anyhow::Result<u64> {
        Ok(sqlx::query("SELECT 1").execute(tx).await?.rows_affected())
    }
    let db = PgPool::connect_lazy("postgres://127.0.0.1/unused").unwrap();
    // Any use of the pool would now fail.
    db.close().await;
    let test = in_database();
    test.check(async || assert_eq!(pay(&db, 1, 990).await.unwrap(), 7))
        .await;
    test.refuses(async || pay(&db, 1, 991).await).await;
}

#[tokio::test]
#[should_panic(expected = "moved between the backend and your database")]
async fn a_result_that_leaves_the_database_fails() {
    #[distributed_lock(key = "order:<id>", once = "1h", on_interrupted = "run", fingerprint = cents)]
    async fn pay(id: u64, cents: u64) -> Result<u64, LockError> {
        panic!("the function has run")
    }
    in_database().check(async || pay(1, 990).await).await;
}

async fn check_move_to_transaction(path: &str) {
    #[distributed_lock(key = "order:<id>", once = "1h", fingerprint = cents, transaction = tx, pool = db)]
    async fn pay(db: &PgPool, id: u64, cents: u64) -> anyhow::Result<u64> {
        Ok(sqlx::query("SELECT 1").execute(tx).await?.rows_affected())
    }
    let db = PgPool::connect_lazy("postgres://127.0.0.1/unused").unwrap();
    db.close().await;
    let test = Replay::new(path).returning(7);
    test.check(async || pay(&db, 1, 990).await).await;
}

#[tokio::test]
#[should_panic(expected = "add this line to that result:\nmoved to: transaction")]
async fn a_move_to_transaction_fails_with_the_line_that_confirms_it() {
    check_move_to_transaction("replays/backend.txt").await;
}

#[tokio::test]
async fn a_confirmed_move_to_transaction_passes() {
    check_move_to_transaction("replays/moved.txt").await;
}

#[tokio::test]
#[should_panic(expected = "Keep a plain `once` around it")]
async fn that_line_does_not_excuse_a_move_to_within() {
    #[distributed_lock(key = "order:<id>", once = "1h", fingerprint = cents, within = tx)]
    async fn pay(tx: &mut Unusable, id: u64, cents: u64) -> Result<u64, LockError> {
        panic!("the function has run")
    }
    let test = Replay::new("replays/moved.txt").returning(7);
    test.check(async || pay(&mut Unusable, 1, 990).await).await;
}

#[tokio::test]
async fn a_handler_returns_its_status_with_its_value() {
    #[distributed_lock(key = "order", once = "1h", on_interrupted = "run")]
    async fn create() -> Result<(StatusCode, Json<u64>), LockError> {
        panic!("the function has run")
    }
    Replay::new("replays/status.txt")
        .returning((201, 7))
        .check(create)
        .await;
}

#[tokio::test]
async fn a_whole_response_is_checked_without_its_body() {
    #[distributed_lock(key = "order", once = "1h", on_interrupted = "run")]
    async fn create() -> impl IntoResponse {
        StatusCode::IM_A_TEAPOT
    }
    let response = json!({ "status": 200, "headers": [], "content": "" });
    let sample = async || assert_eq!(create().await.into_response().status(), 200);
    Replay::new("replays/response.txt")
        .returning(response)
        .check(sample)
        .await;
}
