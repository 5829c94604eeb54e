//! Without a `Result`, a status of 400 or more is the `Err` of a function with `once`.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use lockruntime::{LockManager, distributed_lock, start_effect};
use tests::lookups::Lookups;
use tokio::sync::Notify;

#[tokio::test]
async fn a_refusal_after_an_effect_leaves_a_mark() {
    #[distributed_lock(
        key = "refusal",
        once = "1h",
        on_interrupted = "refuse",
        allow(expiring_mark)
    )]
    async fn pay() -> StatusCode {
        start_effect();
        StatusCode::PAYMENT_REQUIRED
    }
    let locks = LockManager::memory();
    assert_eq!(locks.scope(pay()).await, 402);
    assert_eq!(locks.scope(pay()).await, 409);
}

#[tokio::test]
async fn a_refusal_that_is_dropped_while_its_body_is_read_is_no_success() {
    static RESPONDED: Notify = Notify::const_new();

    #[distributed_lock(key = "refusal", once = "1h", on_interrupted = "run")]
    async fn pay() -> Response {
        RESPONDED.notify_one();
        let endless = stream::pending::<Result<String, Infallible>>();
        (StatusCode::FORBIDDEN, Body::from_stream(endless)).into_response()
    }
    let locks = LockManager::memory();
    tokio::select! {
        _ = locks.scope(pay()) => panic!("the body has no end"),
        () = RESPONDED.notified() => {}
    }
    locks.lock("refusal").run(async || {}).await.unwrap();
    assert!(locks.result_ttl("refusal").await.unwrap().is_none());
}
