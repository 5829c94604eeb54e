//! Every caller of a key gets the result of `once` or of the layer, so only the first response has its cookies.

use std::time::Duration;

use actix_web::test::TestRequest;
use actix_web::{HttpResponse, Responder};
use axum::response::IntoResponse;
use lockruntime::{LockError, LockManager, OnInterrupted, distributed_lock};
use serde_json::{Value, json};
use tests::RedisServer;

use crate::idempotency_site::{FRAMEWORKS, Reply, Settings, Site};

#[distributed_lock(key = "cookie", once = "1h", on_interrupted = "run")]
async fn bare() -> impl IntoResponse {
    ([("set-cookie", "session=ana"), ("x-kept", "1")], "paid")
}

#[distributed_lock(key = "cookie", once = "1h", on_interrupted = "run")]
async fn in_result() -> Result<impl IntoResponse, LockError> {
    Ok(([("set-cookie", "session=ana"), ("x-kept", "1")], "paid"))
}

#[distributed_lock(key = "cookie", once = "1h", on_interrupted = "run")]
async fn as_value() -> Result<impl IntoResponse, LockError> {
    let headers = [("set-cookie", "session=ana"), ("x-kept", "1")];
    Ok((
        headers.map(|(name, value)| (name.to_owned(), value.to_owned())),
        (),
    ))
}

/// Stores `value` unless the key has a result, and returns what is stored.
async fn store(locks: &LockManager, value: Value) -> Value {
    let request = locks.lock("cookie").once(Duration::from_secs(60));
    let request = request.on_interrupted(OnInterrupted::Run);
    let done = request.run(async || Ok::<_, ()>(value)).await;
    done.unwrap().unwrap().value
}

async fn has_cookie(locks: &LockManager, call: impl Future<Output: IntoResponse>) -> bool {
    let response = locks.scope(call).await.into_response();
    assert!(response.headers().contains_key("x-kept"));
    response.headers().contains_key("set-cookie")
}

#[tokio::test]
async fn only_the_first_response_has_its_cookie() {
    macro_rules! check {
        ($($handler:ident),*) => {$(
            let locks = LockManager::memory();
            assert!(has_cookie(&locks, $handler()).await);
            assert!(!has_cookie(&locks, $handler()).await, stringify!($handler));
        )*};
    }
    check!(bare, in_result, as_value);
}

#[tokio::test]
async fn a_cookie_is_not_stored() {
    let locks = LockManager::memory();
    assert!(has_cookie(&locks, bare()).await);
    let stored = store(&locks, Value::Null).await.to_string();
    assert!(
        stored.contains("x-kept") && !stored.contains("session"),
        "{stored}"
    );
}

#[tokio::test]
async fn a_cookie_that_an_earlier_release_has_stored_is_not_replayed() {
    let locks = LockManager::memory();
    let headers = [
        ["set-cookie", "a=1"],
        ["set-cookie", "b=2"],
        ["x-kept", "1"],
    ];
    store(
        &locks,
        json!({ "status": 200, "headers": headers, "content": "paid" }),
    )
    .await;
    assert!(!has_cookie(&locks, bare()).await);
    assert!(!has_cookie(&locks, in_result()).await);
}

#[actix_web::test]
async fn only_the_first_response_of_actix_web_has_its_cookie() {
    #[distributed_lock(key = "cookie", once = "1h", on_interrupted = "run")]
    async fn pay() -> impl Responder {
        HttpResponse::Ok()
            .insert_header(("Set-Cookie", "session=ana"))
            .body("paid")
    }
    let locks = LockManager::memory();
    for is_first in [true, false] {
        let request = TestRequest::default().to_http_request();
        let response = locks.scope(pay()).await.respond_to(&request);
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers().contains_key("set-cookie"), is_first);
    }
}

#[tokio::test]
async fn the_layer_neither_stores_nor_replays_a_cookie() {
    for framework in FRAMEWORKS {
        let server = RedisServer::start();
        let handler = async |_| {
            let reply = Reply::whole(200, "paid").with("x-kept", "1");
            reply.with("set-cookie", "session=ana")
        };
        let site = Site::start(framework, server.manager(), Settings::default(), handler).await;
        let first = site.post("/", "k", &[], "").await;
        assert_eq!(first.header("set-cookie"), Some("session=ana"));
        let replay = site.post_when_free("/", "k").await;
        replay.assert_replay(200, "paid");
        assert_eq!(replay.header("set-cookie"), None);

        let raw = server.raw();
        let stored: String = raw.run(&["GET", &raw.keys("*:d")[0]]);
        assert!(
            stored.contains("x-kept") && !stored.contains("session"),
            "{stored}"
        );
    }
}

#[tokio::test]
async fn a_response_whose_body_was_updated_is_replayed_with_its_new_length() {
    #[distributed_lock(key = "length", once = "1h", on_interrupted = "run")]
    async fn with_length() -> impl IntoResponse {
        ([("content-length", "11")], "paid by ana")
    }

    let locks = LockManager::memory();
    drop(locks.scope(with_length()).await);
    let erase = |response: &mut Value| response["content"] = json!("paid");
    drop(locks.update_result("length", erase).await.unwrap());
    let response = locks.scope(with_length()).await.into_response();
    assert_eq!(response.headers()["content-length"], "4");
    let body = axum::body::to_bytes(response.into_body(), 100).await;
    assert_eq!(body.unwrap(), "paid");
}
