//! The services of the guide to `Idempotency-Key`: the layer alone, and together with `within`.

use actix_web::{HttpRequest, web};
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::response::Result;
use sqlx::PgPool;

use self::payments::{failed, pay};

snippet!("layer");

#[expect(dead_code, reason = "this guide has its own handler")]
mod payments {
    snippet!("shared_payments");
}

impl User {
    /// Stands for the reader's authentication.
    fn from_token(header: impl AsRef<[u8]>) -> Option<Self> {
        let token = str::from_utf8(header.as_ref()).ok()?;
        token.strip_prefix("Bearer ")?.parse().ok().map(Self)
    }
}

impl<S: Sync> FromRequestParts<S> for User {
    type Rejection = StatusCode;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, StatusCode> {
        let token = request.headers.get("authorization");
        token
            .and_then(Self::from_token)
            .ok_or(StatusCode::UNAUTHORIZED)
    }
}

async fn charge() -> String {
    let receipt: u32 = rand::random();
    crate::ledger::pay(receipt.into()).await;
    format!("receipt {receipt}")
}

pub(crate) fn for_axum(locks: &LockManager) -> Router {
    let db = PgPool::connect_lazy(&std::env::var("DATABASE_URL").unwrap()).unwrap();
    let alone = Router::new().route("/charges", post(charge));
    let alone = with_replays(alone, locks.clone()).layer(from_fn(authenticate));
    app(db, locks.clone()).merge(alone)
}

pub(crate) fn for_actix(config: &mut web::ServiceConfig, locks: &LockManager) {
    let user = |request: &HttpRequest| {
        let User(id) = User::from_token(request.headers().get("authorization")?)?;
        Some(id.to_string())
    };
    let keys = IdempotencyKeys::per_user(locks.clone(), Duration::from_secs(24 * 60 * 60), user);
    config.service(web::resource("/charges").to(charge).wrap(keys));
}
