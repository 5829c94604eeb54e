//! The README's service, with a test's routes, and with payments that a test can count and pause.

use axum::handler::Handler;

use crate::Outcome;
use crate::steps::seconds;

type Routes = fn(&lockruntime::LockManager) -> axum::Router;

// Begin README.md
use axum::extract::Path;
use lockruntime::{LockError, distributed_lock};

#[distributed_lock(key = "boleto:<id>", lease = "30s", mode = "queue")]
pub(crate) async fn pay(Path(id): Path<u64>) -> Result<String, LockError> {
    println!("charging boleto {id}");
    // On the page: tokio::time::sleep(std::time::Duration::from_secs(2)).await; // the call to your bank
    crate::ledger::pay(id).await;
    Ok(format!("boleto {id} is paid\n"))
}

#[tokio::main]
// On the page: async fn main() -> Result<(), Box<dyn std::error::Error>> {
pub(crate) async fn run<T: 'static>(routes: Routes, pay: impl Handler<T, ()>) -> Outcome {
    let locks = lockruntime::LockManager::from_env()?; // reads LOCK_URL
    // On the page: let app = axum::Router::new()
    let app = routes(&locks)
        .route("/boletos/{id}/pay", axum::routing::post(pay))
        // Once a handler has its lock, it finishes even if its client disconnects.
        .layer(lockruntime::web::RunToEnd::new(locks.clone()));
    let address = std::env::var("ADDRESS").unwrap_or("127.0.0.1:3000".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    let signal = lockruntime::web::shutdown_signal(); // SIGTERM or Ctrl-C
    // Not on the page:
    crate::background::spawn_recipe(&locks);
    // How long a shutdown may take. In Docker, allow for it with --stop-timeout 30.
    let budget = seconds(20);
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    locks.serve(signal, budget, server).await?;
    Ok(())
}
// End README.md

pub(crate) mod once {
    use super::{LockError, Path, distributed_lock};

    // Begin README.md
    #[distributed_lock(key = "boleto:<id>", once = "forever", on_interrupted = "refuse")]
    pub(crate) async fn pay(Path(id): Path<u64>) -> Result<String, LockError> {
        lockruntime::start_effect(); // From here on, the bank may have charged, so an error blocks retries.
        println!("charging boleto {id}");
        // On the page: tokio::time::sleep(std::time::Duration::from_secs(2)).await; // the call to your bank
        crate::ledger::pay(id).await;
        Ok(format!("boleto {id} is paid\n"))
    }
    // End README.md
}
