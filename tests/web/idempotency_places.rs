//! `IdempotencyKeys` in each place that a router allows, alone and inside another one.

use actix_web::web;
use axum::handler::Handler;
use axum::{Router, routing::post};
use lockruntime::{LockManager, OnInterrupted};

use crate::idempotency_site::{Settings, Site, receipt};

const AXUM: &[&str] = &[
    "nest",
    "deep/nest",
    "nest-service",
    "route-layer",
    "method",
    "handler",
    "fallback",
    "merge",
    "outside",
    "twice",
    "thrice",
];
const ACTIX: &[&str] = &[
    "scope",
    "deep/scope",
    "resource",
    "route",
    "default",
    "twice",
    "thrice",
];

fn axum_routes() -> Router {
    let layer = Settings::default().axum(LockManager::memory());
    let keys = || layer.clone();
    let at = |handler| Router::new().route("/pay", handler);
    let plain = || at(post(receipt));
    let layered = || plain().layer(keys());
    let nested = |routes| Router::new().nest("/{id}", routes);
    Router::new()
        .nest("/nest/{id}", layered())
        .nest("/deep/nest", nested(layered()))
        .nest_service("/nest-service/{id}", layered())
        .nest("/route-layer/{id}", plain().route_layer(keys()))
        .nest("/method/{id}", at(post(receipt).layer(keys())))
        .nest("/handler/{id}", at(post(receipt.layer(keys()))))
        .nest(
            "/fallback/{id}",
            Router::new().fallback(receipt).layer(keys()),
        )
        .nest("/merge/{id}", Router::new().merge(layered()))
        .nest("/outside", nested(plain()).layer(keys()))
        .nest("/twice", nested(layered()).layer(keys()))
        .nest("/thrice/{id}", layered().layer(keys()).layer(keys()))
        .merge(layered())
}

fn actix_routes(app: &mut web::ServiceConfig) {
    let layer = Settings::default().actix(LockManager::memory());
    let keys = || layer.clone();
    let layered = |path| {
        web::scope(path)
            .route("/pay", web::to(receipt))
            .wrap(keys())
    };
    let default = web::scope("/default/{id}").default_service(web::to(receipt));
    app.service(layered("/scope/{id}"))
        .service(web::scope("/deep/scope").service(layered("/{id}")))
        .service(web::resource("/resource/{id}/pay").to(receipt).wrap(keys()))
        .route("/route/{id}/pay", web::to(receipt).wrap(keys()))
        .service(default.wrap(keys()))
        .service(web::scope("/twice").service(layered("/{id}")).wrap(keys()))
        .service(layered("/thrice/{id}").wrap(keys()).wrap(keys()))
        .service(layered(""));
}

#[tokio::test]
async fn wherever_the_layer_is_it_replays_a_retry_and_refuses_another_path() {
    let sites = Site::both(axum_routes(), actix_routes).await;
    for (site, places) in sites.iter().zip([AXUM, ACTIX]) {
        site.post("/pay", "top", &[], "").await.assert_fresh(200);
        for place in places {
            // shown if the test fails
            eprintln!("at {place}");
            let pay = async |rest, key| site.post(&format!("/{place}/{rest}"), key, &[], "").await;
            let first = pay("1/pay", place).await;
            first.assert_fresh(200);
            for (rest, key) in [("2/pay", *place), ("1/pay?x", place), ("1/pay", "top")] {
                pay(rest, key).await.assert_problem(422, "other-request");
            }
            pay("1/pay", place).await.assert_replay(200, first.body);
        }
    }
}

#[tokio::test]
async fn inside_nest_a_form_with_a_new_boundary_is_only_replayed_at_its_own_path() {
    let [axum, _] = Site::both(axum_routes(), |_| ()).await;
    let send = async |id, boundary| {
        let kind = format!("content-type: multipart/form-data; boundary={boundary}");
        let form = format!("--{boundary}\r\n\r\n990\r\n--{boundary}--\r\n");
        axum.post(&format!("/nest/{id}/pay"), "k", &[&kind], &form)
            .await
    };
    let first = send(1, "a").await;
    send(1, "b").await.assert_replay(200, first.body);
    send(2, "b").await.assert_problem(422, "other-request");
}

#[tokio::test]
async fn an_inner_layer_keeps_its_stricter_settings() {
    async fn crash() -> String {
        // without the panic hook, whose record other tests check
        std::panic::resume_unwind(Box::new("a bug"))
    }
    let outer = Settings::default();
    let inner = Settings {
        on_interrupted: Some(OnInterrupted::Refuse),
        required: true,
        ..outer
    };
    let locks = LockManager::memory();
    let route = post(crash).layer(inner.axum(locks.clone()));
    let axum = Router::new().route("/", route).layer(outer.axum(locks));
    let actix = move |app: &mut web::ServiceConfig| {
        let locks = LockManager::memory();
        let route = web::to(crash).wrap(inner.actix(locks.clone()));
        app.route("/", route.wrap(outer.actix(locks)));
    };
    for site in Site::both(axum, actix).await {
        assert_eq!(site.request("POST /", &[]).await.status, 400);
        assert!(site.send("/", "k", &[], "").await.try_head().await.is_err());
        let retry = site.post_when_free("/", "k").await;
        retry.assert_problem(409, "lock-interrupted");
    }
}
