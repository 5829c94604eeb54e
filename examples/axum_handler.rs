//! axum handlers under a lock.
//!
//! ```text
//! cargo run -p examples --features axum --example axum_handler             serves until Ctrl-C
//! cargo run -p examples --features axum --example axum_handler -- --demo   sends itself some requests, then ends
//! ```
//!
//! It uses this package's bank and demo, so copy `axum_service.rs` to start your own project.
//!
//! With `LOCK_URL='redis://…?app=examples&env=dev'`, all copies of this program share their locks.
//!
//! These locks only keep requests from overlapping, so a retry calls the bank again. That is safe
//! because each call sends an idempotency key. For a bank without those, see the example `boletos`.

#![expect(clippy::print_stdout, reason = "it is what the example shows")]

use std::error::Error;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use examples::{Bank, Start};
use lockruntime::web::RunToEnd;
use lockruntime::{LockError, distributed_lock};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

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
#[distributed_lock(key = "boleto:<id>", lease = "30s", mode = "queue")]
async fn pay(State(bank): State<Bank>, Path(id): Path<u64>) -> Result<Json<Receipt>, ApiError> {
    let idempotency_key = format!("boleto {id}");
    let receipt = bank.charge(idempotency_key).await?;
    Ok(Json(Receipt { receipt }))
}

/// Queue with a limit: after a second, the response is 503. The key contains a field of the JSON body. The handler returns a `LockError`
/// directly, because it is a response.
///
/// `wait` is short for this example. In a service, keep it just below your client's timeout.
#[distributed_lock(key = "account:<refund.account>", lease = "30s", wait = "1s")]
async fn refund(
    State(bank): State<Bank>,
    Json(refund): Json<Refund>,
) -> Result<Response, LockError> {
    Ok(
        match bank
            .charge(format!(
                "refund {} of {} to {}",
                refund.number, refund.cents, refund.account
            ))
            .await
        {
            Ok(receipt) => Json(Receipt { receipt }).into_response(),
            Err(declined) => (StatusCode::PAYMENT_REQUIRED, declined).into_response(),
        },
    )
}

/// Reject: a second request for the same day gets status 409 at once. A handler can also return a plain response.
#[distributed_lock(key = "day:<day>", lease = "30s", mode = "reject")]
async fn close_day(State(bank): State<Bank>, Path(day): Path<String>) -> Response {
    match bank.charge(format!("close {day}")).await {
        Ok(receipt) => Json(Receipt { receipt }).into_response(),
        Err(declined) => (StatusCode::PAYMENT_REQUIRED, declined).into_response(),
    }
}

/// Your own error type needs `From<LockError>`.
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

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        match self {
            Self::Lock(error) => error.into_response(),
            Self::Declined(reason) => (StatusCode::PAYMENT_REQUIRED, reason).into_response(),
        }
    }
}

pub(crate) fn app(bank: Bank) -> Router {
    Router::new()
        .route("/boletos/{id}/pay", post(pay))
        .route("/refunds", post(refund))
        .route("/days/{day}/close", post(close_day))
        .with_state(bank)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let start = Start::from_args()?;
    let locks = examples::locks()?;
    // When a client disconnects, a waiting handler leaves the queue, and a started one finishes.
    let layer = RunToEnd::new(locks.clone());

    let listener = TcpListener::bind(start.address).await?;
    let address = listener.local_addr()?;
    println!("listening on http://{address}");
    let app = app(Bank::idempotent(examples::charge_time())).layer(layer);
    let mut outcome = Ok(());
    let signal = async { outcome = start.until_stopped(address).await };
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    locks.serve(signal, examples::budget(), server).await?;
    outcome
}
