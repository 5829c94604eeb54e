//! What a GraphQL client sees, in virtual time, where a write takes a second.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, request::Parts};
use frameworks::{db, graphql};
use lockruntime::testing::TestLocks;
use lockruntime::web::{IdempotencyKeys, RunToEnd};
use serde_json::{Value, json};
use tonic::codegen::Service;

async fn mutate(locks: &TestLocks, routes: Router, fields: &str) -> Value {
    let body = json!({ "query": format!("mutation {{ {fields} }}") });
    let request = Request::post("/graphql")
        .header("content-type", "application/json")
        .header("idempotency-key", "k")
        .body(Body::from(body.to_string()));
    let mut app = routes.layer(RunToEnd::new(locks.manager().clone()).for_every_lock());
    let response = app.call(request.unwrap()).await.unwrap();
    assert_eq!(response.status(), 200);
    serde_json::from_slice(&to_bytes(response.into_body(), 1 << 16).await.unwrap()).unwrap()
}

fn assert_error(response: &Value, name: &str, words: &str) {
    let error = &response["errors"][0];
    let code = format!("urn:problem-type:{name}");
    assert_eq!(error["extensions"]["code"], code, "{response}");
    assert!(error["message"].as_str().unwrap().contains(words));
    assert!(!response.to_string().contains("secret"), "{response}");
}

#[tokio::test(start_paused = true)]
async fn a_refusal_says_that_nothing_started_even_inside_a_wrapper() {
    let locks = TestLocks::new();
    let _guard = locks.manager().lock("user:secret").acquire().await.unwrap();
    for field in [
        r#"signUp(name: "secret")"#,
        r#"signUpAll(names: ["secret"])"#,
    ] {
        let response = mutate(&locks, graphql::routes(), field).await;
        assert_error(&response, "lock-wait-timed-out", "didn't start");
    }
    assert_eq!(db::count("secret"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_resolver_that_was_stopped_midway_says_so() {
    let locks = TestLocks::new();
    let names: Vec<_> = (1..=20).map(|number| format!("secret{number}")).collect();
    let field = format!("signUpAll(names: {names:?})");
    let response = mutate(&locks, graphql::routes(), &field).await;
    assert_error(&response, "lock-hold-cap-reached", "was stopped");
    assert_eq!(["secret1", "secret20"].map(db::count), [1, 0]);

    let field = r#"signUp(name: "secret and lost")"#;
    let (response, ()) = tokio::join!(mutate(&locks, graphql::routes(), field), async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        locks.forget_all();
        locks.heal();
    });
    assert_error(&response, "lock-lost", "was stopped");
}

#[tokio::test(start_paused = true)]
async fn a_refusal_only_speaks_of_its_own_field_unless_a_result_was_stored() {
    let locks = TestLocks::new();
    let _guard = locks.manager().lock("user:secret").acquire().await.unwrap();
    let fields = r#"a: signUp(name: "earlier") b: signUp(name: "secret")"#;
    let response = mutate(&locks, graphql::routes(), fields).await;
    assert_error(&response, "lock-wait-timed-out", "didn't start");
    assert_eq!(response["errors"][0]["path"], json!(["b"]));
    assert_eq!(db::count("earlier"), 1);

    let fields = r#"invite(name: "earlier") signUp(name: "secret")"#;
    let response = mutate(&locks, graphql::routes(), fields).await;
    assert_error(&response, "lock-half-way", "This request started");
}

#[tokio::test(start_paused = true)]
async fn idempotency_keys_replays_a_refusal_while_once_lets_the_retry_run() {
    let locks = TestLocks::new();
    let manager = locks.manager();
    let user = |_: &Parts| Some("user".to_owned());
    let layer = IdempotencyKeys::per_user(manager.clone(), Duration::from_secs(3600), user);
    let with_layer = graphql::routes().layer(layer);
    let field = r#"invite(name: "secret")"#;

    let guard = manager.lock("invite:secret").acquire().await.unwrap();
    let refused = mutate(&locks, with_layer.clone(), field).await;
    assert_error(&refused, "lock-wait-timed-out", "didn't start");
    assert_eq!(mutate(&locks, graphql::routes(), field).await, refused);
    guard.release().await.unwrap();

    assert_eq!(mutate(&locks, with_layer, field).await, refused);
    let retried = mutate(&locks, graphql::routes(), field).await;
    assert_eq!(retried, json!({ "data": { "invite": true } }));
    assert!(
        manager
            .stored_result("invite:secret")
            .await
            .unwrap()
            .is_some()
    );
}
