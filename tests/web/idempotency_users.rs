//! `IdempotencyKeys` keeps users apart, and handles requests whose user it doesn't know.

use std::time::Duration;

use actix_web::dev::{Service, ServiceRequest};
use actix_web::{HttpMessage, HttpRequest, web};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::middleware::map_request;
use axum::{Router, routing::post};
use lockruntime::web::IdempotencyKeys;
use lockruntime::{LockManager, OnInterrupted};
use tests::logs;

use crate::idempotency_site::{DAY, Site, receipt};

#[derive(Clone)]
struct User(String);

/// Authentication runs before the layer, except at `/late`. `/public` allows anonymous requests.
/// Each test has its own `header`, by which it finds its warnings.
async fn sites(header: &'static str) -> [Site; 2] {
    logs::listen();
    Site::both(axum_routes(header), move |app| actix_routes(app, header)).await
}

const SETTINGS: [&str; 10] = [
    "default",
    "required",
    "allow_anonymous",
    "methods",
    "store_if",
    "wait",
    "lease",
    "on_interrupted",
    "largest_request",
    "largest_response",
];

fn apply<U: Clone>(setting: &str, keys: &IdempotencyKeys<U>) -> IdempotencyKeys<U> {
    let keys = keys.clone();
    match setting {
        "default" => keys,
        "required" => keys.required(),
        "allow_anonymous" => keys.allow_anonymous(),
        "methods" => keys.methods(["POST"]),
        "store_if" => keys.store_if(|_, _| true),
        "wait" => keys.wait(Duration::from_secs(1)),
        "lease" => keys.lease(Duration::from_secs(60)),
        "on_interrupted" => keys.on_interrupted(OnInterrupted::Refuse),
        "largest_request" => keys.largest_request(1_000),
        "largest_response" => keys.largest_response(1_000),
        _ => panic!("unknown setting: {setting}"),
    }
}

fn axum_routes(header: &str) -> Router {
    let sign_in = map_request(async |mut request: Request| {
        if let Some(name) = request.headers_mut().remove("user") {
            let user = User(name.to_str().expect("ASCII").into());
            request.extensions_mut().insert(user);
        }
        request
    });
    let user = |request: &Parts| request.extensions.get().map(|User(name)| name.clone());
    let locks = LockManager::memory();
    let keys = IdempotencyKeys::per_user(locks.clone(), DAY, user)
        .on_interrupted(OnInterrupted::Run)
        .header(header);
    let public = keys.clone().required().allow_anonymous();
    let mut routes = Router::new();
    for setting in SETTINGS {
        routes = routes.route(
            &format!("/per_user/{setting}"),
            post(receipt).layer(apply(setting, &keys)),
        );
    }
    routes
        .route("/early", post(receipt).layer(keys.clone()))
        .route("/public", post(receipt).layer(public))
        .layer(sign_in.clone())
        .route("/late", post(receipt).layer((keys, sign_in)))
}

fn actix_routes(app: &mut web::ServiceConfig, header: &str) {
    fn sign_in<S: Service<ServiceRequest>>(request: ServiceRequest, next: &S) -> S::Future {
        if let Some(name) = request.headers().get("user") {
            let user = User(name.to_str().expect("ASCII").into());
            request.extensions_mut().insert(user);
        }
        next.call(request)
    }
    let user = |request: &HttpRequest| request.extensions().get().map(|User(name)| name.clone());
    let locks = LockManager::memory();
    let keys = IdempotencyKeys::per_user(locks.clone(), DAY, user)
        .on_interrupted(OnInterrupted::Run)
        .header(header);
    let public = keys.clone().required().allow_anonymous();
    let at = |path: &str| web::resource(path).to(receipt);
    for setting in SETTINGS {
        let per_user = at(&format!("/per_user/{setting}")).wrap(apply(setting, &keys));
        app.service(per_user.wrap_fn(sign_in));
    }
    app.service(at("/early").wrap(keys.clone()).wrap_fn(sign_in))
        .service(at("/public").wrap(public).wrap_fn(sign_in))
        .service(at("/late").wrap_fn(sign_in).wrap(keys));
}

#[track_caller]
fn assert_one_warning_per_site(header: &str, words: &str) {
    let warnings = logs::warnings_about(&[header]);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(
        warnings.iter().all(|line| line.contains(words)),
        "{warnings:?}"
    );
}

#[tokio::test]
async fn authentication_inside_the_layer_is_refused_and_the_warning_names_the_order() {
    for site in sites("x-late").await {
        for user in ["user: ana", "user: bruno", "no: token"] {
            let refused = site.request("POST /late", &["x-late: k", user]).await;
            refused.assert_problem(403, "idempotency-no-user");
        }
    }
    assert_one_warning_per_site("x-late", "order of layers");
}

#[tokio::test]
async fn a_response_is_only_replayed_to_its_own_user() {
    for site in sites("x-early").await {
        let pay = async |user| site.request("POST /early", &["x-early: k", user]).await;
        let first = pay("user: ana").await;
        pay("user: ana").await.assert_replay(200, first.body);
        pay("user: bruno").await.assert_fresh(200);
        for nobody in ["no: token", "user: "] {
            pay(nobody).await.assert_problem(403, "idempotency-no-user");
        }
        site.request("POST /early", &[]).await.assert_fresh(200);
    }
}

#[tokio::test]
async fn with_each_setting_two_users_of_one_key_get_their_own_responses() {
    let paths = SETTINGS.map(|it| format!("/per_user/{it}"));
    for header in ["idempotency-key", "x-two-users"] {
        for site in sites(header).await {
            for path in &paths {
                let target = format!("POST {path}");
                let key = format!("{header}: {path}");
                let pay = async |user| site.request(&target, &[&key, user]).await;
                let ana = pay("user: ana").await;
                let bruno = pay("user: bruno").await;
                assert_ne!(ana.body, bruno.body, "{key}");
                pay("user: ana").await.assert_replay(200, ana.body);
                pay("user: bruno").await.assert_replay(200, bruno.body);
            }
        }
    }
}

#[tokio::test]
async fn allowed_anonymous_requests_run_with_nothing_stored_or_replayed() {
    for site in sites("x-public").await {
        let pay = async |headers| site.request("POST /public", headers).await;
        let signed_in = ["x-public: k", "user: ana"];
        let first = pay(&signed_in).await;
        for anonymous in [&["x-public: k"], &["x-public: k"], &["no: key"]] {
            pay(anonymous).await.assert_fresh(200);
        }
        pay(&signed_in).await.assert_replay(200, first.body);
        pay(&["user: ana"]).await.assert_problem(400, "x-public");
    }
    assert!(logs::warnings_about(&["x-public"]).is_empty());
}
