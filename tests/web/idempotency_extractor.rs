//! `IdempotencyKey` and its optional form, in annotated handlers of both frameworks.

use actix_web::web;
use axum::{
    Router,
    routing::{any, post},
};
use lockruntime::web::{IdempotencyKey, OptionalIdempotencyKey, RunToEnd};
use lockruntime::{LockError, LockManager, distributed_lock};

use crate::idempotency_site::{Settings, Site, receipt};

#[distributed_lock(key = "required:<key>", once = "1h", on_interrupted = "run")]
async fn required(key: IdempotencyKey) -> Result<String, LockError> {
    Ok(receipt().await)
}

#[distributed_lock(key = "optional:<key>", when = key.is_some(), once = "1h", on_interrupted = "run")]
async fn optional(key: OptionalIdempotencyKey) -> Result<String, LockError> {
    Ok(receipt().await)
}

#[distributed_lock(key = "without-when:<key>", once = "1h", on_interrupted = "run")]
async fn without_when(key: OptionalIdempotencyKey) -> Result<String, LockError> {
    Ok(receipt().await)
}

async fn option(key: Option<IdempotencyKey>) -> Result<String, LockError> {
    optional(OptionalIdempotencyKey(key)).await
}

async fn echo(key: IdempotencyKey) -> String {
    key.to_string()
}

async fn sites() -> [Site; 2] {
    let locks = LockManager::memory;
    let plain = Settings::default();
    let renamed = Settings {
        header: Some("X-Key"),
        ..plain
    };
    let axum = Router::new()
        .route("/required", post(required))
        .route("/optional", post(optional))
        .route("/option", post(option))
        .route("/without-when", post(without_when))
        .route("/layer", post(receipt).layer(plain.axum(locks())))
        .route("/renamed", any(echo).layer(renamed.axum(locks())))
        .layer(RunToEnd::new(locks()));
    let actix = move |app: &mut web::ServiceConfig| {
        let routes = web::scope("")
            .route("/required", web::to(required))
            .route("/optional", web::to(optional))
            .route("/option", web::to(option))
            .route("/without-when", web::to(without_when))
            .route("/layer", web::to(receipt).wrap(plain.actix(locks())))
            .route("/renamed", web::to(echo).wrap(renamed.actix(locks())));
        app.service(routes.wrap(RunToEnd::new(locks())));
    };
    Site::both(axum, actix).await
}

#[tokio::test]
async fn a_key_pays_once_with_or_without_its_quotes() {
    for site in sites().await {
        for path in ["/required", "/optional"] {
            for key in ["8e03", "a:b <c> {d}", &"long".repeat(500)] {
                let first = site.post(path, &format!("\"{key}\""), &[], "").await;
                first.assert_fresh(200);
                assert_eq!(site.post(path, key, &[], "").await.body, first.body);
                let other = site.post(path, &format!("{key}2"), &[], "").await;
                assert_ne!(other.body, first.body);
            }
        }
    }
}

#[tokio::test]
async fn any_value_that_is_not_empty_is_a_key_that_pays_once() {
    for site in sites().await {
        for path in ["/required", "/option", "/layer"] {
            let mut receipts = std::collections::HashSet::new();
            for key in ["cobrança-1", "cobranéa-1", "\"8e03", "a\tb", "a b"] {
                let first = site.post(path, key, &[], "").await;
                first.assert_fresh(200);
                assert_eq!(site.post(path, key, &[], "").await.body, first.body);
                assert!(receipts.insert(first.body), "{path}: {key}");
            }
        }
    }
}

#[tokio::test]
async fn an_empty_key_gets_the_400_of_the_layer_even_if_it_is_optional() {
    for site in sites().await {
        for (key, words) in [("\"\"", "is empty"), ("", "is empty")] {
            let of_layer = site.post("/layer", key, &[], "").await;
            for path in ["/required", "/optional"] {
                let refused = site.post(path, key, &[], "").await;
                refused.assert_problem(400, words);
                assert_eq!(refused.text(), of_layer.text());
            }
        }
    }
}

#[tokio::test]
async fn requests_without_a_key_never_share_a_result() {
    for site in sites().await {
        let refused = site.request("POST /required", &[]).await;
        refused.assert_problem(400, "The Idempotency-Key header is required");
        let refused = site.request("POST /without-when", &[]).await;
        refused.assert_problem(422, "lock-invalid-key");
        let first = site.request("POST /optional", &[]).await;
        let second = site.request("POST /optional", &[]).await;
        assert_eq!([first.status, second.status], [200; 2]);
        assert_ne!(first.body, second.body);
    }
}

#[tokio::test]
async fn an_option_in_axum_only_excuses_a_missing_key() {
    let [axum, _] = sites().await;
    axum.request("POST /option", &[]).await.assert_fresh(200);
    let refused = axum.post("/option", "", &[], "").await;
    refused.assert_problem(400, "is empty");
}

#[tokio::test]
async fn under_the_layer_the_key_comes_from_the_header_of_the_layer() {
    for site in sites().await {
        // the layer itself ignores `PUT`
        for target in ["POST /renamed", "PUT /renamed"] {
            let other = "idempotency-key: other";
            let answer = site.request(target, &[other, "x-key: \"8e03\""]).await;
            assert_eq!(answer.text(), "8e03");
            let refused = site.request(target, &[other]).await;
            refused.assert_problem(400, "The X-Key header is required");
        }
    }
}

#[test]
fn a_key_is_parsed_like_a_header() {
    let parse = str::parse::<IdempotencyKey>;
    assert_eq!(parse("\"8e03\"").unwrap().as_str(), "8e03");
    assert!(parse("").unwrap_err().to_string().contains("is empty"));
}
