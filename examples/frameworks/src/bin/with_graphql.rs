//! Serves the resolvers of `graphql.rs` with axum 0.8.

use std::time::Duration;

use frameworks::{graphql, users};
use lockruntime::LockManager;
use lockruntime::web::{RunToEnd, shutdown_signal};

#[tokio::main]
async fn main() -> Result<(), users::Error> {
    tracing_subscriber::fmt().init();
    let listener = tokio::net::TcpListener::bind(frameworks::address()).await?;
    println!("listening on {}", listener.local_addr()?);

    let locks = LockManager::from_env()?;
    let app = graphql::routes().layer(RunToEnd::new(locks.clone()).for_every_lock());
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    let budget = Duration::from_secs(20);
    Ok(locks.serve(shutdown_signal(), budget, server).await?)
}
