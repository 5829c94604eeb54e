//! The `main` that the README of 0.1.4 taught. Services have copied it, so it must keep working.

use lockruntime::LockManager;
use lockruntime::web::{RunToEnd, shutdown_signal};

use crate::on_axum::pay;
use crate::routes::for_axum as routes;

#[tokio::main]
pub(crate) async fn main() -> crate::Outcome {
    let locks = LockManager::from_env()?;
    let app = routes(&locks)
        .route("/boletos/{id}/pay", axum::routing::post(pay))
        .layer(RunToEnd::new(locks.clone()).for_every_lock());
    let listener = tokio::net::TcpListener::bind(std::env::var("ADDRESS")?).await?;
    let stop = async move {
        shutdown_signal().await;
        locks.shutdown(std::time::Duration::from_secs(10)).await;
    };
    let server = axum::serve(listener, app).with_graceful_shutdown(shutdown_signal());
    Ok(tokio::join!(server, stop).0?)
}
