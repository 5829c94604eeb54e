//! The order of layers, as the guide to `Idempotency-Key` has it, and its example.

use std::net::{SocketAddr, TcpStream};
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use actix_web::dev::Service as _;
use actix_web::test::{TestRequest, init_service};
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{StatusCode, request::Parts};
use axum::middleware::{Next, from_fn};
use examples::Call;
use futures_util::FutureExt;
use lockruntime::web::{IdempotencyKeys, RunToEnd};
use lockruntime::{LockError, LockManager, OnInterrupted, distributed_lock};
use tests::server::Port;
use tests::{Child, logs, timing};
use tokio::sync::Notify;
use tower_service::Service as _;

use crate::client::Outcome;

tokio::task_local! {
    static TENANT: u32;
}

#[derive(Default)]
struct Books {
    charges: AtomicU32,
    charged: Notify,
    client_left: Notify,
}

impl Books {
    /// Needs a task-local value after its charge, and after the first client has left.
    async fn charge(&self) -> String {
        if self.charges.fetch_add(1, Ordering::SeqCst) == 0 {
            self.charged.notify_one();
            self.client_left.notified().await;
        }
        TENANT.get().to_string()
    }

    /// Drops a request after its charge, as a server does when the client resets its connection.
    async fn leave(&self, request: impl Future) {
        tokio::select! {
            _ = request => panic!("the request has ended too early"),
            () = self.charged.notified() => {}
        }
        self.client_left.notify_one();
    }
}

#[distributed_lock(
    key = "boleto:layers",
    once = "1h",
    on_interrupted = "run",
    ignore(books)
)]
async fn pay(books: Arc<Books>) -> Result<String, LockError> {
    Ok(books.charge().await)
}

async fn status(router: &Router) -> StatusCode {
    let request = Request::post("/").header("idempotency-key", "k");
    let response = router.clone().call(request.body(Body::empty()).unwrap());
    response.await.unwrap().status()
}

fn keys(locks: &LockManager) -> IdempotencyKeys<impl Fn(&Parts) -> String + Clone + use<>> {
    IdempotencyKeys::per_user(locks.clone(), timing::timeout() * 10, |_: &Parts| {
        Some("ana".to_owned())
    })
    .on_interrupted(OnInterrupted::Run)
}

/// One test for all cases, because it counts the lines of the process's log.
#[actix_web::test]
async fn run_to_end_keeps_the_task_local_values_inside_of_it_and_explains_a_panic_without_them() {
    logs::listen();
    let explanations = || logs::warnings_about(&["outside all layers except timeouts"]).len();
    for case in ["actix", "actix with keys", "axum", "axum with keys"] {
        for is_outside in [true, false] {
            let (books, locks, before) = (
                Arc::new(Books::default()),
                LockManager::memory(),
                explanations(),
            );
            let (own, layer) = (Arc::clone(&books), RunToEnd::new(locks.clone()));
            if case.starts_with("actix") {
                let has_keys = case != "actix";
                let keys = IdempotencyKeys::per_user(
                    locks,
                    timing::timeout() * 10,
                    |_: &actix_web::HttpRequest| Some("ana".to_owned()),
                )
                .on_interrupted(OnInterrupted::Run);
                let handler = actix_web::web::post().to(move || {
                    let books = Arc::clone(&own);
                    async move {
                        if has_keys {
                            Ok(books.charge().await)
                        } else {
                            pay(books).await
                        }
                    }
                });
                let placed =
                    |is_here| actix_web::middleware::Condition::new(is_here, layer.clone());
                let app = actix_web::App::new()
                    .route("/", handler)
                    .wrap(actix_web::middleware::Condition::new(has_keys, keys))
                    .wrap(placed(!is_outside))
                    .wrap_fn(|request, inner| TENANT.scope(7, inner.call(request)))
                    .wrap(placed(is_outside));
                let app = init_service(app).await;
                let request = || {
                    app.call(
                        TestRequest::post()
                            .insert_header(("idempotency-key", "k"))
                            .to_request(),
                    )
                };
                books.leave(request()).await;
                timing::until_async("a retry succeeds", || async {
                    request().await.unwrap().status() == 200
                })
                .await;
            } else {
                let router = match case {
                    "axum with keys" => Router::new()
                        .fallback(async move || own.charge().await)
                        .layer(keys(&locks)),
                    _ => Router::new()
                        .fallback(move || pay(own))
                        .layer(layer.clone()),
                };
                let mut router = router.layer(from_fn(|request: Request, next: Next| {
                    TENANT.scope(7, next.run(request))
                }));
                if is_outside {
                    router = router.layer(layer);
                }
                books.leave(status(&router)).await;
                timing::until_async("a retry succeeds", || async {
                    status(&router).await == 200
                })
                .await;
            }
            let seen = (
                books.charges.load(Ordering::SeqCst),
                explanations() - before,
            );
            assert_eq!(seen, if is_outside { (1, 0) } else { (2, 1) }, "{case}");
        }
    }
}

#[tokio::test]
async fn a_panic_refuses_the_retry_wherever_it_is_caught() {
    for is_outside in [true, false] {
        let count = Arc::new(AtomicU32::new(0));
        let own = Arc::clone(&count);
        let router = Router::new().fallback(async move || -> StatusCode {
            own.fetch_add(1, Ordering::SeqCst);
            resume_unwind(Box::new("a bug"))
        });
        let catch = from_fn(async |request: Request, next: Next| {
            let caught = AssertUnwindSafe(next.run(request)).catch_unwind().await;
            caught.map_err(|_panic| StatusCode::INTERNAL_SERVER_ERROR)
        });
        let keys = keys(&LockManager::memory()).on_interrupted(OnInterrupted::Refuse);
        let router = match is_outside {
            true => router.layer(keys).layer(catch),
            false => router.layer(catch).layer(keys),
        };
        assert_eq!(status(&router).await, 500);
        assert_eq!(status(&router).await, 409);
        assert_eq!(count.load(Ordering::SeqCst), 1);
    }
}

#[tokio::test]
async fn the_example_charges_once_for_each_user_and_key() {
    let port = Port::claim();
    let address = SocketAddr::from(([127, 0, 0, 1], port.number()));
    let mut command = Command::new(env!("CARGO_BIN_EXE_idempotency_layer"));
    command
        .arg(address.to_string())
        .env("CHARGE_MS", "1")
        .env_remove("LOCK_URL");
    let mut service = Child::start(command).unwrap();
    timing::until("it listens", timing::timeout(), || {
        TcpStream::connect(address).is_ok()
    })
    .await;
    let pay = async |headers: &[&str], cents: u32, status| {
        let json = format!(r#"{{"cents": {cents}}}"#);
        let call = Call::post_with(address, "/payments", headers, &json).await;
        call.unwrap().expect(status).await.content
    };
    let [anna, bruno, key] = [
        "authorization: Bearer anna",
        "authorization: Bearer bruno",
        "idempotency-key: 8e03",
    ];
    let first = pay(&[anna, key], 990, 200).await;
    assert_eq!(pay(&[anna, key], 990, 200).await, first);
    assert_ne!(pay(&[bruno, key], 990, 200).await, first);
    pay(&[anna, key], 5, 422).await;
    pay(&[anna], 990, 400).await;
    pay(&[key], 990, 401).await;
    service.terminate();
    assert!(service.wait().success());
}
