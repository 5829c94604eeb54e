//! The header `Idempotency-Key` with the layer, in axum. It serves until Ctrl-C.
//!
//! ```text
//! cargo run -p examples --features axum --example idempotency_layer
//! curl -i localhost:3000/payments -H 'Authorization: Bearer anna' -H 'Idempotency-Key: 8e03' --json '{"cents": 990}'
//! ```
//!
//! The second such request gets the first one's receipt. With `LOCK_URL='redis://…?app=examples&env=dev'`, that holds across all copies of this program.
//! `Refuse` needs a Redis that keeps its data, so start it with
//! `--appendonly yes --appendfsync always`, and declare it once with `lockctl init`.

#![expect(clippy::print_stdout, reason = "it is what the example shows")]

use std::error::Error;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::header::AUTHORIZATION;
use axum::http::{StatusCode, request::Parts};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::{Extension, Json, Router, routing::post};
use examples::{Bank, Start};
use lockruntime::OnInterrupted;
use lockruntime::web::{IdempotencyKeys, RunToEnd, shutdown_signal};
use serde::Deserialize;

#[derive(Clone)]
struct User(String);

#[derive(Deserialize)]
struct Payment {
    cents: u32,
}

/// After the effect has started, a response that the layer doesn't store, such as a 504, leaves a
/// mark. So a retry is refused while the charge's outcome is unknown.
async fn pay(
    State(bank): State<Bank>,
    Extension(User(name)): Extension<User>,
    Json(Payment { cents }): Json<Payment>,
) -> Result<String, (StatusCode, String)> {
    let effect = lockruntime::start_effect();
    match bank.charge(format!("{cents} of {name}")).await {
        Ok(receipt) => Ok(format!("receipt {receipt}\n")),
        // This bank's only error is a clear refusal. After a timeout, keep the effect.
        Err(declined) => {
            effect.did_not_happen();
            Err((StatusCode::PAYMENT_REQUIRED, declined))
        }
    }
}

/// Stands for your authentication, and takes any token for the user's name.
async fn authenticate(mut request: Request, next: Next) -> Result<Response, StatusCode> {
    let header = request.headers().get(AUTHORIZATION);
    let name = header.and_then(|header| header.to_str().ok()?.strip_prefix("Bearer "));
    let user = User(name.ok_or(StatusCode::UNAUTHORIZED)?.to_owned());
    request.extensions_mut().insert(user);
    Ok(next.run(request).await)
}

fn user(request: &Parts) -> Option<String> {
    request.extensions.get().map(|User(name)| name.clone())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let (start, locks) = (Start::from_args()?, examples::locks()?);
    let day = Duration::from_hours(24);
    let keys = IdempotencyKeys::per_user(locks.clone(), day, user)
        .required()
        // this bank can't be asked about a charge, so a person decides after an unknown outcome
        .on_interrupted(OnInterrupted::Refuse);
    // from the inside out
    let app = Router::new()
        .route("/payments", post(pay))
        .with_state(Bank::slow(examples::charge_time()))
        .layer(keys)
        .layer(from_fn(authenticate))
        // Compression and catching panics belong here. Only timeouts come after `RunToEnd`, because a handler whose client has left loses
        // the task-local values of the layers there.
        .layer(RunToEnd::new(locks.clone()));

    let listener = tokio::net::TcpListener::bind(start.address).await?;
    println!("listening on http://{}", listener.local_addr()?);
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    Ok(locks
        .serve(shutdown_signal(), examples::budget(), server)
        .await?)
}
