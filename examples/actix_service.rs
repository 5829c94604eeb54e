//! A locked actix-web handler with the service's own error type, from "Lock a function".
//!
//! To run it in an empty project, copy it to `src/main.rs`. `URL` is this repository's address.
//!
//! ```text
//! cargo add actix-web thiserror tracing-subscriber
//! cargo add lockruntime --git URL --features actix
//! LOCK_URL='redis://127.0.0.1:6379?app=shop&env=dev' cargo run
//! curl -X POST localhost:3000/boletos/42/pay
//! ```

use std::time::Duration;

use actix_web::web::{Path, ServiceConfig, post};
use actix_web::{App, HttpResponse, HttpServer, ResponseError};
use lockruntime::web::{RunToEnd, shutdown_signal};
use lockruntime::{LockError, LockManager, distributed_lock};

#[derive(Debug, thiserror::Error)]
enum ApiError {
    #[error("no such boleto")]
    NotFound,
    #[error(transparent)]
    Lock(#[from] LockError),
}

impl ResponseError for ApiError {
    fn error_response(&self) -> HttpResponse {
        match self {
            Self::NotFound => HttpResponse::NotFound().finish(),
            Self::Lock(error) => error.error_response(),
        }
    }
}

/// Calls for one boleto take turns, but each of them runs. To pay only once, see `once`.
#[distributed_lock(key = "boleto:<id>", lease = "30s", mode = "queue")]
async fn pay(id: Path<u64>) -> Result<String, ApiError> {
    if *id == 0 {
        return Err(ApiError::NotFound);
    }
    actix_web::rt::time::sleep(Duration::from_secs(1)).await; // your work
    Ok(format!("boleto {id} is paid\n"))
}

fn routes(config: &mut ServiceConfig) {
    config.route("/boletos/{id}/pay", post().to(pay));
}

#[actix_web::main]
async fn main() -> std::io::Result<()> {
    tracing_subscriber::fmt().init();
    let address = std::env::var("ADDRESS").unwrap_or("127.0.0.1:3000".into());

    let locks = LockManager::from_env().map_err(std::io::Error::other)?;
    let layer = RunToEnd::new(locks.clone());
    let http = HttpServer::new(move || App::new().configure(routes).wrap(layer.clone()));
    // Without this setting, a waiting request still runs after its client has disconnected.
    let http = http.h1_allow_half_closed(false).bind(address)?;
    let server = |stop| http.shutdown_signal(stop).run();
    let budget = Duration::from_secs(20);
    locks.serve(shutdown_signal(), budget, server).await?;
    Ok(())
}

#[actix_web::test]
async fn a_boleto_is_only_paid_while_its_key_is_free() {
    // With this `wait`, a call gives up at once if its key is held.
    let builder = LockManager::builder().url("memory://").wait(Duration::ZERO);
    let locks = builder.build().unwrap();

    let guard = locks.lock("boleto:42").acquire().await.unwrap();
    let refused = locks.scope(pay(Path::from(42))).await;
    assert!(matches!(refused, Err(ApiError::Lock(error)) if error.is_busy()));

    guard.release().await.unwrap();
    assert!(locks.scope(pay(Path::from(42))).await.is_ok());
}
