//! With `Refuse`, `IdempotencyKeys` treats a response that it doesn't store as an unknown outcome.

use std::future::{pending, ready};
use std::time::Duration;

use actix_web::dev::{ServiceRequest, ServiceResponse, Transform, fn_service};
use actix_web::test::TestRequest;
use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use lockruntime::testing::TestLocks;
use lockruntime::web::{LockProblem, RunToEnd};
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
async fn a_status_that_is_not_stored_leaves_a_mark_only_with_refuse() {
    let of_clients = [401, 407, 408, 409, 412, 421, 423, 425, 426, 428, 429];
    for status in of_clients.into_iter().chain([307, 308, 500, 502, 503, 504]) {
        assert!(
            leaves_a_mark(refusing(), move || ready(status)).await,
            "{status}"
        );
        assert!(!leaves_a_mark(Settings::default(), move || ready(status)).await);
    }
    for status in [200, 303, 400, 402] {
        assert!(!leaves_a_mark(refusing(), move || ready(status)).await);
    }
}

#[tokio::test]
async fn an_event_stream_or_a_retry_after_leaves_a_mark_whatever_the_rule_declines() {
    let replies: [fn() -> Reply; 2] = [
        || Reply::whole(403, "").with("retry-after", "1"),
        || {
            let events = futures_util::stream::iter([Ok("data: paid\n\n".into())]);
            Reply::stream(None, events).with("content-type", "text/event-stream")
        },
    ];
    for framework in FRAMEWORKS {
        for reply in replies {
            for settings in [refusing(), storing_successes()] {
                let locks = LockManager::memory();
                let site = Site::start(framework, locks, settings, move |_| ready(reply())).await;
                site.post("/", "k", &[], "").await;
                let retry = site.post("/", "k", &[], "").await;
                retry.assert_problem(409, "lock-interrupted");
                assert_eq!(site.runs(), 1);
            }
        }
    }
}

fn storing_successes() -> Settings {
    Settings {
        store_if: Some(|status, _| status == 200),
        ..refusing()
    }
}

#[tokio::test]
async fn a_wrong_form_or_a_declined_response_only_leaves_a_mark_after_an_effect() {
    for status in [405, 406, 411, 413, 414, 415, 417, 431, 400, 404] {
        let settings = storing_successes();
        assert!(
            !leaves_a_mark(settings, move || ready(status)).await,
            "{status}"
        );
        let after_own_effect = move || async move {
            start_effect();
            status
        };
        assert!(leaves_a_mark(settings, after_own_effect).await, "{status}");
        let after_inner_effect = move || async move {
            charge(true).await.unwrap();
            status
        };
        assert!(
            leaves_a_mark(settings, after_inner_effect).await,
            "{status}"
        );
    }
    assert!(leaves_a_mark(storing_successes(), || ready(429)).await);
}

#[tokio::test]
async fn a_stored_5xx_leaves_no_mark() {
    let settings = Settings {
        store_if: Some(|_, _| true),
        ..refusing()
    };
    assert!(!leaves_a_mark(settings, || ready(502)).await);
}

#[distributed_lock(key = "failures:charge", once = "1h", on_interrupted = "refuse", fingerprint = is_paid, allow(expiring_mark))]
async fn charge(is_paid: bool) -> Result<(), StatusCode> {
    let effect = start_effect();
    if is_paid {
        return Ok(());
    }
    effect.did_not_happen();
    Err(StatusCode::BAD_GATEWAY)
}

#[tokio::test]
async fn a_failure_leaves_no_mark_if_the_handler_has_taken_its_own_effects_back() {
    let own = async || {
        start_effect().did_not_happen();
        502
    };
    assert!(!leaves_a_mark(refusing(), own).await);
    let of_inner_function = async || charge(false).await.unwrap_err().as_u16();
    assert!(leaves_a_mark(refusing(), of_inner_function).await);
    let of_both = async || {
        start_effect().did_not_happen();
        charge(false).await.unwrap_err();
        429
    };
    assert!(!leaves_a_mark(refusing(), of_both).await);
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
    let busy_half_way = move || async move {
        let locks = LockManager::current().unwrap();
        let _guard = locks.lock("failures:busy").acquire().await.unwrap();
        status(inside(async { meet_a_busy_lock().await.map(drop) }).await)
    };
    assert!(leaves_a_mark(refusing(), busy_half_way).await);
}

async fn meet_a_busy_lock<E: From<LockError>>() -> Result<String, E> {
    #[distributed_lock(key = "failures:busy", mode = "reject")]
    async fn work() -> Result<String, LockError> {
        Ok("done".to_owned())
    }
    Ok(work().await?)
}

#[tokio::test]
async fn a_busy_lock_leaves_no_mark_with_any_error_type_of_the_guide() {
    use axum::response::IntoResponse;

    /// The guide's enum with `Clone`, and its struct, only keep what a `LockProblem` says.
    #[derive(Debug, thiserror::Error)]
    #[error("{1}")]
    struct Parts(u16, String);

    impl From<LockError> for Parts {
        fn from(error: LockError) -> Self {
            let problem = LockProblem::from(&error);
            Self(problem.status(), problem.to_string())
        }
    }

    impl IntoResponse for Parts {
        fn into_response(self) -> axum::response::Response {
            (StatusCode::from_u16(self.0).unwrap(), self.1).into_response()
        }
    }

    impl actix_web::ResponseError for Parts {
        fn error_response(&self) -> actix_web::HttpResponse {
            actix_web::HttpResponse::new(self.0.try_into().unwrap())
        }
    }

    /// Its enum with a `LockError`, and its wrapper around `anyhow`, let the error respond.
    #[derive(Debug, thiserror::Error)]
    #[error(transparent)]
    struct Wrapper(#[from] LockError);

    impl IntoResponse for Wrapper {
        fn into_response(self) -> axum::response::Response {
            self.0.into_response()
        }
    }

    impl actix_web::ResponseError for Wrapper {
        fn error_response(&self) -> actix_web::HttpResponse {
            self.0.error_response()
        }
    }

    let locks = LockManager::memory();
    let axum = axum::Router::new()
        .route("/parts", axum::routing::post(meet_a_busy_lock::<Parts>))
        .route("/wrapper", axum::routing::post(meet_a_busy_lock::<Wrapper>))
        .route(
            "/pair",
            axum::routing::post(meet_a_busy_lock::<(StatusCode, String)>),
        )
        .layer(refusing().axum(locks.clone()))
        .layer(RunToEnd::new(locks.clone()));
    let own = locks.clone();
    let actix = move |app: &mut actix_web::web::ServiceConfig| {
        let routes = actix_web::web::scope("")
            .route("/parts", actix_web::web::to(meet_a_busy_lock::<Parts>))
            .route("/wrapper", actix_web::web::to(meet_a_busy_lock::<Wrapper>))
            .route(
                "/pair",
                actix_web::web::to(meet_a_busy_lock::<actix_web::Error>),
            )
            .wrap(refusing().actix(own.clone()))
            .wrap(RunToEnd::new(own.clone()));
        app.service(routes);
    };
    for (number, site) in Site::both(axum, actix).await.iter().enumerate() {
        for path in ["/parts", "/wrapper", "/pair"] {
            let key = format!("{number}{path}");
            let guard = locks.lock("failures:busy").acquire().await.unwrap();
            site.post(path, &key, &[], "").await.assert_fresh(409);
            guard.release().await.unwrap();
            site.post(path, &key, &[], "").await.assert_fresh(200);
        }
    }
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
