//! The services of the guide to `Idempotency-Key`: the layer alone, and together with `within`.

use actix_web::{HttpRequest, web};
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::response::Result;
use sqlx::PgPool;

use super::{failed, pay};

// Begin idempotency.md
use std::time::Duration;

use axum::{Router, http::request::Parts};
use lockruntime::{LockManager, OnInterrupted, web::IdempotencyKeys};

/// Your authentication middleware puts this into the request's extensions.
#[derive(Clone)]
struct User(i64);

fn with_replays(routes: Router, locks: LockManager, on_interrupted: OnInterrupted) -> Router {
    let user = |request: &Parts| request.extensions.get().map(|User(id)| id.to_string());
    let keys = IdempotencyKeys::per_user(locks, Duration::from_hours(24), user);
    routes.layer(keys.on_interrupted(on_interrupted))
}

use axum::{extract::Request, middleware::Next, response::Response};

async fn authenticate(user: User, mut request: Request, next: Next) -> Response {
    request.extensions_mut().insert(user);
    next.run(request).await
}

use axum::{Extension, Json, extract::State, middleware::from_fn, routing::post};
use lockruntime::web::{IdempotencyKey, RunToEnd};

async fn handle(
    State(db): State<PgPool>,
    Extension(User(user)): Extension<User>,
    key: IdempotencyKey,
    Json(cents): Json<u32>,
) -> Result<String> {
    let mut tx = db.begin().await.map_err(failed)?;
    let id = pay(&mut tx, user, &key, cents.into()).await?;
    tx.commit().await.map_err(failed)?;
    Ok(format!("payment {id}\n"))
}

fn app(db: PgPool, locks: LockManager) -> Router {
    let routes = Router::new()
        .route("/payments", post(handle))
        .with_state(db);
    with_replays(routes, locks.clone(), OnInterrupted::Run)
        .layer(from_fn(authenticate))
        .layer(RunToEnd::new(locks))
}
// End idempotency.md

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
    let alone = with_replays(alone, locks.clone(), OnInterrupted::Run).layer(from_fn(authenticate));
    app(db, locks.clone()).merge(alone)
}

pub(crate) fn for_actix(config: &mut web::ServiceConfig, locks: &LockManager) {
    let user = |request: &HttpRequest| {
        let User(id) = User::from_token(request.headers().get("authorization")?)?;
        Some(id.to_string())
    };
    let keys = IdempotencyKeys::per_user(locks.clone(), Duration::from_hours(24), user);
    config.service(
        web::resource("/charges")
            .to(charge)
            .wrap(keys.on_interrupted(OnInterrupted::Run)),
    );
}
