//! The service of `guide::payments`, in axum. It also runs the job of `guide::once`.
//! `demo.rs` says how to run it.

#![expect(unreachable_pub, reason = "the files are those of the guide")]

mod reconcile;

mod bank;
mod payments;
#[path = "axum_routes.rs"]
mod routes;

use std::time::Duration;

use lockruntime::LockManager;
use lockruntime::web::{RunToEnd, shutdown_signal};

#[tokio::main]
async fn main() -> Result<(), bank::BankError> {
    tracing_subscriber::fmt().init();
    let locks = LockManager::from_env()?;
    locks.migrate().await?;
    let bank = bank::Bank::new(std::env::var("BANK_URL")?, Duration::from_secs(5))?;
    let address = std::env::var("ADDRESS").unwrap_or("127.0.0.1:3000".into());

    tokio::spawn(reconcile::run_job(locks.clone(), bank.clone()));

    let layer = RunToEnd::new(locks.clone());
    let app = routes::routes(bank).layer(layer);
    let listener = tokio::net::TcpListener::bind(address).await?;
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    let budget = Duration::from_secs(20);
    Ok(locks.serve(shutdown_signal(), budget, server).await?)
}
