//! The header, the methods and the stored statuses of `IdempotencyKeys`.

use std::future::ready;

use actix_web::error::InternalError;
use actix_web::{HttpResponse, ResponseError, web};
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Router, routing::post};
use futures_util::{FutureExt, TryFutureExt, stream};
use lockruntime::web::LockProblem;
use lockruntime::{LockError, LockManager};

use crate::idempotency_site::{FRAMEWORKS, Framework, Reply, Seen, Settings, Site, receipt};

/// A site that answers with the number of its run, and the status from the header `status`.
async fn start(framework: Framework, settings: Settings) -> Site {
    let handler = async |seen: Seen| {
        let status = seen.header("status").parse().unwrap_or(200);
        Reply::whole(status, seen.run.to_string())
    };
    Site::start(framework, LockManager::memory(), settings, handler).await
}

fn store_everything() -> Settings {
    Settings {
        store_if: Some(|_, _| true),
        ..Settings::default()
    }
}

#[tokio::test]
async fn a_service_can_rename_the_header_and_answer_temporary_errors_with_400() {
    let settings = Settings {
        header: Some("X-Idempotency-Key"),
        store_if: Some(|status, by_default| by_default && status != 400),
        ..Settings::default()
    };
    for framework in FRAMEWORKS {
        let site = start(framework, settings).await;
        let pay = async |status| {
            site.request("POST /", &["x-idempotency-key: k", status])
                .await
        };
        pay("status: 400").await.assert_fresh(400);
        pay("status: 429").await.assert_fresh(429);
        pay("status: 402").await.assert_fresh(402);
        pay("status: 200").await.assert_replay(402, "3");
        site.post("/", "k", &[], "").await.assert_fresh(200);
        let refused = site.request("POST /", &["x-idempotency-key: "]).await;
        refused.assert_problem(400, "The X-Idempotency-Key header is empty");
    }
}

#[tokio::test]
async fn a_service_can_protect_put_skip_anonymous_requests_and_not_store_400() {
    let settings = Settings {
        methods: Some(&["POST", "PUT"]),
        allow_anonymous: true,
        store_if: Some(|status, by_default| by_default && status != 400),
        ..Settings::default()
    };
    for framework in FRAMEWORKS {
        let site = start(framework, settings).await;
        let send = async |target, more| site.request(target, &["idempotency-key: k", more]).await;
        send("PUT /", "status: 400").await.assert_fresh(400);
        send("PUT /", "status: 200").await.assert_fresh(200);
        send("PUT /", "status: 200").await.assert_replay(200, "2");
        send("PUT /", "anonymous: yes").await.assert_fresh(200);
        send("PATCH /", "status: 200").await.assert_fresh(200);
        assert_eq!(send("POST /", "status: 200").await.status, 422);
    }
}

#[tokio::test]
async fn an_error_after_a_charge_runs_again_unless_the_service_stores_5xx() {
    let running = Settings::default();
    let storing = Settings {
        store_if: Some(|status, by_default| by_default || status >= 500),
        ..running
    };
    for framework in FRAMEWORKS {
        for (settings, status, charges) in [(running, 502, 3), (storing, 502, 1), (storing, 503, 1)]
        {
            let site = start(framework, settings).await;
            let header = format!("status: {status}");
            for _ in 0..3 {
                assert_eq!(site.post("/", "k", &[&header], "").await.status, status);
            }
            assert_eq!(site.runs(), charges);
        }
    }
}

#[tokio::test]
async fn no_setting_stores_an_event_stream() {
    for framework in FRAMEWORKS {
        let handler = |_| {
            let events = Reply::stream(None, stream::iter([Ok("data: 1\n\n".into())]));
            ready(events.with("content-type", "text/event-stream"))
        };
        let site = Site::start(
            framework,
            LockManager::memory(),
            store_everything(),
            handler,
        )
        .await;
        for _ in 0..2 {
            site.post("/", "k", &[], "").await.assert_fresh(200);
        }
    }
}

