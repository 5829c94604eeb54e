//! actix-web handlers under a lock.
//!
//! ```text
//! cargo run -p examples --features actix --example actix_handler             serves until Ctrl-C
//! cargo run -p examples --features actix --example actix_handler -- --demo   sends itself some requests, then ends
//! ```
//!
//! It uses this package's bank and demo, so copy `actix_service.rs` to start your own project.
//!
//! With `LOCK_URL='redis://…?app=examples&env=dev'`, all copies of this program share their locks.
//!
//! These locks only keep requests from overlapping, so a retry calls the bank again. That is safe
//! because each call sends an idempotency key. For a bank without those, see the example `boletos`.

#![expect(clippy::print_stdout, reason = "it is what the example shows")]

use std::error::Error;
use std::fmt;

use actix_web::web::{Data, Json, Path, ServiceConfig};
use actix_web::{App, HttpResponse, HttpServer, ResponseError, post};
use examples::{Bank, Start};
use lockruntime::web::RunToEnd;
use lockruntime::{LockError, distributed_lock};
use serde::{Deserialize, Serialize};

#[derive(Serialize)]
struct Receipt {
    receipt: u64,
}

#[derive(Deserialize)]
struct Refund {
    /// Tells a second refund of the same amount from a retry.
    #[serde(default)]
    number: u64,
    account: String,
    cents: u64,
}

/// Queue: payments of the same boleto run one after the other, in the order of their arrival. The key contains a path parameter.
#[post("/boletos/{id}/pay")]
#[distributed_lock(key = "boleto:<id>", lease = "30s", mode = "queue")]
async fn pay(bank: Data<Bank>, id: Path<u64>) -> Result<Json<Receipt>, ApiError> {
    let idempotency_key = format!("boleto {id}");
    let receipt = bank.charge(idempotency_key).await?;
    Ok(Json(Receipt { receipt }))
}

/// Queue with a limit: after a second, the response is 503. The key contains a field of the JSON body. The handler returns a `LockError`
/// directly, because it is a `ResponseError`.
///
/// `wait` is short for this example. In a service, keep it just below your client's timeout.
#[post("/refunds")]
#[distributed_lock(key = "account:<refund.account>", lease = "30s", wait = "1s")]
async fn refund(bank: Data<Bank>, Json(refund): Json<Refund>) -> actix_web::Result<Json<Receipt>> {
    let charge = bank
        .charge(format!(
            "refund {} of {} to {}",
            refund.number, refund.cents, refund.account
        ))
        .await;
    let receipt = charge.map_err(ApiError::Declined)?;
    Ok(Json(Receipt { receipt }))
}

/// Reject: a second request for the same day gets status 409 at once. A handler can also return a plain response.
#[post("/days/{day}/close")]
#[distributed_lock(key = "day:<path.0>", lease = "30s", mode = "reject")]
async fn close_day(bank: Data<Bank>, path: Path<(String,)>) -> HttpResponse {
    let (day,) = path.into_inner();
    match bank.charge(format!("close {day}")).await {
        Ok(receipt) => HttpResponse::Ok().json(Receipt { receipt }),
        Err(declined) => HttpResponse::PaymentRequired().body(declined),
    }
}

/// Your own error type needs `From<LockError>`.
#[derive(Debug)]
enum ApiError {
    Lock(LockError),
    Declined(String),
}

impl From<LockError> for ApiError {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

impl From<String> for ApiError {
    fn from(reason: String) -> Self {
        Self::Declined(reason)
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lock(error) => error.fmt(f),
            Self::Declined(reason) => f.write_str(reason),
        }
    }
}

impl ResponseError for ApiError {
    fn error_response(&self) -> HttpResponse {
        match self {
            Self::Lock(error) => error.error_response(),
            Self::Declined(reason) => HttpResponse::PaymentRequired().body(reason.clone()),
        }
    }
}

pub(crate) fn app(bank: Bank) -> impl FnOnce(&mut ServiceConfig) {
    move |config| {
        config
            .app_data(Data::new(bank))
            .service(pay)
            .service(refund)
            .service(close_day);
    }
}

#[actix_web::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let start = Start::from_args()?;
    let locks = examples::locks()?;
    // When a client disconnects, a waiting handler leaves the queue, and a started one finishes.
    let layer = RunToEnd::new(locks.clone());

    let bank = Bank::idempotent(examples::charge_time());
    let server = HttpServer::new(move || App::new().configure(app(bank.clone())).wrap(layer.clone()))
        // By default, actix-web keeps a handler running after the client closed the connection, because the client may still read. It would
        // wait in the queue for a client that has gone.
        .h1_allow_half_closed(false)
        .bind(start.address)?;
    let address = *server
        .addrs()
        .first()
        .ok_or("the server is bound to no address")?;
    println!("listening on http://{address}");
    let mut outcome = Ok(());
    let signal = async { outcome = start.until_stopped(address).await };
    let server = |stop| server.shutdown_signal(stop).run();
    locks.serve(signal, examples::budget(), server).await?;
    outcome
}
