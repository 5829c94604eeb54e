use std::sync::LazyLock;

use axum::response::Result;
use lockruntime::{LockManager, distributed_lock};
use sqlx::{PgConnection, PgPool};

// All programs that change these rows need the same `app` and `env`.
pub static LOCKS: LazyLock<LockManager> = LazyLock::new(|| LockManager::without_storage("billing", "prod").unwrap());

#[distributed_lock(key = "payment:<user>:<key>", once = "forever", fingerprint = cents, wait = "5s", within = tx, manager = LOCKS)]
async fn pay(tx: &mut PgConnection, user: i64, key: &str, cents: i64) -> Result<i64> {
    let insert = sqlx::query_scalar("INSERT INTO payments (payer, cents) VALUES ($1, $2) RETURNING id");
    Ok(insert.bind(user).bind(cents).fetch_one(tx).await.map_err(failed)?)
}

use axum::extract::{Json, Path, State};
use axum::http::StatusCode;
use lockruntime::web::IdempotencyKey;

pub fn routes(db: PgPool) -> axum::Router {
    axum::Router::new().route("/users/{user}/payments", axum::routing::post(handle)).with_state(db)
}

// In a real service, `user` comes from your authentication.
async fn handle(State(db): State<PgPool>, Path(user): Path<i64>, key: IdempotencyKey, Json(cents): Json<u32>) -> Result<String> {
    let mut tx = db.begin().await.map_err(failed)?;
    let id = pay(&mut tx, user, &key, cents.into()).await?; // an error drops `tx`, which rolls back
    tx.commit().await.map_err(failed)?;
    Ok(format!("payment {id}\n"))
}

fn failed(error: sqlx::Error) -> StatusCode {
    eprintln!("{error:#}");
    StatusCode::INTERNAL_SERVER_ERROR
}

#[sqlx::test]
async fn a_repeated_request_pays_once(db: PgPool) {
    for _ in 0..2 {
        let response = handle(State(db.clone()), Path(7), "8e03".parse().unwrap(), Json(990)).await;
        assert_eq!(response.unwrap(), "payment 1\n");
    }
    let rows: i64 = sqlx::query_scalar("SELECT count(*) FROM payments").fetch_one(&db).await.unwrap();
    assert_eq!(rows, 1);
}