/// Asks for a lock that is held.
async fn refused<E: From<LockError>>() -> Result<String, E> {
    let locks = LockManager::memory();
    let _held = locks.lock("account").acquire().await?;
    let _second = locks.lock("account").try_acquire().await?;
    Ok(receipt().await)
}

#[tokio::test]
async fn no_setting_stores_a_refusal_to_start_however_the_handler_returns_it() {
    let keys = store_everything().axum(LockManager::memory());
    let spawned = || tokio::spawn(refused::<Response>()).map(Result::unwrap);
    let axum = Router::new()
        .route("/error", post(refused::<LockError>))
        .route("/converted", post(refused::<(StatusCode, String)>))
        .route("/spawned", post(spawned))
        .route("/stacked", post(refused::<StatusCode>).layer(keys.clone()))
        .layer(keys);
    let actix = |app: &mut web::ServiceConfig| {
        let keys = store_everything().actix(LockManager::memory());
        let wrap = |error: LockError| InternalError::new("wrapped", error.status_code());
        let converted = move || refused().map_err(wrap);
        let respond = || refused::<HttpResponse>().map(Result::unwrap_err);
        let spawned = move || actix_web::rt::spawn(respond()).map(Result::unwrap);
        let routes = web::scope("")
            .route("/error", web::to(refused::<LockError>))
            .route("/converted", web::to(converted))
            .route("/spawned", web::to(spawned))
            .route("/stacked", web::to(converted).wrap(keys.clone()));
        app.service(routes.wrap(keys));
    };
    for site in Site::both(axum, actix).await {
        for path in ["/error", "/converted", "/spawned", "/stacked"] {
            for _ in 0..2 {
                site.post(path, path, &[], "").await.assert_fresh(409);
            }
        }
    }
}

#[tokio::test]
async fn no_setting_stores_a_refusal_that_became_a_lock_problem() {
    let handler = async |_| {
        let problem = LockProblem::from(&refused::<LockError>().await.unwrap_err());
        Reply::whole(problem.status(), problem.to_string())
    };
    for framework in FRAMEWORKS {
        let locks = LockManager::memory();
        let site = Site::start(framework, locks, store_everything(), handler).await;
        for _ in 0..2 {
            site.post("/", "k", &[], "").await.assert_fresh(409);
        }
    }
}

#[tokio::test]
async fn a_response_is_stored_if_its_handler_got_over_a_refusal_or_had_started() {
    let handler = async |seen: Seen| {
        let status = if seen.path == "/recovered" {
            refused::<StatusCode>().await.unwrap_err();
            StatusCode::OK
        } else {
            let locks = LockManager::memory();
            let _held = locks.lock("inner").acquire().await.unwrap();
            let inner = locks.lock("inner").max_waiters(0).run(|| ready(()));
            let half_way = locks.lock("outer").run(|| inner).await.unwrap();
            half_way.unwrap_err().into()
        };
        Reply::whole(status.as_u16(), "")
    };
    for framework in FRAMEWORKS {
        let site = Site::start(
            framework,
            LockManager::memory(),
            store_everything(),
            handler,
        )
        .await;
        for (path, status) in [("/recovered", 200), ("/half-way", 409)] {
            let pay = async || site.post(path, path, &[], "").await;
            pay().await.assert_fresh(status);
            pay().await.assert_replay(status, "");
        }
    }
}

#[tokio::test]
async fn a_success_is_stored_even_if_its_body_is_a_refusal() {
    let accepted = async || (StatusCode::ACCEPTED, refused::<LockError>().await);
    let keys = store_everything().axum(LockManager::memory());
    let axum = Router::new().route("/", post(accepted)).layer(keys);
    let actix = |app: &mut web::ServiceConfig| {
        let accepted = async || {
            (
                refused::<LockError>().await,
                actix_web::http::StatusCode::ACCEPTED,
            )
        };
        let keys = store_everything().actix(LockManager::memory());
        app.service(web::resource("/").to(accepted).wrap(keys));
    };
    for site in Site::both(axum, actix).await {
        let first = site.post("/", "8e03", &[], "").await;
        first.assert_fresh(202);
        site.post("/", "8e03", &[], "")
            .await
            .assert_replay(202, &first.body);
    }
}
