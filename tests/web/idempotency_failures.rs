//! With `Refuse`, `IdempotencyKeys` treats a handler's failure as an unknown outcome.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::future::{pending, ready};
use std::time::Duration;

use actix_web::dev::{ServiceRequest, ServiceResponse, Transform, fn_service};
use actix_web::test::TestRequest;
use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use lockruntime::testing::TestLocks;
use lockruntime::web::LockProblem;
use lockruntime::{LockError, LockManager, OnInterrupted, distributed_lock, start_effect};
use tower_service::Service;

use crate::idempotency_site::{FRAMEWORKS, Reply, Seen, Settings, Site};

fn refusing() -> Settings {
    Settings {
        on_interrupted: Some(OnInterrupted::Refuse),
        ..Settings::default()
    }
}

/// Sends a request twice, to a handler that answers with the status of `handle`. Returns whether
/// the retry was refused.
async fn leaves_a_mark<F: Future<Output = u16> + Send + 'static>(
    settings: Settings,
    handle: impl Fn() -> F + Copy + Send + Sync + 'static,
) -> bool {
    let mut refused = Vec::new();
    for framework in FRAMEWORKS {
        let locks = LockManager::memory();
        let own = locks.clone();
        let handler = move |_: Seen| own.scope(async move { Reply::whole(handle().await, "") });
        let site = Site::start(framework, locks, settings, handler).await;
        site.post("/", "k", &[], "").await;
        let is_refused = site
            .post("/", "k", &[], "")
            .await
            .text()
            .contains("lock-interrupted");
        assert!(!is_refused || site.runs() == 1);
        refused.push(is_refused);
    }
    assert_eq!(refused.first(), refused.last());
    refused.contains(&true)
}

fn status_of(error: &LockError) -> u16 {
    LockProblem::from(error).status()
}

#[tokio::test]
async fn a_5xx_or_a_408_leaves_a_mark_only_with_refuse() {
    for status in [408, 500, 502, 503, 504] {
        assert!(leaves_a_mark(refusing(), move || ready(status)).await);
        assert!(!leaves_a_mark(Settings::default(), move || ready(status)).await);
    }
    for status in [200, 401, 402, 409, 429] {
        assert!(!leaves_a_mark(refusing(), move || ready(status)).await);
    }
}

#[tokio::test]
async fn a_stored_5xx_leaves_no_mark() {
    let settings = Settings {
        store_if: Some(|_, _| true),
        ..refusing()
    };
    assert!(!leaves_a_mark(settings, || ready(502)).await);
}

#[distributed_lock(key = "failures:charge", once = "1h", on_interrupted = "refuse", fingerprint = is_paid)]
async fn charge(is_paid: bool) -> Result<(), StatusCode> {
    let effect = start_effect();
    if is_paid {
        return Ok(());
    }
    effect.did_not_happen();
    Err(StatusCode::BAD_GATEWAY)
}

#[tokio::test]
async fn a_5xx_leaves_no_mark_if_all_effects_were_taken_back() {
    let own = async || {
        start_effect().did_not_happen();
        502
    };
    assert!(!leaves_a_mark(refusing(), own).await);
    let of_inner_function = async || charge(false).await.unwrap_err().as_u16();
    assert!(!leaves_a_mark(refusing(), of_inner_function).await);
    let one_of_two = async || {
        start_effect().did_not_happen();
        charge(true).await.unwrap();
        502
    };
    assert!(leaves_a_mark(refusing(), one_of_two).await);
}

#[distributed_lock(key = "failures:wrong", lease = Duration::ZERO)]
async fn misconfigured() -> Result<(), LockError> {
    Ok(())
}

async fn meet_an_outage() -> Result<(), LockError> {
    let server = tests::server::Port::claim();
    let url = tests::server::lock_url("", &format!("127.0.0.1:{}", server.number()));
    let locks = LockManager::from_url(&url).unwrap();
    locks.lock("failures:down").try_acquire().await.map(drop)
}

#[tokio::test]
async fn our_errors_only_leave_a_mark_inside_a_function_that_has_started() {
    #[distributed_lock(key = "failures:outer")]
    async fn inside(call: impl Future<Output = Result<(), LockError>>) -> Result<(), LockError> {
        call.await
    }
    let status = |outcome: Result<(), LockError>| status_of(&outcome.unwrap_err());
    assert!(
        !leaves_a_mark(
            refusing(),
            move || async move { status(misconfigured().await) }
        )
        .await
    );
    assert!(
        !leaves_a_mark(
            refusing(),
            move || async move { status(meet_an_outage().await) }
        )
        .await
    );
    assert!(
        leaves_a_mark(refusing(), move || async move {
            status(inside(misconfigured()).await)
        })
        .await
    );
    assert!(
        leaves_a_mark(refusing(), move || async move {
            status(inside(meet_an_outage()).await)
        })
        .await
    );
}

#[tokio::test(start_paused = true)]
async fn a_timeout_inside_the_layer_leaves_a_mark() {
    let locks = TestLocks::new();
    let timeout = from_fn(async |request: Request, next: Next| {
        let response = tokio::time::timeout(Duration::from_secs(1), next.run(request)).await;
        response.or(Err(StatusCode::REQUEST_TIMEOUT))
    });
    let mut app = axum::Router::new()
        .fallback(pending::<()>)
        .layer(timeout)
        .layer(refusing().axum(locks.manager().clone()));
    for status in [408, 409] {
        let request = Request::post("/").header("idempotency-key", "k");
        let response = app.call(request.body(Body::empty()).unwrap()).await;
        assert_eq!(response.unwrap().status(), status);
    }
}

#[actix_web::test]
async fn an_err_of_the_inner_service_leaves_a_mark_unless_it_is_our_refusal() {
    use actix_web::dev::Service;

    for is_ours in [false, true] {
        let locks = LockManager::memory();
        let own = locks.clone();
        let inner = fn_service(move |_: ServiceRequest| {
            own.scope(async move {
                if is_ours {
                    misconfigured().await?;
                }
                Err::<ServiceResponse, _>(actix_web::error::ErrorBadRequest("after the charge"))
            })
        });
        let layer = refusing().actix(locks.clone());
        let service = layer.new_transform(inner).await.unwrap();
        let request = TestRequest::post().insert_header(("idempotency-key", "k"));
        assert!(service.call(request.to_srv_request()).await.is_err());
        let marks = locks.list_interrupted("*").await.unwrap().keys;
        assert_eq!(marks.is_empty(), is_ours);
    }
}
