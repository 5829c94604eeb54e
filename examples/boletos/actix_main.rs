//! The service of `guide::payments`, in actix-web. It also runs the job of `guide::once`.
//! `demo.rs` says how to run it.

#![expect(unreachable_pub, reason = "the files are those of the guide")]

mod reconcile;

mod bank;
mod payments;
#[path = "actix_routes.rs"]
mod routes;

use std::time::Duration;

use actix_web::{App, HttpServer, web::Data};
use lockruntime::LockManager;
use lockruntime::web::{RunToEnd, shutdown_signal};

#[actix_web::main]
async fn main() -> Result<(), bank::BankError> {
    tracing_subscriber::fmt().init();
    let locks = LockManager::from_env()?;
    locks.migrate().await?;
    let bank = bank::Bank::new(std::env::var("BANK_URL")?, Duration::from_secs(5))?;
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
