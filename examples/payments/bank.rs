//! The service's work: a payment, a transfer over two keys, and a job. Amounts are in cents.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use lockruntime::{LockError, distributed_lock};
use serde::{Deserialize, Serialize};
use sqlx::{PgConnection, PgPool, query, query_as, query_scalar};

pub(crate) fn routes(db: PgPool) -> Router {
    Router::new()
        .route("/boletos/{id}/pay", post(pay))
        .route("/transfers/{id}", post(transfer))
        .route("/books", get(books))
        .with_state(db)
}

/// Your service has migrations for this. The lock lets replicas start at the same time.
#[distributed_lock(key = "tables", transaction = tx, pool = db)]
pub(crate) async fn create_tables(db: &PgPool) -> Result<(), BankError> {
    let tables = "
        CREATE TABLE IF NOT EXISTS payments (receipt bigserial PRIMARY KEY, boleto bigint NOT NULL, amount bigint NOT NULL);
        CREATE TABLE IF NOT EXISTS accounts (name text PRIMARY KEY, balance bigint NOT NULL);
        CREATE TABLE IF NOT EXISTS transfers (id bigint, payer text, payee text NOT NULL, amount bigint NOT NULL, PRIMARY KEY (payer, id));
        CREATE TABLE IF NOT EXISTS closings (at timestamptz NOT NULL DEFAULT now(), payments bigint NOT NULL);
        INSERT INTO accounts VALUES ('anna', 10000), ('bruno', 10000) ON CONFLICT DO NOTHING;";
    sqlx::raw_sql(tables).execute(tx).await?;
    Ok(())
}

#[derive(Deserialize)]
struct Payment {
    amount: u32,
}

#[derive(Deserialize, Serialize)]
struct Receipt {
    receipt: i64,
    amount: u32,
}

/// The row and the receipt are one commit. Every repeated request gets that receipt, even after a crash.
#[distributed_lock(key = "boleto:<id>", once = "forever", fingerprint = "<amount>", transaction = tx, pool = db)]
async fn pay(
    State(db): State<PgPool>,
    Path(id): Path<i64>,
    Json(Payment { amount }): Json<Payment>,
) -> Result<Json<Receipt>, BankError> {
    // A call to a bank here would be outside of the transaction, and could be repeated. Send it `boleto:{id}` as its idempotency key.
    let insert =
        query_scalar("INSERT INTO payments (boleto, amount) VALUES ($1, $2) RETURNING receipt");
    let receipt = insert
        .bind(id)
        .bind(i64::from(amount))
        .fetch_one(tx)
        .await?;
    Ok(Json(Receipt { receipt, amount }))
}

#[derive(Deserialize)]
struct Transfer {
    from: String,
    to: String,
    amount: u32,
}

/// Reads both balances and then writes them. No other transfer of these accounts comes in between, even if this one loses its lock.
#[distributed_lock(key = ["account:<order.from>", "account:<order.to>"], transaction = tx, pool = db)]
async fn transfer(
    State(db): State<PgPool>,
    Path(id): Path<i64>,
    Json(order): Json<Transfer>,
) -> Result<StatusCode, BankError> {
    let (from, to, amount) = (&order.from, &order.to, i64::from(order.amount));
    if from == to {
        return Err(BankError::Refused("the accounts are the same"));
    }
    // The transfer's own row recognizes a retry. Clients choose the id, so each payer has its own.
    let insert = query("INSERT INTO transfers VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING");
    let insert = insert.bind(id).bind(from).bind(to).bind(amount);
    if insert.execute(&mut *tx).await?.rows_affected() == 0 {
        let same = query_scalar(
            "SELECT (payee, amount) = ($3, $4) FROM transfers WHERE id = $1 AND payer = $2",
        );
        let same = same.bind(id).bind(from).bind(to).bind(amount);
        return match same.fetch_one(tx).await? {
            true => Ok(StatusCode::NO_CONTENT),
            false => Err(BankError::Refused("another transfer has this id")),
        };
    }
    let (payer, payee) = (balance(tx, from).await?, balance(tx, to).await?);
    if payer < amount {
        // `Err` rolls the row of the transfer back
        return Err(BankError::Refused("the balance is too low"));
    }
    for (name, balance) in [(from, payer - amount), (to, payee + amount)] {
        let update = query("UPDATE accounts SET balance = $2 WHERE name = $1");
        update.bind(name).bind(balance).execute(&mut *tx).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// A function that needs the transaction takes `tx`, and has no attribute of its own.
async fn balance(tx: &mut PgConnection, name: &str) -> Result<i64, BankError> {
    let read = query_scalar("SELECT balance FROM accounts WHERE name = $1");
    let balance = read.bind(name).fetch_optional(tx).await?;
    balance.ok_or(BankError::Refused("there is no such account"))
}

/// The row and its period are one commit, so even a crash can't close a period twice.
#[distributed_lock(key = "closing:<period>", once = "24h", transaction = tx, pool = db)]
pub(crate) async fn close_books(db: PgPool, period: u64) -> Result<(), BankError> {
    let close = query("INSERT INTO closings (payments) SELECT count(*) FROM payments");
    close.execute(tx).await?;
    Ok(())
}

/// One statement sees one state, so reading needs no lock.
async fn books(State(db): State<PgPool>) -> Result<String, BankError> {
    let sql = "SELECT (SELECT count(*) FROM payments), (SELECT count(*) FROM closings), string_agg(name || ' ' || balance, ', ' ORDER BY name) FROM accounts";
    let (payments, closings, balances): (i64, i64, String) = query_as(sql).fetch_one(&db).await?;
    Ok(format!(
        "payments: {payments}\nclosings: {closings}\nbalances: {balances}\n"
    ))
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum BankError {
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Sql(#[from] sqlx::Error),
    #[error("{0}")]
    Refused(&'static str),
}

impl IntoResponse for BankError {
    fn into_response(self) -> Response {
        match self {
            Self::Lock(error) => error.into_response(),
            Self::Refused(reason) => (StatusCode::UNPROCESSABLE_ENTITY, reason).into_response(),
            Self::Sql(error) => {
                eprintln!("{error:#}");
                StatusCode::INTERNAL_SERVER_ERROR.into_response()
            }
        }
    }
}
