//! The payment of the guide to `within`, and the functions that the guides add to its file.

#![expect(
    dead_code,
    reason = "`pages/guide/within_service.rs` runs the example's test"
)]

pub(crate) mod layer;

use ::sqlx::Connection;
use tests_postgres::sqlx_without_macros as sqlx;

use crate::ledger::Failure;

// As a module, the example would keep `pay` and `failed` private.
include!("../../../../../examples/within/src/payments.rs");

// Begin recipes.md
#[distributed_lock(key = "transfer:<user>:<key>", once = "forever", fingerprint = (to, cents), wait = "5s", within = tx, manager = LOCKS)]
#[distributed_lock(key = ["account:<user>", "account:<to>"], wait = "5s", within = tx, manager = LOCKS)]
async fn transfer(tx: &mut PgConnection, user: i64, key: &str, to: i64, cents: u32) -> Result<i64> {
    let cents = i64::from(cents);
    for (account, change) in [(user, -cents), (to, cents)] {
        let read = sqlx::query_scalar("SELECT balance FROM accounts WHERE id = $1").bind(account);
        let balance: i64 = read
            .fetch_optional(&mut *tx)
            .await
            .map_err(failed)?
            .ok_or(StatusCode::NOT_FOUND)?;
        if balance + change < 0 {
            return Err(StatusCode::PAYMENT_REQUIRED.into());
        }
        let write = sqlx::query("UPDATE accounts SET balance = $2 WHERE id = $1").bind(account);
        write
            .bind(balance + change)
            .execute(&mut *tx)
            .await
            .map_err(failed)?;
    }
    let insert =
        sqlx::query_scalar("INSERT INTO payments (payer, cents) VALUES ($1, $2) RETURNING id");
    Ok(insert
        .bind(user)
        .bind(cents)
        .fetch_one(tx)
        .await
        .map_err(failed)?)
}
// End recipes.md

// Begin within.md
async fn checkout(
    State(db): State<PgPool>,
    Path(user): Path<i64>,
    key: IdempotencyKey,
    Json(cents): Json<u32>,
) -> Result<String> {
    let mut tx = db.begin().await.map_err(failed)?;
    let id = pay(&mut tx, user, &key, cents.into()).await?; // a retry gets the same id
    tx.commit().await.map_err(failed)?;
    charge(id, cents).await
}

#[distributed_lock(key = "charge:<id>", once = "forever", on_interrupted = "run", fingerprint = cents, wait = "8s")]
async fn charge(id: i64, cents: u32) -> Result<String> {
    lockruntime::start_effect();
    provider::charge(&format!("payment:{id}"), cents).await // your code, which returns a receipt
}
// End within.md

mod provider {
    /// This ignores the idempotency key, so only `once` keeps a retry from charging again.
    pub(super) async fn charge(key: &str, _cents: u32) -> super::Result<String> {
        let db = &mut crate::ledger::connect().await;
        let insert = sqlx::query("INSERT INTO charges DEFAULT VALUES");
        insert.execute(db).await.unwrap();
        Ok(format!("receipt for {key}"))
    }
}

pub(super) async fn run_checkout(user: i64, key: &str) -> Result<String, Failure> {
    let db = PgPool::connect_lazy(&std::env::var("DATABASE_URL")?)?;
    let receipt = checkout(State(db), Path(user), key.parse().unwrap(), Json(10)).await;
    Ok(receipt.map_err(|error| format!("{error:?}"))?)
}

pub(super) async fn run_transfer(user: i64, key: &str) -> Result<String, Failure> {
    let mut db = crate::ledger::connect().await;
    let mut tx = db.begin().await?;
    let receipt = transfer(&mut tx, user, key, 0, 10).await;
    let receipt = receipt.map_err(|error| format!("{error:?}"))?;
    tx.commit().await?;
    Ok(receipt.to_string())
}
