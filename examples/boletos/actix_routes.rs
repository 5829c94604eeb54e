//! The service's route and responses in actix-web.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Json, Path, ServiceConfig, post};
use actix_web::{HttpResponse, ResponseError};

use crate::bank::{Bank, Receipt};
use crate::payments::{PayError, pay};

#[derive(serde::Deserialize)]
struct Payment {
    cents: u64,
}

pub fn routes(config: &mut ServiceConfig) {
    config.route("/boletos/{id}/pay", post().to(handle));
}

async fn handle(
    bank: Data<Bank>,
    id: Path<u64>,
    payment: Json<Payment>,
) -> Result<Json<Receipt>, PayError> {
    Ok(Json(pay(&bank, *id, payment.cents).await?))
}

impl ResponseError for PayError {
    fn error_response(&self) -> HttpResponse {
        let status = match self {
            Self::Declined => StatusCode::PAYMENT_REQUIRED,
            Self::Unreachable => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unknown(_) => StatusCode::GATEWAY_TIMEOUT,
            Self::Lock(error) => return error.error_response(),
        };
        HttpResponse::build(status).body(self.to_string())
    }
}
