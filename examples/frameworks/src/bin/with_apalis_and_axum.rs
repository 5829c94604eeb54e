//! The worker of `tasks.rs` beside a web server.

use std::time::Duration;

use axum::{Router, routing::get};
use frameworks::tasks::{Failure, connect_queue, work};
use lockruntime::{LockManager, web::RunToEnd};

#[tokio::main]
async fn main() -> Result<(), Failure> {
    tracing_subscriber::fmt().init();
    let locks = LockManager::from_env()?;
    let queue = connect_queue().await?;
    let listener = tokio::net::TcpListener::bind(frameworks::address()).await?;
    let app = Router::new()
        .route("/health", get(async || "ok"))
        .layer(RunToEnd::new(locks.clone()).for_every_lock());
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);

    // Begin consumers.md
    let mut outcome = Ok(());
    let signal = async { outcome = work(&locks, queue).await };
    locks.serve(signal, Duration::from_secs(20), server).await?;
    outcome
    // End consumers.md
}
