//! Tests the dashboard, which shows locks and queues live, through its router.

use std::net::SocketAddr;
use std::time::Duration;

use lockruntime::LockManager;
use lockruntime::web::Dashboard;
use serde_json::{Value, json};
use tests::{RedisServer, timing};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Serves a router until the test ends.
pub(crate) async fn serve(router: axum::Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    address
}

/// Sends a request, and returns the status and text of the response.
async fn request(address: SocketAddr, head: &str, content: &str) -> (u16, String) {
    request_from("same-origin", address, head, content).await
}

/// Sends a request as a browser does from a page of `site`.
async fn request_from(site: &str, address: SocketAddr, head: &str, content: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let length = content.len();
    let request = format!(
        "{head} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\nsec-fetch-site: {site}\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n{content}"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    timing::soon("the response", stream.read_to_string(&mut response))
        .await
        .unwrap();
    let status = response.split(' ').nth(1).unwrap().parse().unwrap();
    (status, response)
}

/// Polls as an open page does, until an update passes the check.
async fn poll(address: SocketAddr, path: &str, check: impl Fn(&Value) -> bool) -> Value {
    let polling = async {
        loop {
            let (_, response) = request(address, &format!("GET {path}"), "").await;
            assert!(response.contains("cache-control: no-store"), "{response}");
            let update = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
            if check(&update) {
                return update;
            }
            timing::pass(timing::millis(20)).await;
        }
    };
    timing::soon("the update", polling).await
}

#[tokio::test]
async fn the_page_stands_alone() {
    let address = serve(Dashboard::new(LockManager::memory()).into_router()).await;
    let (status, response) = request(address, "GET /", "").await;
    assert_eq!(status, 200);
    assert!(
        response.contains("content-security-policy: default-src 'none'"),
        "{response}"
    );
    let page = response.split_once("\r\n\r\n").unwrap().1;
    for elsewhere in [
        "http://",
        "https://",
        "//cdn",
        "@import",
        "<link rel=\"stylesheet\"",
    ] {
        assert!(!page.contains(elsewhere), "{elsewhere}");
    }
}

#[tokio::test]
async fn locks_appear_and_vanish() {
    let server = RedisServer::start();
    let locks = server.manager();
    let dashboard = Dashboard::new(server.manager()).into_router();
    let address = serve(axum::Router::new().nest("/admin/locks", dashboard)).await;
    let path = "/admin/locks/locks";
    let is_empty = |update: &Value| update["list"]["locks"] == json!([]);
    poll(address, path, is_empty).await;
    let guard = locks.lock("boleto:42").acquire().await.unwrap();
    let shown = poll(address, path, |it| {
        it["list"]["locks"][0]["key"] == "boleto:42"
    })
    .await;
    assert_eq!(shown["mayRelease"], false);
    let (status, response) = request(address, "GET /admin/locks/lock?key=boleto:42", "").await;
    assert_eq!(status, 200);
    assert!(
        response.contains(&guard.owner_token().to_string()),
        "{response}"
    );
    guard.release().await.unwrap();
    assert_eq!(
        poll(address, path, is_empty).await["list"]["overdue"],
        json!([])
    );
}

#[tokio::test]
async fn a_holder_that_stopped_renewing_is_remembered_once_it_has_gone() {
    let server = RedisServer::start();
    let locks = server.manager();
    let call = locks.lock("boleto:42").lease(Duration::from_secs(3_600));
    let _guard = call.acquire().await.unwrap();
    let record = tests::wire::record("boleto:42");
    server.raw().run::<()>(&["EXPIRE", &record, "600"]);
    let is_overdue = |it: &Value| it["list"]["locks"][0]["held"]["renewed"] == false;
    let address = serve(Dashboard::new(server.manager()).into_router()).await;
    assert_eq!(
        poll(address, "/locks", is_overdue).await["list"]["overdue"],
        json!([])
    );
    server.raw().run::<()>(&["DEL", &record]);
    poll(address, "/locks", |it| {
        it["list"]["overdue"][0]["key"] == "boleto:42"
    })
    .await;
}

#[tokio::test]
async fn the_details_belong_to_the_listed_key_and_not_to_its_other_reading() {
    let locks = LockManager::memory();
    let listed = locks.lock("5%").acquire().await.unwrap();
    let _other = locks.lock("5%25").acquire().await.unwrap();
    let address = serve(Dashboard::new(locks).into_router()).await;
    let (_, response) = request(address, "GET /lock?key=5%2525", "").await;
    assert!(
        response.contains(&listed.owner_token().to_string()),
        "{response}"
    );
}

#[tokio::test]
async fn a_listed_key_is_released_while_its_other_reading_is_held() {
    let locks = LockManager::memory();
    let listed = locks.lock("5%").acquire().await.unwrap();
    let _other = locks.lock("5%25").acquire().await.unwrap();
    let address = serve(Dashboard::new(locks.clone()).allow_release().into_router()).await;
    let release = json!({ "key": "5%25", "owner": listed.owner_token().to_string() });
    let (status, response) = request(address, "POST /release", &release.to_string()).await;
    assert_eq!(status, 200, "{response}");
    let left = locks.list("*").await.unwrap().locks;
    let keys: Vec<_> = left.iter().map(|lock| &lock.key).collect();
    assert_eq!(keys, ["5%2525"]);
}

#[tokio::test]
async fn a_services_own_page_names_no_other_system() {
    let server = RedisServer::start();
    let locks = server.manager();
    let _guard = locks.lock("boleto:42").acquire().await.unwrap();
    let url = format!("redis://{}?app=shop&env=qa", server.address());
    let address = serve(Dashboard::new(LockManager::from_url(&url).unwrap()).into_router()).await;
    let update = poll(address, "/locks", |it| it["list"].is_object()).await;
    assert_eq!(update["list"]["elsewhere"], json!([]));
}

#[tokio::test]
async fn a_nested_router_checks_the_host_of_its_own_paths_only() {
    use tower_service::Service;

    let dashboard = Dashboard::new(LockManager::memory()).allow_host("Ops.internal:8443");
    let router = axum::Router::new().route("/pay", axum::routing::get(async || ""));
    let mut router = router.nest("/admin", dashboard.into_router());
    for (host, path, status) in [
        ("evil.example", "/admin", 421),
        ("evil.example", "/admin/locks", 421),
        ("evil.example", "/admin/lock?key=a", 421),
        ("evil.example", "/admin/interrupted", 421),
        ("evil.example", "/pay", 200),
        ("ops.internal", "/admin/locks", 200),
        ("localhost:3000", "/admin/locks", 200),
    ] {
        // HTTP/2 has no Host header.
        let in_uri = axum::http::Request::get(format!("https://{host}{path}"));
        for request in [axum::http::Request::get(path).header("host", host), in_uri] {
            let response = router.call(request.body(axum::body::Body::empty()).unwrap());
            assert_eq!(response.await.unwrap().status(), status, "{host}{path}");
        }
    }
}

#[tokio::test]
async fn the_page_learns_its_backend_without_credentials_even_in_an_error() {
    let server = RedisServer::start();
    let url = format!("redis://nobody:secret@{}?app=shop&env=qa", server.address());
    let locks = LockManager::from_url(&url).unwrap();
    let address = serve(Dashboard::new(locks).into_router()).await;
    let update = poll(address, "/locks", |it| it["error"].is_string()).await;
    assert!(update["list"].is_null(), "{update}");
    assert_eq!(update["backend"], server.address());
    assert_eq!([&update["app"], &update["env"]], ["shop", "qa"]);
    assert!(!update.to_string().contains("secret"), "{update}");
}

#[tokio::test]
async fn interrupted_keys_are_served_with_their_gaps_and_an_error_is_no_empty_list() {
    let server = RedisServer::start();
    let raw = server.raw();
    let marks = |key| format!("{}:m", tests::wire::queue(key));
    let ends = (raw.time().as_millis() + 3_600_000).to_string();
    raw.run::<()>(&["ZADD", &marks("<b>1"), &ends, "ticket!"]);
    raw.run::<()>(&["SET", &marks("foreign"), "text"]);
    let address = serve(Dashboard::new(server.manager()).into_router()).await;
    let (status, response) = request(address, "GET /interrupted", "").await;
    assert_eq!(status, 200, "{response}");
    assert!(response.contains("content-type: application/json"));
    let list: Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
    assert_eq!(list["keys"][0]["key"], "<b>1");
    assert_eq!(list["gaps"].as_array().unwrap().len(), 1);

    let none = LockManager::from_url("none://?app=a&env=b").unwrap();
    let address = serve(Dashboard::new(none).into_router()).await;
    let (status, response) = request(address, "GET /interrupted", "").await;
    assert_eq!(status, 503);
    assert!(response.contains("has no marks"), "{response}");
}

#[tokio::test]
async fn it_is_read_only_by_default() {
    let locks = LockManager::memory();
    let guard = locks.lock("boleto:42").acquire().await.unwrap();
    let right = json!({ "key": "boleto:42", "owner": guard.owner_token().to_string() }).to_string();
    let wrong = json!({ "key": "boleto:42", "owner": "0".repeat(32) }).to_string();
    let reads = serve(Dashboard::new(locks.clone()).into_router()).await;
    let acts = serve(Dashboard::new(locks.clone()).allow_release().into_router()).await;
    assert_eq!(request(reads, "POST /release", &right).await.0, 403);
    assert_eq!(request(acts, "POST /release", &wrong).await.0, 409);
    for elsewhere in ["cross-site", "same-site"] {
        let (status, _) = request_from(elsewhere, acts, "POST /release", &right).await;
        assert_eq!(status, 403, "{elsewhere}");
    }
    assert!(guard.is_held());
    assert!(locks.snapshot("boleto:42").await.unwrap().held.is_some());
    assert_eq!(request(acts, "POST /release", &right).await.0, 200);
    assert!(locks.snapshot("boleto:42").await.unwrap().held.is_none());
    drop(guard);
}

/// Another site can't read the dashboard through a visitor's browser by resolving its own name to this machine (DNS rebinding).
#[test]
fn the_page_only_accepts_its_own_host_names() {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpStream;
    use std::process::{Command, Stdio};

    let mut command = Command::new(env!("CARGO_BIN_EXE_lockctl_with_page"));
    command
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .env("LOCK_URL", "memory://")
        .args(["serve", "--listen", "127.0.0.1:0"])
        .args(["--host", "ops.internal"]);
    let mut child = tests::Child::start(command).unwrap();
    let mut printed = BufReader::new(child.pipes().stdout.take().unwrap());
    let mut line = String::new();
    printed.read_line(&mut line).unwrap();
    let address = line.strip_prefix("http://").unwrap();
    let (address, _) = address.split_once('/').unwrap();
    let (_, port) = address.split_once(':').unwrap();
    for (host, status) in [
        (address, 200),
        (&*format!("localhost:{port}"), 200),
        ("ops.internal", 200),
        (&*format!("evil.example:{port}"), 421),
        ("", 421),
    ] {
        let mut stream = TcpStream::connect(address).unwrap();
        write!(
            stream,
            "GET / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n"
        )
        .unwrap();
        let response = std::io::read_to_string(stream).unwrap();
        let expected = format!("HTTP/1.1 {status}");
        assert!(response.starts_with(&expected), "{host}: {response}");
    }
    child.terminate();
    assert_eq!(child.wait().code(), Some(0));
}
