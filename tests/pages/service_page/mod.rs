//! The page "Lock a function": its two examples, and its recipes for error types.

// These bring their own unit tests.
#[path = "../../../examples/actix_service.rs"]
#[allow(
    dead_code,
    clippy::allow_attributes,
    reason = "only its `main` uses the routes"
)]
mod actix_service;
#[path = "../../../examples/axum_service.rs"]
#[expect(dead_code, reason = "its `main` runs as a program")]
mod axum_service;
mod names;
mod on_actix;
mod on_axum;
mod with_clone;

use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use examples::{Call, Response};
use lockruntime::web::{IdempotencyKeys, RunToEnd};
use lockruntime::{LockManager, OnInterrupted};
use tests::page::Page;
use tests::server::Port;
use tests::{Child, RedisServer, timing};

const RECIPES: [&str; 4] = ["/enum", "/clone", "/struct", "/wrapper"];
const HOUR: Duration = Duration::from_hours(1);

/// Serves the recipes in both frameworks. The layers would store any status, and have their own
/// backend, so that an outage only hits the handlers.
async fn serve_recipes(locks: &LockManager) -> [SocketAddr; 2] {
    let layer = RunToEnd::new(locks.clone());
    let user = |_: &axum::http::request::Parts| Some("user".to_owned());
    let router = axum::Router::new()
        .route("/enum", axum::routing::post(on_axum::with_enum))
        .route("/clone", axum::routing::post(with_clone::pay))
        .route("/struct", axum::routing::post(on_axum::with_struct))
        .route("/wrapper", axum::routing::post(on_axum::with_wrapper))
        .layer(layer.clone())
        .layer(
            IdempotencyKeys::per_user(LockManager::memory(), HOUR, user)
                .on_interrupted(OnInterrupted::Run)
                .store_if(|_, _| true),
        );
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let axum_address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, router).into_future());

    let server = actix_web::HttpServer::new(move || {
        let user = |_: &actix_web::HttpRequest| Some("user".to_owned());
        actix_web::App::new()
            .route("/enum", actix_web::web::to(on_actix::with_enum))
            .route("/clone", actix_web::web::to(on_actix::with_clone))
            .route("/struct", actix_web::web::to(on_actix::with_struct))
            .route("/wrapper", actix_web::web::to(on_actix::with_wrapper))
            .wrap(layer.clone())
            .wrap(
                IdempotencyKeys::per_user(LockManager::memory(), HOUR, user)
                    .on_interrupted(OnInterrupted::Run)
                    .store_if(|_, _| true),
            )
    });
    let server = server
        .workers(1)
        .disable_signals()
        .bind("127.0.0.1:0")
        .unwrap();
    let actix_address = server.addrs().remove(0);
    tokio::spawn(server.run());
    [axum_address, actix_address]
}

async fn post(address: SocketAddr, path: &str) -> Response {
    let key = format!("Idempotency-Key: {path}");
    let call = Call::post_with(address, path, &[&key], "").await.unwrap();
    timing::soon("it responds", call.response()).await.unwrap()
}

#[tokio::test]
async fn each_recipe_answers_a_busy_lock_with_a_409_that_is_not_stored() {
    let locks = LockManager::memory();
    for address in serve_recipes(&locks).await {
        for recipe in RECIPES {
            let guard = locks.lock("boleto:secret").acquire().await.unwrap();
            let busy = post(address, recipe).await;
            assert_eq!(busy.status, 409, "{recipe}");
            assert!(busy.content.contains("didn't start"), "{busy:?}");
            assert!(!busy.content.contains("secret"), "{busy:?}");
            guard.release().await.unwrap();
            assert_eq!(post(address, recipe).await.status, 200, "{recipe}");
        }
    }
}

#[tokio::test]
async fn each_recipe_answers_an_outage_with_a_503_without_the_address() {
    let mut redis = RedisServer::start_durable();
    redis.kill();
    for address in serve_recipes(&redis.manager()).await {
        for recipe in RECIPES {
            let outage = post(address, recipe).await;
            assert_eq!(outage.status, 503, "{recipe}");
            for private in ["secret", "127.0.0.1"] {
                assert!(!outage.content.contains(private), "{outage:?}");
            }
        }
    }
}

async fn start(program: &str, redis: &RedisServer) -> (Child, SocketAddr) {
    let port = Port::claim();
    let address = SocketAddr::from(([127, 0, 0, 1], port.number()));
    let mut command = Command::new(program);
    command
        .env("LOCK_URL", redis.url())
        .env("ADDRESS", address.to_string())
        .stdout(Stdio::null());
    let child = Child::start(command).unwrap();
    let listens = || TcpStream::connect(address).is_ok();
    timing::until("it listens", timing::timeout(), listens).await;
    (child, address)
}

#[tokio::test]
async fn the_two_examples_take_turns() {
    let redis = RedisServer::start_durable();
    let (_axum, first) = start(env!("CARGO_BIN_EXE_axum_service"), &redis).await;
    let (_actix, second) = start(env!("CARGO_BIN_EXE_actix_service"), &redis).await;
    let started = Instant::now();
    let path = "/boletos/42/pay";
    let responses = tokio::join!(post(first, path), post(second, path));
    assert_eq!([responses.0.status, responses.1.status], [200, 200]);
    assert!(started.elapsed() >= Duration::from_secs(2), "they overlap");
}

#[test]
fn all_code_of_the_page_is_tested() {
    let axum = "examples/axum_service.rs";
    let axum_recipes = "tests/pages/service_page/on_axum.rs";
    Page::read("lockruntime/src/docs/guide/service.md")
        .and_page("lockruntime/src/docs/errors.md")
        .file(axum)
        .excerpt("examples/actix_service.rs", "let locks", 8)
        .excerpt("tests/pages/service_page/with_clone.rs", "impl From", 7)
        .excerpt(axum_recipes, "impl From<LockError>", 6)
        .excerpt(axum_recipes, "let error", 4)
        .excerpt(
            "tests/pages/service_page/on_actix.rs",
            "if let Some(error)",
            3,
        )
        .assert_same();
}
