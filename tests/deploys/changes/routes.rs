//! The table's rows about routes behind `IdempotencyKeys`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::body::Body;
use axum::http::{Request, StatusCode, request::Parts};
use axum::{Router, response::Redirect, routing::post};
use lockruntime::OnInterrupted;
use lockruntime::testing::TestLocks;
use lockruntime::web::IdempotencyKeys;
use tower_service::Service;

use super::DAY;

#[derive(Default)]
struct Site {
    locks: TestLocks,
    charges: Arc<AtomicU32>,
}

impl Site {
    fn pay_at(&self, path: &str) -> Router {
        let charges = Arc::clone(&self.charges);
        let pay = async move || charges.fetch_add(1, Ordering::SeqCst).to_string();
        Router::new().route(path, post(pay))
    }

    fn protect(&self, routes: Router) -> Router {
        let user = |_: &Parts| Some("ana".to_owned());
        routes.layer(
            IdempotencyKeys::per_user(self.locks.manager().clone(), DAY, user)
                .on_interrupted(OnInterrupted::Run),
        )
    }
}

async fn send(app: &Router, path: &str, key: &str) -> StatusCode {
    let request = Request::post(path).header("Idempotency-Key", key);
    let request = request.body(Body::empty()).unwrap();
    app.clone().call(request).await.unwrap().status()
}

#[tokio::test(start_paused = true)]
async fn a_version_that_serves_both_paths_shares_its_responses_with_the_old_one() {
    let site = Site::default();
    let old = site.protect(site.pay_at("/pay"));
    let new = site.protect(site.pay_at("/pay").merge(site.pay_at("/payments")));
    for (app, key) in [(&old, "a"), (&new, "a"), (&new, "b"), (&old, "b")] {
        assert_eq!(send(app, "/pay", key).await, 200);
    }
    assert_eq!(site.charges.load(Ordering::SeqCst), 2);
}

#[tokio::test(start_paused = true)]
async fn a_redirect_or_a_layer_inside_a_nest_rejects_a_paid_retry() {
    let site = Site::default();
    let old = site.protect(site.pay_at("/v1/pay"));
    assert_eq!(send(&old, "/v1/pay", "a").await, 200);

    let redirect = post(async || Redirect::permanent("/payments"));
    let renamed = site
        .protect(site.pay_at("/payments"))
        .route("/v1/pay", redirect);
    assert_eq!(send(&renamed, "/v1/pay", "a").await, 308);
    assert_eq!(send(&renamed, "/payments", "a").await, 422);

    let nested = Router::new().nest("/v1", site.protect(site.pay_at("/pay")));
    assert_eq!(send(&nested, "/v1/pay", "a").await, 422);
    assert_eq!(site.charges.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn a_new_version_replays_the_404_of_an_old_one() {
    let site = Site::default();
    let old = site.protect(site.pay_at("/pay"));
    let new = site.protect(site.pay_at("/payments"));
    assert_eq!(send(&old, "/payments", "a").await, 404);
    assert_eq!(send(&new, "/payments", "a").await, 404);
    assert_eq!(send(&new, "/payments", "b").await, 200);
}
