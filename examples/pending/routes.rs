//! The routes for customers and for the bank's webhook.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, routing::post};
use lockruntime::LockManager;
use lockruntime::web::{IdempotencyKey, RunToEnd};
use serde_json::{Value, json};
use sqlx::PgPool;

use super::bank::{Bank, Order};
use super::payments::{self, PayError, advance, create, load, send_if_new};

pub fn routes(locks: LockManager, db: PgPool, bank: Bank) -> Router {
    Router::new()
        .route("/accounts/{account}/payments", post(pay))
        .route("/webhook", post(handle_event))
        .with_state((db, bank))
        // Without this layer, a disconnect could leave a row `sent` that the bank never got.
        .layer(RunToEnd::new(locks))
}

/// In a real service, `account` comes from your authentication.
async fn pay(
    State((db, bank)): State<(PgPool, Bank)>,
    Path(account): Path<i64>,
    key: IdempotencyKey,
    Json(order): Json<Order>,
) -> Result<(StatusCode, Json<Value>), PayError> {
    let id = create(&db, account, &key, &order).await?;
    // A request never looks a payment up, or a client that polls would use up the bank's quota.
    let is_new = load(&db, &id).await?.state == payments::State::New;
    if is_new && let Err(error) = send_if_new(&db, &bank, &id).await {
        // The job will carry on, and an error would invite the customer to pay again.
        tracing::warn!(id, ?error, "the payment didn't advance");
    }
    let state = load(&db, &id).await?.state;
    let body = json!({ "id": id, "state": state.name() });
    Ok((StatusCode::ACCEPTED, Json(body)))
}

/// Events arrive late, twice and out of order, so only their reference is read.
#[derive(serde::Deserialize)]
struct Event {
    id: String,
}

/// In a real service, verify the signature first, or anybody can use up your quota at the bank.
async fn handle_event(
    State((db, bank)): State<(PgPool, Bank)>,
    Json(event): Json<Event>,
) -> Result<(), PayError> {
    advance(&db, &bank, &event.id).await
}

impl IntoResponse for PayError {
    fn into_response(self) -> Response {
        let status = match self {
            Self::InvalidOrder | Self::OtherRequest => StatusCode::UNPROCESSABLE_ENTITY,
            Self::LowBalance => StatusCode::PAYMENT_REQUIRED,
            Self::Blocked | Self::DecisionRefused => StatusCode::CONFLICT,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Bank(_) | Self::Database(_) => {
                tracing::warn!(error = ?self, "the request failed");
                StatusCode::SERVICE_UNAVAILABLE
            }
            // The payment is still being sent, and this status makes the bank repeat its webhook.
            Self::Lock(ref error) if error.is_busy() => StatusCode::SERVICE_UNAVAILABLE,
            Self::Lock(error) => return error.into_response(),
        };
        (status, self.to_string()).into_response()
    }
}
