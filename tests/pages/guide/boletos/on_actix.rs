//! The example's `main` for actix-web, with a shorter lease and timeout.

// On the page: mod reconcile; mod bank; mod payments; #[path = "actix_routes.rs"] mod routes;
use crate::{LEASE, actix_routes as routes, bank, reconcile};

use std::time::Duration;

use actix_web::{App, HttpServer, web::Data};
use lockruntime::LockManager;
use lockruntime::web::{RunToEnd, shutdown_signal};

#[actix_web::main]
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
    let app = move || {
        let app = App::new().app_data(Data::new(bank.clone()));
        app.configure(routes::routes).wrap(layer.clone())
    };
    // Without this setting, a waiting request still pays after its client has disconnected.
    let http = HttpServer::new(app).h1_allow_half_closed(false);
    let http = http.bind(address)?;
    let server = |stop| http.shutdown_signal(stop).run();
    let budget = Duration::from_secs(20);
    Ok(locks.serve(shutdown_signal(), budget, server).await?)
}
