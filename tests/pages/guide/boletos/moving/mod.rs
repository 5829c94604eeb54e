//! The service while it moves to another backend. A request's path chooses the payment's variant
//! and version, so one process can stand for any instance.

mod lookup;
mod refuse;

use std::time::Duration;

use axum::extract::{Path, State};
use axum::{Json, Router, routing::post};
use lockruntime::web::{RunToEnd, shutdown_signal};

use crate::LEASE;
use crate::bank::{Bank, BankError, Charge, Receipt};
use crate::payments::PayError;

// Begin two_managers.md
use lockruntime::LockManager;
use std::sync::LazyLock;

pub static NEW_LOCKS: LazyLock<LockManager> = LazyLock::new(|| {
    let url = std::env::var("NEW_LOCK_URL").expect("NEW_LOCK_URL is set");
    // On the page: LockManager::from_url(&url).expect("NEW_LOCK_URL is valid")
    build_manager(&url).expect("NEW_LOCK_URL is valid")
});
// End two_managers.md

fn build_manager(url: &str) -> Result<LockManager, lockruntime::ConfigError> {
    LockManager::builder().url(url).lease(LEASE).build()
}

/// The body of the guide's function.
async fn charge(bank: &Bank, id: u64, cents: u64) -> Result<Receipt, PayError> {
    let effect = lockruntime::start_effect();
    match bank.charge(id, cents).await? {
        Charge::Paid(receipt) => Ok(receipt),
        Charge::Declined => {
            effect.did_not_happen();
            Err(PayError::Declined)
        }
        Charge::NotSent => {
            effect.did_not_happen();
            Err(PayError::Unreachable)
        }
    }
}

async fn handle(
    State(bank): State<Bank>,
    Path((variant, version, id)): Path<(String, String, u64)>,
) -> Result<Json<Receipt>, PayError> {
    let call = async {
        match (variant.as_str(), version.as_str()) {
            ("refuse", "Middle") => refuse::charge_once(&bank, id, 990).await,
            ("refuse", _) => refuse::charge_with_one_key(&bank, id, 990).await,
            (_, "Middle") => lookup::charge_once(&bank, id, 990).await,
            _ => lookup::charge_with_one_key(&bank, id, 990).await,
        }
    };
    if version == "New" {
        NEW_LOCKS.scope(call).await.map(Json)
    } else {
        call.await.map(Json)
    }
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), BankError> {
    let locks = build_manager(&std::env::var("LOCK_URL")?)?;
    // Begin two_managers.md
    let wait = Duration::from_secs(5);
    // Instances that shared a key would wait for each other.
    let now = std::time::UNIX_EPOCH.elapsed()?.as_nanos();
    let key = lockruntime::key!("startup:<now>");
    let inner = || NEW_LOCKS.lock(&key).wait(wait).run(async || {});
    locks.lock(&key).wait(wait).run(inner).await??;
    // End two_managers.md

    let bank = Bank::new(std::env::var("BANK_URL")?, tests::timing::timeout())?;
    let app = Router::new().route("/{variant}/{version}/{id}", post(handle));
    let app = app.with_state(bank).layer(RunToEnd::new(locks.clone()));
    let listener = tokio::net::TcpListener::bind(std::env::var("ADDRESS")?).await?;
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    let budget = Duration::from_secs(20);
    // Begin two_managers.md
    let served = locks.serve(shutdown_signal(), budget, server).await;
    NEW_LOCKS.shutdown(budget / 3).await;
    Ok(served?)
    // End two_managers.md
}
