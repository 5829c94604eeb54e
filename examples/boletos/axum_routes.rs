//! The service's route and responses in axum.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, routing::post};

use crate::bank::{Bank, Receipt};
use crate::payments::{PayError, pay};

#[derive(serde::Deserialize)]
struct Payment {
    cents: u64,
}

pub fn routes(bank: Bank) -> Router {
    let router = Router::new().route("/boletos/{id}/pay", post(handle));
    router.with_state(bank)
}

async fn handle(
    State(bank): State<Bank>,
    Path(id): Path<u64>,
    Json(payment): Json<Payment>,
) -> Result<Json<Receipt>, PayError> {
    Ok(Json(pay(&bank, id, payment.cents).await?))
}

impl IntoResponse for PayError {
    fn into_response(self) -> Response {
        let status = match self {
            Self::Declined => StatusCode::PAYMENT_REQUIRED,
            Self::Unreachable => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unknown(_) => StatusCode::GATEWAY_TIMEOUT,
            Self::Lock(error) => return error.into_response(),
        };
        (status, self.to_string()).into_response()
    }
}
