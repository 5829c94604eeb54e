//! The service of the guide "Banks that answer later". Its rows and its locks are in PostgreSQL.
//!
//! ```text
//! cargo run -p examples --features pending --example pending -- --demo
//! ```
//!
//! That starts a temporary PostgreSQL and a bank, sends some requests, and ends. Without `--demo`,
//! it serves on `ADDRESS`, and needs `BANK_URL`, `LOCK_URL`, and a `DATABASE_URL` to which you have
//! applied `schema.sql`. To start your own service, copy all files but `demo.rs`.

#![expect(unreachable_pub, reason = "the files are those of the guide")]

mod bank;
mod demo;
mod job;
mod payments;
mod routes;

use std::env;
use std::time::Duration;

use lockruntime::LockManager;
use lockruntime::web::shutdown_signal;
use sqlx::PgPool;
use tokio::net::TcpListener;

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt().init();
    match env::args().nth(1).as_deref() {
        None => {}
        Some("--demo") => return demo::run().await,
        Some(other) => return Err(format!("unknown argument {other}; try --demo").into()),
    }
    let read = |name| env::var(name).map_err(|error| format!("{name}: {error}"));
    let bank_url = read("BANK_URL")?;
    let db = PgPool::connect(&read("DATABASE_URL")?).await?;
    let listener = TcpListener::bind(read("ADDRESS").unwrap_or("127.0.0.1:3000".into())).await?;
    let locks = LockManager::from_env()?;
    serve(listener, locks, db, bank_url, shutdown_signal()).await
}

async fn serve(
    listener: TcpListener,
    locks: LockManager,
    db: PgPool,
    bank_url: String,
    signal: impl Future,
) -> Result<(), Error> {
    locks.migrate().await?;
    let bank = bank::Bank::new(bank_url, Duration::from_secs(5))?;
    tokio::spawn(job::run_job(locks.clone(), db.clone(), bank.clone()));
    let app = routes::routes(locks.clone(), db, bank);
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    Ok(locks.serve(signal, Duration::from_secs(20), server).await?)
}
