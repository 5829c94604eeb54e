//! The example's `main` for axum, with a shorter lease and timeout.

// On the page: mod reconcile; mod bank; mod payments; #[path = "axum_routes.rs"] mod routes;
use crate::{LEASE, axum_routes as routes, bank, reconcile};

use std::time::Duration;

use lockruntime::LockManager;
use lockruntime::web::{RunToEnd, shutdown_signal};

#[tokio::main]
pub(crate) async fn main() -> Result<(), bank::BankError> {
    tracing_subscriber::fmt().init();
    // On the page: let locks = LockManager::from_env()?;
    let locks = LockManager::builder().from_env().lease(LEASE).build()?;
    locks.migrate().await?;
    let bank = bank::Bank::new(
        std::env::var("BANK_URL")?,
        // On the page: Duration::from_secs(5)
        Duration::from_secs(1),
    )?;
    let address = std::env::var("ADDRESS").unwrap_or("127.0.0.1:3000".into());

    tokio::spawn(reconcile::run_job(locks.clone(), bank.clone()));

    let layer = RunToEnd::new(locks.clone());
    let app = routes::routes(bank).layer(layer);
    let listener = tokio::net::TcpListener::bind(address).await?;
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    let budget = Duration::from_secs(20);
    Ok(locks.serve(shutdown_signal(), budget, server).await?)
}
