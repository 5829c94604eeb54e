//! The README's `main`, changed as the guide to `within` says.

use crate::payments;
use crate::readme::once::pay;

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Begin within_beside_redis.md
    tracing_subscriber::fmt().init(); // shows the library's warnings
    let locks = lockruntime::LockManager::from_env()?;
    let db = sqlx::PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    let app = payments::routes(db)
        // End within_beside_redis.md
        .route("/boletos/{id}/pay", axum::routing::post(pay))
        // Once a handler has its lock, it finishes even if its client disconnects.
        .layer(lockruntime::web::RunToEnd::new(locks.clone()));
    let address = std::env::var("ADDRESS").unwrap_or("127.0.0.1:3000".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    let signal = lockruntime::web::shutdown_signal(); // SIGTERM or Ctrl-C
    // How long a shutdown may take. In Docker, allow for it with --stop-timeout 30.
    let budget = std::time::Duration::from_secs(20);
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    locks.serve(signal, budget, server).await?;
    payments::LOCKS.shutdown(budget / 4).await;
    Ok(())
}
