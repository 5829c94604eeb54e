//! A locked axum handler with the service's own error type, from "Lock a function".
//!
//! To run it in an empty project, copy it to `src/main.rs`. `URL` is this repository's address.
//!
//! ```text
//! cargo add axum thiserror tokio tracing-subscriber --features tokio/full
//! cargo add lockruntime --git URL --features axum
//! LOCK_URL='redis://127.0.0.1:6379?app=shop&env=dev' cargo run
//! curl -X POST localhost:3000/boletos/42/pay
//! ```

use std::time::Duration;

use axum::response::{IntoResponse, Response};
use axum::{Router, extract::Path, http::StatusCode, routing::post};
use lockruntime::web::{RunToEnd, shutdown_signal};
use lockruntime::{LockError, LockManager, distributed_lock};

#[derive(Debug, thiserror::Error)]
enum ApiError {
    #[error("no such boleto")]
    NotFound,
    #[error(transparent)]
    Lock(#[from] LockError),
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        match self {
            Self::NotFound => StatusCode::NOT_FOUND.into_response(),
            Self::Lock(error) => error.into_response(),
        }
    }
}

/// Calls for one boleto take turns, but each of them runs. To pay only once, see `once`.
#[distributed_lock(key = "boleto:<id>", lease = "30s", mode = "queue")]
async fn pay(Path(id): Path<u64>) -> Result<String, ApiError> {
    if id == 0 {
        return Err(ApiError::NotFound);
    }
    tokio::time::sleep(Duration::from_secs(1)).await; // your work
    Ok(format!("boleto {id} is paid\n"))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();
    let address = std::env::var("ADDRESS").unwrap_or("127.0.0.1:3000".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    let app = Router::new().route("/boletos/{id}/pay", post(pay));

    let locks = LockManager::from_env()?;
    let app = app.layer(RunToEnd::new(locks.clone()));
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    let budget = Duration::from_secs(20);
    locks.serve(shutdown_signal(), budget, server).await?;
    Ok(())
}

#[tokio::test]
async fn a_boleto_is_only_paid_while_its_key_is_free() {
    // With this `wait`, a call gives up at once if its key is held.
    let builder = LockManager::builder().url("memory://").wait(Duration::ZERO);
    let locks = builder.build().unwrap();

    let guard = locks.lock("boleto:42").acquire().await.unwrap();
    let refused = locks.scope(pay(Path(42))).await;
    assert!(matches!(refused, Err(ApiError::Lock(error)) if error.is_busy()));

    guard.release().await.unwrap();
    assert!(locks.scope(pay(Path(42))).await.is_ok());
}
