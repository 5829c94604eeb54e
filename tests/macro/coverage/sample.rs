//! One body in a plain function and under each kind of call, for the script `run` in this folder.
//! Each function runs once, and never takes its branch.

use axum::http::StatusCode;
use axum::response::IntoResponse;
use lockruntime::{LockError, LockManager, distributed_lock};
use sqlx::{PgConnection, PgPool};
use tests::postgres::{self, PostgresServer};

type Fee = Result<Option<u64>, LockError>;

async fn plain(id: u64) -> Fee {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    Ok(Some(fee))
}

#[distributed_lock(key = "queued")]
async fn queued(id: u64) -> Fee {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    Ok(Some(fee))
}

#[distributed_lock(key = "skipping", mode = "skip")]
async fn skipping(id: u64) -> Fee {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    Ok(Some(fee))
}

#[distributed_lock(key = "in_background", release = "background")]
async fn in_background(id: u64) -> Fee {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    Ok(Some(fee))
}

#[distributed_lock(key = "with_or_else", or_else = Err)]
async fn with_or_else(id: u64) -> Fee {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    Ok(Some(fee))
}

#[distributed_lock(
    key = "stored",
    once = "1h",
    on_interrupted = "run",
    fingerprint = false
)]
async fn stored(id: u64) -> Fee {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    Ok(Some(fee))
}

#[distributed_lock(key = "inner", allow(lower_first))]
#[distributed_lock(key = "outer")]
async fn stacked(id: u64) -> Fee {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    Ok(Some(fee))
}

#[distributed_lock(key = "within", within = tx)]
async fn within(id: u64, tx: &mut PgConnection) -> Fee {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    Ok(Some(fee))
}

#[distributed_lock(key = "stored_within", once = "1h", within = tx, fingerprint = false)]
async fn stored_within(id: u64, tx: &mut PgConnection) -> Fee {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    Ok(Some(fee))
}

#[distributed_lock(key = "transacted", transaction = _tx, pool = db, allow(unused_transaction))]
async fn transacted(id: u64, db: &PgPool) -> Fee {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    Ok(Some(fee))
}

#[distributed_lock(key = "stored_transacted", once = "1h", transaction = _tx, pool = db, allow(unused_transaction), fingerprint = false)]
async fn stored_transacted(id: u64, db: &PgPool) -> Fee {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    Ok(Some(fee))
}

#[distributed_lock(key = "responding")]
async fn responding(id: u64) -> impl IntoResponse {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    fee.to_string()
}

#[distributed_lock(
    key = "stored_response",
    once = "1h",
    on_interrupted = "run",
    fingerprint = false
)]
async fn stored_response(id: u64) -> impl IntoResponse {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    fee.to_string()
}

#[distributed_lock(key = "opaque_error")]
async fn opaque_error(id: u64) -> Result<Option<u64>, (StatusCode, impl IntoResponse)> {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    Ok(Some(fee))
}

#[distributed_lock(key = "traced")]
#[tracing::instrument]
async fn above_tracing(id: u64) -> Fee {
    let mut fee = id; // compared
    tokio::task::yield_now().await;
    if id == 0 {
        fee += 1;
    }
    Ok(Some(fee))
}

// `async_trait` itself can hide a body from coverage, so its method needs its own plain twin.
#[async_trait::async_trait]
trait Bank {
    async fn plain_boxed(&self, id: u64) -> Fee;
    async fn boxed(&self, id: u64) -> Fee;
}

#[async_trait::async_trait]
impl Bank for () {
    async fn plain_boxed(&self, id: u64) -> Fee {
        let mut fee = id; // compared
        tokio::task::yield_now().await;
        if id == 0 {
            fee += 1;
        }
        Ok(Some(fee))
    }

    #[distributed_lock(key = "boxed")]
    async fn boxed(&self, id: u64) -> Fee {
        let mut fee = id; // compared
        tokio::task::yield_now().await;
        if id == 0 {
            fee += 1;
        }
        Ok(Some(fee))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let server = PostgresServer::start(&[]);
    server.create("fees");
    let db = PgPool::connect(&postgres::driver_url(&server.address(), "fees")).await?;
    let mut tx = db.begin().await?;
    LockManager::memory().install()?;

    plain(1).await?;
    queued(1).await?;
    skipping(1).await?;
    in_background(1).await?;
    with_or_else(1).await?;
    stored(1).await?;
    stacked(1).await?;
    within(1, &mut tx).await?;
    stored_within(1, &mut tx).await?;
    transacted(1, &db).await?;
    stored_transacted(1, &db).await?;
    responding(1).await;
    stored_response(1).await;
    opaque_error(1)
        .await
        .map_err(|(status, _)| status.to_string())?;
    ().plain_boxed(1).await?;
    ().boxed(1).await?;
    above_tracing(1).await?;
    Ok(tx.commit().await?)
}
