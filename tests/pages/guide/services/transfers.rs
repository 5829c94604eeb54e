//! The service of the suite `deploys`: a debit under one lock, then a credit under another.

use std::convert::Infallible;
use std::fs;
use std::sync::LazyLock;
use std::time::Duration;

use actix_web::web::{self, ServiceConfig};
use axum::http::request::Parts;
use axum::routing::post;
use futures_util::{Stream, StreamExt, stream};
use lockruntime::web::IdempotencyKeys;
use lockruntime::{LockError, LockManager, OnInterrupted, distributed_lock};
use sqlx::{PgConnection, PgPool};

use crate::steps::{perform, record, seconds, wait_while_set};

const DAY: Duration = Duration::from_hours(24);

static LOCKS: LazyLock<LockManager> =
    LazyLock::new(|| LockManager::without_storage("billing", "test").unwrap());
static POOL: LazyLock<PgPool> =
    LazyLock::new(|| tests_postgres::pool(&std::env::var("DATABASE_URL").unwrap(), 1));

pub(crate) fn for_axum(locks: &LockManager) -> axum::Router {
    let user = |_: &Parts| Some("user".to_owned());
    let keys = IdempotencyKeys::per_user(locks.clone(), DAY, user)
        .on_interrupted(OnInterrupted::Run)
        .wait(seconds(5));
    let locks = locks.clone();
    let endless = async || axum::body::Body::from_stream(stream_forever());
    let note_arrival = async |request: axum::extract::Request| {
        record("arrive");
        request
    };
    axum::Router::new()
        .route("/", post(move |body| handle(locks, body)).layer(keys))
        .route("/endless", post(endless))
        .layer(axum::middleware::map_request(note_arrival))
}

pub(crate) fn for_actix(config: &mut ServiceConfig, locks: &LockManager) {
    let user = |_: &actix_web::HttpRequest| Some("user".to_owned());
    let keys = IdempotencyKeys::per_user(locks.clone(), DAY, user)
        .on_interrupted(OnInterrupted::Run)
        .wait(seconds(5));
    let locks = locks.clone();
    let endless = async || actix_web::HttpResponse::Ok().streaming(stream_forever());
    let transfers = web::resource("/").to(move |body| handle(locks.clone(), body));
    let routes = web::scope("")
        .service(transfers.wrap(keys))
        .route("/endless", web::post().to(endless));
    config.route("/boletos/0/pay", web::post().to(async || "ready"));
    config.service(routes.wrap_fn(|request, inner| {
        record("arrive");
        actix_web::dev::Service::call(inner, request)
    }));
}

fn stream_forever() -> impl Stream<Item = Result<web::Bytes, Infallible>> {
    stream::iter([Ok("event".into())]).chain(stream::pending())
}

async fn handle(locks: LockManager, body: String) -> Result<&'static str, LockError> {
    if !locks.is_shutting_down() {
        record(&format!("enter {body}"));
    }
    let words: Vec<&str> = body.split(' ').collect();
    match words[..] {
        [
            kind @ ("transfer" | "transfer-with-wait"),
            from,
            to,
            millis,
            ..,
        ] => {
            let length = seconds(millis.parse().unwrap()) / 1_000;
            let wait = seconds(if kind == "transfer" { 3_600 } else { 5 });
            change_balance(from, -10, length, wait).await?;
            change_balance(to, 10, length, wait).await?;
        }
        ["occupy"] => {
            let connection = POOL.acquire().await.unwrap();
            record("occupy");
            wait_while_set("occupy").await;
            drop(connection);
            wait_while_set("linger").await;
        }
        ["book"] => {
            let mut tx = POOL.begin().await.unwrap();
            book(&mut tx).await?;
            record("booked");
            wait_while_set("pause").await;
            tx.commit().await.unwrap();
            locks.lock("receipt").run(async || {}).await?;
        }
        _ => panic!("unknown request: {body}"),
    }
    Ok("done")
}

#[distributed_lock(key = "account:<account>", wait = wait)]
async fn change_balance(
    account: &str,
    cents: i64,
    length: Duration,
    wait: Duration,
) -> Result<(), LockError> {
    let file = format!("balance-{account}");
    let before: i64 = fs::read_to_string(&file).map_or(0, |text| text.parse().unwrap());
    let step = if cents < 0 { "debit" } else { "credit" };
    perform(step, account, length).await.unwrap();
    fs::write(file, (before + cents).to_string()).unwrap();
    Ok(())
}

#[distributed_lock(key = "ledger", within = tx, manager = LOCKS)]
async fn book(tx: &mut PgConnection) -> Result<(), LockError> {
    let insert = sqlx::query("INSERT INTO bookings DEFAULT VALUES");
    insert.execute(tx).await.unwrap();
    Ok(())
}
