//! A handler under `RunToEnd` calls a function with `once`, and then waits in vain for a lock. Its
//! "half-way" response follows `store_if`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use axum::body::{Body, to_bytes};
use axum::http::{Request, request::Parts};
use axum::routing::{MethodRouter, post};
use axum::{Router, extract::State};
use lockruntime::testing::TestLocks;
use lockruntime::web::{IdempotencyKeys, RunToEnd};
use lockruntime::{LockError, OnInterrupted, distributed_lock, start_effect};
use tower_service::Service;

use crate::idempotency_site::DAY;

type Rule = fn(u16, bool) -> bool;

const DEFAULT_RULE: Rule = |_, by_default| by_default;
const STORES_5XX: Rule = |status, by_default| by_default || status >= 500;

#[derive(Default)]
struct Shop {
    charges: AtomicU32,
    bookings: AtomicU32,
}

#[distributed_lock(
    key = "shop:charge",
    once = "24h",
    on_interrupted = "refuse",
    ignore(shop),
    allow(expiring_mark)
)]
async fn charge_once(shop: &Shop) -> Result<(), LockError> {
    start_effect();
    shop.charges.fetch_add(1, SeqCst);
    Ok(())
}

#[distributed_lock(key = "shop:reservation", once = "24h", on_interrupted = "run")]
async fn reserve() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "shop:books", wait = "5s")]
async fn book(shop: &Shop) -> Result<(), LockError> {
    shop.bookings.fetch_add(1, SeqCst);
    Ok(())
}

/// Sends a request while the books are locked, and retries it when they are free. Returns the
/// retry's status, and the numbers of charges and bookings.
async fn retry(handler: MethodRouter<Arc<Shop>>, rule: Rule) -> (u16, u32, u32) {
    let process = TestLocks::new();
    let locks = process.manager();
    let shop = Arc::new(Shop::default());
    let keys = IdempotencyKeys::per_user(locks.clone(), DAY, |_: &Parts| Some("ana".into()))
        .on_interrupted(OnInterrupted::Run);
    let mut app: Router = Router::new()
        .route("/", handler)
        .with_state(Arc::clone(&shop))
        .layer(keys.store_if(rule))
        .layer(RunToEnd::new(locks.clone()));
    let mut send = async || {
        let request = Request::post("/").header("Idempotency-Key", "8e03");
        app.call(request.body(Body::empty()).unwrap())
            .await
            .unwrap()
    };

    let books = locks.lock("shop:books").acquire().await.unwrap();
    let problem = to_bytes(send().await.into_body(), usize::MAX)
        .await
        .unwrap();
    assert!(String::from_utf8_lossy(&problem).contains("lock-half-way"));
    books.release().await.unwrap();

    let status = send().await.status().as_u16();
    (
        status,
        shop.charges.load(SeqCst),
        shop.bookings.load(SeqCst),
    )
}

#[tokio::test(start_paused = true)]
async fn a_charge_that_protects_itself_is_only_booked_with_the_default_rule() {
    async fn handle(State(shop): State<Arc<Shop>>) -> Result<(), LockError> {
        charge_once(&shop).await?;
        book(&shop).await
    }
    assert_eq!(retry(post(handle), DEFAULT_RULE).await, (200, 1, 1));
    assert_eq!(retry(post(handle), STORES_5XX).await, (503, 1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_bare_charge_after_a_step_with_once_repeats_unless_the_rule_stores_5xx() {
    async fn handle(State(shop): State<Arc<Shop>>) -> Result<(), LockError> {
        reserve().await?;
        shop.charges.fetch_add(1, SeqCst);
        book(&shop).await
    }
    assert_eq!(retry(post(handle), STORES_5XX).await, (503, 1, 0));
    assert_eq!(retry(post(handle), DEFAULT_RULE).await, (200, 2, 1));
}
