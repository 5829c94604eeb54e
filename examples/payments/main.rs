//! A payments service with axum and PostgreSQL, in which every write happens exactly once.
//!
//! ```text
//! cargo run -p examples --features postgres --example payments
//! cargo run -p examples --features postgres --example payments -- --demo
//! ```
//!
//! It uses `DATABASE_URL` and `LOCK_URL`. For each that isn't set, it starts a temporary server. `ADDRESS` says where it listens. With
//! `--demo` it sends itself some requests, and ends. Your own Redis needs `lockctl init` once.
//!
//! To begin your own service, copy this file and `bank.rs`. You need `lockruntime` with the features `axum` and `sqlx-0_9`,
//! and `tracing-subscriber`.
//! Add your authentication: here anybody can name any payer.

#![expect(clippy::print_stdout, reason = "the program shows what happens")]

mod bank;
mod demo;

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use lockruntime::LockManager;
use lockruntime::web::{RunToEnd, shutdown_signal};
use sqlx::PgPool;
use tokio::net::TcpListener;

/// How long a shutdown may take. It must be below your supervisor's limit, which is 10 s by default
/// in Docker.
const BUDGET: Duration = Duration::from_secs(20);

/// Serves requests until `signal` completes.
async fn serve(
    listener: TcpListener,
    urls: &demo::Urls,
    signal: impl Future,
) -> Result<(), Box<dyn Error>> {
    let locks = LockManager::from_url(&urls.locks)?;
    let db = PgPool::connect(&urls.database).await?;
    lockruntime::transaction::migrate(&db).await?;
    locks.scope(bank::create_tables(&db)).await?;

    // Every replica starts the job, and one of them runs it each minute.
    let closings = locks.every("job:close-books", Duration::from_secs(60));
    // A run that outlasts its limit is cancelled, and its transaction rolls back.
    let closings = closings.limit(Duration::from_secs(30)).until_success();
    let pool = db.clone();
    tokio::spawn(closings.run(move |run| bank::close_books(pool.clone(), run.period())));

    // `RunToEnd` lets a payment end even if its client leaves. The payment then loses the task-local values of outer layers, so add all
    // layers but timeouts before it.
    let app = bank::routes(db.clone()).layer(RunToEnd::new(locks.clone()));
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    locks.serve(signal, BUDGET, server).await?;
    // A handler that has outlasted the budget may never return its connection.
    let _closed = tokio::time::timeout(Duration::from_secs(1), db.close()).await;
    Ok(())
}

async fn run() -> Result<(), Box<dyn Error>> {
    let is_demo = demo::is_requested()?;
    let urls = demo::Urls::from_env_or_start()?;
    let default = format!("127.0.0.1:{}", if is_demo { 0 } else { 3000 });
    let listener = TcpListener::bind(std::env::var("ADDRESS").unwrap_or(default)).await?;
    let address = listener.local_addr()?;
    if is_demo {
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let service = serve(listener, &urls, async { drop(stopped.await) });
        tokio::try_join!(service, demo::run(address, stop))?;
    } else {
        demo::print_commands(address);
        serve(listener, &urls, shutdown_signal()).await?;
    }
    println!("shut down");
    Ok(())
}

#[tokio::main]
async fn main() -> ExitCode {
    // Without a subscriber, the job's failures would be silent.
    tracing_subscriber::fmt().init();
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}
