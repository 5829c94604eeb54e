//! A handler that has responded is done, whatever happens to its body.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, request::Parts};
use axum::response::{IntoResponse, Response};
use axum::{Router, routing::post};
use futures_util::{future, stream};
use lockruntime::testing::TestLocks;
use lockruntime::web::IdempotencyKeys;
use lockruntime::{LockError, LockManager, OnInterrupted, distributed_lock};
use tests::lookups::Lookups;
use tower_service::Service;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn endless() -> Response {
    Body::from_stream(stream::pending::<Result<String, Infallible>>()).into_response()
}

async fn text(response: impl IntoResponse) -> String {
    let body = axum::body::to_bytes(response.into_response().into_body(), usize::MAX);
    String::from_utf8(body.await.unwrap().into()).unwrap()
}

fn keys(locks: &LockManager) -> IdempotencyKeys<impl Fn(&Parts) -> String + Clone + use<>> {
    IdempotencyKeys::per_user(locks.clone(), DAY, |_: &Parts| Some("ana".to_owned()))
        .on_interrupted(OnInterrupted::Run)
}

async fn send(mut app: Router, key: &str, kind: &str, body: String) -> Response {
    let request = Request::post("/").header("idempotency-key", key);
    let request = request.header("content-type", kind).body(Body::from(body));
    app.call(request.unwrap()).await.unwrap()
}

#[distributed_lock(key = "slip", once = "24h", on_interrupted = "run", max_hold = "2s", when = locked, ignore(charges, locked))]
async fn slip(charges: &AtomicU32, locked: bool) -> Result<Response, LockError> {
    charges.fetch_add(1, Ordering::SeqCst);
    Ok(endless())
}

#[tokio::test(start_paused = true)]
async fn a_function_that_is_stopped_while_its_body_is_read_is_done() {
    let (locks, charges) = (TestLocks::new(), AtomicU32::new(0));
    let manager = locks.manager();
    manager.scope(slip(&charges, true)).await.unwrap_err();
    let again = manager.scope(slip(&charges, true)).await;
    assert!(
        matches!(again, Err(LockError::NoResult { .. })),
        "{again:?}"
    );
    assert_eq!(charges.load(Ordering::SeqCst), 1);
    assert_eq!(manager.mark_ttl("slip").await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn the_response_of_an_inner_function_does_not_end_the_outer_one() {
    let (locks, charges) = (TestLocks::new(), AtomicU32::new(0));
    let manager = locks.manager();
    let outer = manager.lock("order").max_hold(Duration::from_secs(1));
    let function = async || slip(&charges, false).await.map(drop);
    outer
        .once(DAY)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(function)
        .await
        .unwrap_err();
    assert_eq!(manager.result_ttl("order").await.unwrap(), None);
    assert!(manager.mark_ttl("order").await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_repeated_form_is_the_same_request_after_a_shutdown_during_its_stream() {
    let locks = TestLocks::new();
    let (old, new) = (locks.manager(), locks.another_process());
    let form = async |locks: &LockManager, boundary: &str| {
        let app = Router::new().route("/", post(async || endless()));
        let kind = format!("multipart/form-data; boundary={boundary}");
        let body = format!("--{boundary}\r\n\r\nslip\r\n--{boundary}--\r\n");
        send(app.layer(keys(locks)), "k", &kind, body).await
    };
    let _first = form(old, "aaa").await;
    old.shutdown(Duration::from_secs(5)).await;
    let retry = text(form(new.manager(), "bbb").await).await;
    assert!(retry.contains("lock-no-result"), "{retry}");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_loses_its_lock_during_its_stream_is_done_without_a_result() {
    let locks = TestLocks::new();
    let app = Router::new().route("/", post(async || endless()));
    let app = app.layer(keys(locks.manager()));
    let _first = send(app.clone(), "k", "a/b", String::new()).await;
    locks.forget_all();
    // The next renewal notices the loss.
    tokio::time::sleep(Duration::from_secs(15)).await;
    let retry = send(app, "k", "a/b", String::new()).await;
    assert_eq!(retry.status(), 500);
    assert!(text(retry).await.contains("lock-no-result"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_replays_at_once_stay_within_the_output_limit_of_redis() {
    let server = tests::RedisServer::start();
    // far less than by default, so that small responses do
    let limit = "pubsub 8mb 0 0";
    (server.raw()).run::<()>(&["CONFIG", "SET", "client-output-buffer-limit", limit]);
    // The layer ignores `wait`. By default it only gives a reply one second, which a busy machine
    // can need to read one of these.
    let builder = server.manager_builder().direct(false);
    let locks = builder
        .release_timeout(tests::timing::timeout())
        .build()
        .unwrap();
    let app = Router::new().route("/", post(async || vec![0_u8; 256 * 1_024]));
    let app = app.layer(keys(&locks));
    let status = async |key: u8| {
        let response = send(app.clone(), &key.to_string(), "a/b", String::new()).await;
        let replayed = response.headers().contains_key("idempotency-replayed");
        (
            response.status().as_u16(),
            replayed,
            text(response).await.len(),
        )
    };
    for key in 0..8 {
        assert_eq!(status(key).await, (200, false, 256 * 1_024));
    }
    let replays = future::join_all((0..8).map(status)).await;
    assert_eq!(replays, [(200, true, 256 * 1_024); 8]);
    let stats: String = server.raw().run(&["INFO", "stats"]);
    assert!(
        !stats.contains("output_buffer_limit_disconnections:1"),
        "{stats}"
    );
    // Older servers lack that counter, and a replay can succeed on a new connection.
    let (_, folder): (String, String) = server.raw().run(&["CONFIG", "GET", "dir"]);
    let log = std::fs::read_to_string(format!("{folder}/log")).unwrap();
    assert!(!log.contains("output buffer limits"), "{log}");
}

#[distributed_lock(key = "text", once = "1h", on_interrupted = "run")]
async fn borrowed_text() -> Result<impl IntoResponse, LockError> {
    Ok("paid")
}

#[distributed_lock(key = "bytes", once = "1h", on_interrupted = "run")]
async fn borrowed_bytes() -> Result<impl IntoResponse, LockError> {
    Ok(&b"paid"[..])
}

#[distributed_lock(key = "actix", once = "1h", on_interrupted = "run")]
async fn borrowed_responder() -> Result<impl actix_web::Responder, LockError> {
    Ok(Some("paid"))
}

#[tokio::test]
async fn a_borrowed_body_is_stored_as_a_response() {
    let locks = LockManager::memory();
    for _ in 0..2 {
        assert_eq!(text(locks.scope(borrowed_text()).await).await, "paid");
        assert_eq!(text(locks.scope(borrowed_bytes()).await).await, "paid");
        assert!(locks.scope(borrowed_responder()).await.is_ok());
    }
}
