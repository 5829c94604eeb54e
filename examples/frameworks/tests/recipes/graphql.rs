//! What a GraphQL client sees. Most tests run in virtual time, where a write takes a second, and
//! those that need the installed manager run the program.

use std::sync::Arc;
use std::time::Duration;

use async_graphql::{BatchRequest, EmptySubscription, ErrorExtensions, Object, Result, Schema};
use axum::body::{Body, to_bytes};
use axum::http::{Request, request::Parts};
use axum::{Extension, Router};
use futures_util::{SinkExt, StreamExt};
use lockruntime::testing::TestLocks;
use lockruntime::web::{IdempotencyKeys, RunToEnd};
use lockruntime::{LockError, OnInterrupted, distributed_lock};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio_tungstenite::tungstenite::{Message, client::IntoClientRequest};
use tonic::codegen::Service as _;

use crate::service::{Service, soon};
use crate::with_graphql_source::{Caller, Query, SafeErrors, db, routes};

const PROGRAM: &str = env!("CARGO_BIN_EXE_with_graphql");

type Failure = Box<dyn std::error::Error + Send + Sync>;

async fn mutate(locks: &TestLocks, routes: Router, fields: &str) -> Value {
    let body = json!({ "query": format!("mutation {{ {fields} }}") });
    let request = Request::post("/graphql")
        .header("content-type", "application/json")
        .header("idempotency-key", "k")
        .body(Body::from(body.to_string()));
    let mut app = routes.layer(RunToEnd::new(locks.manager().clone()));
    let response = app.call(request.unwrap()).await.unwrap();
    assert_eq!(response.status(), 200);
    serde_json::from_slice(&to_bytes(response.into_body(), 1 << 16).await.unwrap()).unwrap()
}

fn sign_in(tenant: u64, user: u64) -> Router {
    routes().layer(Extension(Caller { tenant, user }))
}

