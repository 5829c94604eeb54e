//! Routes for the pages' functions that come without a `main` of their own.

#[path = "../code/batch.rs"]
mod batch;
#[path = "../code/transfer.rs"]
mod transfer;

use actix_web::web::{self, Data, ServiceConfig};
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use lockruntime::web::IdempotencyKey;
use lockruntime::{LockError, LockManager, distributed_lock};

use crate::ledger::{self, Failure};
use crate::on_axum;
use crate::payments::{self, layer};

pub(crate) fn for_axum(locks: &LockManager) -> axum::Router {
    let routes = layer::for_axum(locks);
    let locks = locks.clone();
    let handler = move |Path(path), key| respond(locks, path, key);
    routes.route("/{function}/{number}", axum::routing::post(handler))
}

pub(crate) fn for_actix(config: &mut ServiceConfig, locks: &LockManager) {
    layer::for_actix(config, locks);
    let pay = |id: web::Path<u64>| on_axum::pay(Path(*id));
    config.route("/boletos/{id}/pay", web::post().to(pay));
    let handler = async |locks: Data<LockManager>, path: web::Path<(String, u8)>, key| {
        let (status, body) = respond(LockManager::clone(&locks), path.into_inner(), key).await;
        (
            body,
            actix_web::http::StatusCode::from_u16(status.as_u16()).unwrap(),
        )
    };
    config.route("/{function}/{number}", web::post().to(handler));
}

async fn respond(
    locks: LockManager,
    (function, number): (String, u8),
    key: IdempotencyKey,
) -> (StatusCode, String) {
    let outcome = match &*function {
        "once" => pay_once(number.into()).await,
        "bank" => bank::handle(number.into()).await,
        "payouts" => run_job(locks, number.into()).await,
        "transfers" => run_transfer(number.into(), &key).await,
        "within" => payments::run_transfer(number.into(), &key).await,
        "checkout" => payments::run_checkout(number.into(), &key).await,
        _ => Err(Failure::from("there is no such function")),
    };
    match outcome {
        Ok(body) => (StatusCode::OK, body),
        Err(error) => {
            let body = error.to_string();
            match error.downcast::<LockError>() {
                Ok(error) => (error.into_response().status(), body),
                Err(_) => (StatusCode::INTERNAL_SERVER_ERROR, body),
            }
        }
    }
}

/// A handler that asks its bank before each charge. The file `charges.txt` plays that bank.
mod bank {
    use std::io::Write;

    use axum::extract::Path;
    use lockruntime::{LockError, distributed_lock};

    #[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run")]
    async fn pay(Path(id): Path<u64>) -> Result<String, LockError> {
        // Always ask first: an earlier attempt may have crashed, or timed out after the bank had charged.
        if !is_charged(id) {
            charge(id).await;
        }
        Ok(format!("boleto {id} is paid\n"))
    }

    async fn charge(id: u64) {
        let bank = std::fs::File::options()
            .create(true)
            .append(true)
            .open("charges.txt");
        bank.unwrap()
            .write_all(format!("{id}\n").as_bytes())
            .unwrap();
        crate::ledger::pay(id).await;
    }

    fn is_charged(id: u64) -> bool {
        match std::fs::read_to_string("charges.txt") {
            Ok(charges) => charges.lines().any(|line| line == id.to_string()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => false,
            Err(error) => panic!("{error}"), // no answer from the bank must never mean "not charged"
        }
    }

    pub(super) async fn handle(id: u64) -> Result<String, super::Failure> {
        Ok(pay(Path(id)).await?)
    }

    /// A bank that honours idempotency keys.
    pub(super) async fn transfer(_id: u64, key: &str) -> Result<(), super::Failure> {
        let key = key.trim_start_matches("payout:").parse()?;
        if !is_charged(key) {
            charge(key).await;
        }
        Ok(())
    }
}

/// The batch under a service's own scheduler, where only a shutdown stops it.
struct JobRun(LockManager);

impl JobRun {
    fn should_stop(&self) -> bool {
        self.0.is_shutting_down()
    }
}

#[distributed_lock(key = "job:payout:<day>", mode = "skip")]
async fn pay_day(run: &JobRun, day: u64) -> Result<(), Failure> {
    let due: Vec<_> = (day * 100..).take(8).collect();
    batch::pay_all(run, &due).await?;
    // The guide says that such a job must fail if it stops early.
    if run.should_stop() {
        return Err("stopped".into());
    }
    Ok(())
}

async fn run_job(locks: LockManager, day: u64) -> Result<String, Failure> {
    pay_day(&JobRun(locks), day).await?;
    Ok(format!("payout {day}"))
}

async fn run_transfer(user: i64, key: &str) -> Result<String, Failure> {
    Ok(transfer::transfer(user, key, 0, 10).await?.to_string())
}

async fn pay_once(id: u64) -> Result<String, Failure> {
    Ok(on_axum::once::pay(Path(id)).await?)
}