#[track_caller]
fn assert_error(response: &Value, name: &str, words: &str) {
    let error = &response["errors"][0];
    let code = format!("urn:problem-type:{name}");
    assert_eq!(error["extensions"]["code"], code, "{response}");
    assert!(error["message"].as_str().unwrap().contains(words));
    for private in ["secret", "redis.sock"] {
        assert!(!response.to_string().contains(private), "{response}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_of_the_resolvers_own_lock_says_that_it_did_not_start() {
    let locks = TestLocks::new();
    let _guard = locks.manager().lock("user:secret").acquire().await.unwrap();
    let response = mutate(&locks, routes(), r#"signUp(name: "secret")"#).await;
    assert_error(&response, "lock-wait-timed-out", "didn't start");
    assert_eq!(db::count("secret"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_of_a_resolvers_second_step_invites_no_retry() {
    let locks = TestLocks::new();
    let _guard = locks.manager().lock("team:secret").acquire().await.unwrap();
    let field = r#"joinTeams(name: "ana", teams: ["free", "secret"])"#;
    let response = mutate(&locks, routes(), field).await;
    assert_error(&response, "lock-half-way", "This request started");
    assert_eq!(["ana in free", "ana in secret"].map(db::count), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_resolver_that_was_stopped_midway_says_so() {
    let locks = TestLocks::new();
    let teams: Vec<_> = (1..=20).map(|number| number.to_string()).collect();
    let field = format!(r#"joinTeams(name: "secret", teams: {teams:?})"#);
    let response = mutate(&locks, routes(), &field).await;
    assert_error(&response, "lock-hold-cap-reached", "was stopped");
    assert_eq!(["secret in 1", "secret in 20"].map(db::count), [1, 0]);

    let field = r#"signUp(name: "secret and lost")"#;
    let (response, ()) = tokio::join!(mutate(&locks, routes(), field), async {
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
    let response = mutate(&locks, routes(), fields).await;
    assert_error(&response, "lock-wait-timed-out", "didn't start");
    assert_eq!(response["errors"][0]["path"], json!(["b"]));
    assert_eq!(db::count("earlier"), 1);

    let fields = r#"invite(name: "earlier") signUp(name: "secret")"#;
    let response = mutate(&locks, sign_in(1, 1), fields).await;
    assert_error(&response, "lock-half-way", "This request started");
}

#[tokio::test(start_paused = true)]
async fn idempotency_keys_replays_a_refusal_while_once_lets_the_retry_run() {
    let locks = TestLocks::new();
    let manager = locks.manager();
    let user = |_: &Parts| Some("user".to_owned());
    let layer = IdempotencyKeys::per_user(manager.clone(), Duration::from_hours(1), user)
        .on_interrupted(OnInterrupted::Run);
    let with_layer = sign_in(1, 1).layer(layer);
    let field = r#"invite(name: "secret")"#;
    let key = "invite:1:1:secret";

    let guard = manager.lock(key).acquire().await.unwrap();
    let refused = mutate(&locks, with_layer.clone(), field).await;
    assert_error(&refused, "lock-wait-timed-out", "didn't start");
    assert_eq!(mutate(&locks, sign_in(1, 1), field).await, refused);
    guard.release().await.unwrap();

    assert_eq!(mutate(&locks, with_layer, field).await, refused);
    let retried = mutate(&locks, sign_in(1, 1), field).await;
    assert_eq!(retried, json!({ "data": { "invite": true } }));
    let stored = manager.result::<serde_json::Value>(key).await;
    assert!(matches!(stored, Ok(lockruntime::ResultLookup::Found(_))));
}

#[tokio::test(start_paused = true)]
async fn a_stored_result_reaches_no_other_tenant_user_or_anonymous_caller() {
    let locks = TestLocks::new();
    let field = r#"invite(name: "bia")"#;
    for (tenant, user) in [(1, 1), (2, 1), (1, 2)] {
        mutate(&locks, sign_in(tenant, user), field).await;
        assert_eq!(db::count(&format!("{user} of {tenant} invites bia")), 1);
    }
    let response = mutate(&locks, routes(), field).await;
    assert_eq!(response["errors"][0]["message"], "Sign in first");
}

#[distributed_lock(key = "user:secret", wait = "100ms")]
async fn lock_user() -> Result<bool, LockError> {
    Ok(true)
}

/// Resolvers that a user could add.
struct Added;

#[Object]
impl Added {
    async fn boxed(&self) -> Result<bool, Failure> {
        Ok(lock_user().await?)
    }

    async fn extended(&self) -> Result<bool> {
        let outcome = lock_user().await.map_err(async_graphql::Error::from);
        outcome.map_err(|error| error.extend_with(|_, values| values.set("mine", 1)))
    }

    async fn shared(&self) -> Result<bool, Arc<LockError>> {
        Ok(lock_user().await?)
    }

    async fn wrapped(&self) -> std::io::Result<bool> {
        lock_user().await.map_err(std::io::Error::other)
    }

    async fn twice_wrapped(&self) -> Result<bool, Failure> {
        Ok(lock_user().await.map_err(std::io::Error::other)?)
    }

    async fn text(&self) -> Result<bool, String> {
        lock_user().await.map_err(|error| error.to_string())
    }

    async fn public(&self) -> Result<bool> {
        Err(async_graphql::Error::new("The name is taken"))
    }
}

/// Runs the mutations as one batch, while `user:secret` is busy.
async fn run_added<const N: usize>(fields: [&str; N]) -> [Value; N] {
    let locks = TestLocks::new();
    let _guard = locks.manager().lock("user:secret").acquire().await.unwrap();
    let schema = Schema::build(Query, Added, EmptySubscription).extension(SafeErrors);
    let requests = fields.map(|field| format!("mutation {{ {field} }}").into());
    let batch = BatchRequest::Batch(requests.into());
    let schema = schema.finish();
    let responses = locks.manager().scope(schema.execute_batch(batch)).await;
    let responses = serde_json::to_value(responses).unwrap();
    std::array::from_fn(|index| responses[index].clone())
}

#[tokio::test(start_paused = true)]
async fn a_known_wrapper_keeps_its_code_also_in_a_batch() {
    for response in run_added(["boxed", "extended"]).await {
        assert_error(&response, "lock-wait-timed-out", "didn't start");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unknown_wrapper_hides_its_key_and_invites_no_retry() {
    let fields = ["shared", "wrapped", "twiceWrapped", "text"];
    for response in run_added(fields).await {
        assert_eq!(response["errors"][0]["message"], "Internal server error");
        assert_eq!(response["errors"][0]["extensions"], Value::Null);
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_that_was_written_for_the_client_keeps_its_text() {
    let [public, invalid] = run_added(["public", "missing"]).await;
    assert_eq!(public["errors"][0]["message"], "The name is taken");
    assert!(invalid.to_string().contains("Unknown field"), "{invalid}");
}

async fn ask_over_http(service: &Service, query: &str) -> Value {
    let body = json!({ "query": query }).to_string();
    let mut stream = service.send_json("POST /graphql", &body).await;
    let mut response = String::new();
    soon(stream.read_to_string(&mut response)).await.unwrap();
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

/// Returns the operation's first response.
async fn ask_over_socket(service: &Service, query: &str) -> Value {
    let url = format!("ws://127.0.0.1:{}/ws", service.port);
    let mut request = url.into_client_request().unwrap();
    let protocol = "graphql-transport-ws".parse().unwrap();
    let headers = request.headers_mut();
    headers.insert("sec-websocket-protocol", protocol);
    let connecting = tokio_tungstenite::connect_async(request);
    let (mut socket, _) = soon(connecting).await.unwrap();
    let mut exchange = async |message: Value| -> Value {
        let message = Message::text(message.to_string());
        socket.send(message).await.unwrap();
        let reply = soon(socket.next()).await.unwrap().unwrap();
        serde_json::from_str(reply.to_text().unwrap()).unwrap()
    };
    exchange(json!({ "type": "connection_init" })).await;
    let operation = json!({ "type": "subscribe", "id": "1", "payload": { "query": query } });
    exchange(operation).await["payload"].take()
}

async fn assert_locks_and_hides_errors(ask: impl AsyncFn(&Service, &str) -> Value, kind: &str) {
    let mut service = Service::start(PROGRAM).await;
    let query = format!(r#"{kind} {{ exists(name: "secret") }}"#);
    let response = ask(&service, &query).await;
    assert_eq!(response, json!({ "data": { "exists": false } }));

    let _guard = service.locks.lock("user:secret").acquire().await.unwrap();
    let response = ask(&service, &query).await;
    assert_error(&response, "lock-wait-timed-out", "didn't start");

    service.redis.kill().await.unwrap();
    let response = ask(&service, &query).await;
    assert_error(&response, "lock-unavailable", "didn't start");
    assert_eq!(service.count("the request failed"), 2);
}

#[tokio::test]
async fn a_subscription_gets_its_lock_and_hides_the_key_and_the_address() {
    assert_locks_and_hides_errors(ask_over_socket, "subscription").await;
}

#[tokio::test]
async fn a_loader_gets_its_lock_and_hides_the_key_and_the_address() {
    assert_locks_and_hides_errors(ask_over_http, "query").await;
}

#[tokio::test]
async fn the_socket_runs_no_mutation() {
    let mut service = Service::start(PROGRAM).await;
    service.finish_writes();
    let response = ask_over_socket(&service, r#"mutation { signUp(name: "ana") }"#).await;
    let message = &response["errors"][0]["message"];
    assert_eq!(message, "Schema is not configured for mutations.");
    assert_eq!(service.count("inserting"), 0);
}
