//! Clients that repeat their requests, with the header `Idempotency-Key`, over both frameworks.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lockruntime::web::IdempotencyKeys;
use lockruntime::{LockManager, OnInterrupted};
use tests::{RedisServer, timing};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The handlers' shared state, which counts how often they run.
#[derive(Clone, Default)]
struct Shared {
    runs: Arc<AtomicUsize>,
    /// How many slow handlers have started.
    slow: Arc<AtomicUsize>,
    finish: Arc<Notify>,
}

impl Shared {
    fn run(&self) -> usize {
        self.runs.fetch_add(1, Ordering::SeqCst) + 1
    }

    async fn run_slowly(&self) -> String {
        self.slow.fetch_add(1, Ordering::SeqCst);
        self.finish.notified().await;
        self.run().to_string()
    }

    async fn until_slow(&self, count: usize) {
        let started = || self.slow.load(Ordering::SeqCst) == count;
        timing::until("the handler starts", timing::timeout(), started).await;
    }
}

struct Answer {
    status: u16,
    head: String,
    content: String,
}

/// Sends a request over a new connection.
async fn send(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    content: &str,
) -> Answer {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let length = content.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n{content}"
    );
    stream
        .write_all(request.as_bytes())
        .await
        .expect("an open connection");
    let mut answer = Vec::new();
    let read = stream.read_to_end(&mut answer);
    timing::soon("the answer", read).await.expect("an answer");
    let answer = String::from_utf8(answer).expect("text");
    let (head, content) = answer.split_once("\r\n\r\n").expect("a head");
    Answer {
        status: head
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok())
            .expect("a status"),
        head: head.to_lowercase(),
        content: content.to_owned(),
    }
}

async fn over_axum(locks: LockManager, shared: Shared) -> SocketAddr {
    use axum::body::Body;
    use axum::extract::State;
    use axum::http::{StatusCode, request::Parts};
    use axum::routing::post;

    let user = |request: &Parts| {
        let user = request.headers.get("user");
        Some(format!("{user:?}"))
    };
    let pay = async |State(shared): State<Shared>, content: String| {
        let run = shared.run();
        (
            StatusCode::CREATED,
            [("receipt", run.to_string())],
            format!("{run}: {content} é"),
        )
    };
    let slow = async |State(shared): State<Shared>| shared.run_slowly().await;
    let fail =
        async |State(shared): State<Shared>| (StatusCode::BAD_GATEWAY, shared.run().to_string());
    let busy =
        async |State(shared): State<Shared>| (StatusCode::CONFLICT, shared.run().to_string());
    let streamed = |State(shared): State<Shared>| {
        let run = shared.run().to_string();
        let parts = futures_util::stream::iter([Ok::<_, std::io::Error>(run)]);
        Body::from_stream(parts)
    };
    let stream = async move |shared| streamed(shared);
    let compressed = async move |shared| ([("content-encoding", "identity")], streamed(shared));
    let router = axum::Router::new()
        .route("/pay", post(pay).put(pay))
        .route("/slow", post(slow))
        .route("/fail", post(fail))
        .route("/busy", post(busy))
        .route("/stream", post(stream))
        .route("/compressed", post(compressed))
        .layer(
            IdempotencyKeys::per_user(locks, DAY, user)
                .on_interrupted(OnInterrupted::Run)
                .required(),
        )
        .with_state(shared);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
        .await
        .expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    tokio::spawn(async { axum::serve(listener, router).await });
    address
}

async fn over_actix(locks: LockManager, shared: Shared) -> SocketAddr {
    use actix_web::web::{self, Bytes, Data};
    use actix_web::{App, HttpRequest, HttpResponse, HttpResponseBuilder, HttpServer};

    fn user(request: &HttpRequest) -> Option<String> {
        let user = request.headers().get("user");
        Some(format!("{user:?}"))
    }
    async fn pay(shared: Data<Shared>, content: String) -> HttpResponse {
        let run = shared.run();
        let mut answer = HttpResponse::Created();
        answer.insert_header(("receipt", run.to_string()));
        answer.body(format!("{run}: {content} é"))
    }
    async fn slow(shared: Data<Shared>) -> String {
        shared.run_slowly().await
    }
    async fn fail(shared: Data<Shared>) -> HttpResponse {
        HttpResponse::BadGateway().body(shared.run().to_string())
    }
    async fn busy(shared: Data<Shared>) -> HttpResponse {
        HttpResponse::Conflict().body(shared.run().to_string())
    }
    fn streamed(shared: &Shared, mut answer: HttpResponseBuilder) -> HttpResponse {
        let run = Bytes::from(shared.run().to_string());
        let parts = futures_util::stream::iter([Ok::<_, std::io::Error>(run)]);
        answer.streaming(parts)
    }
    async fn stream(shared: Data<Shared>) -> HttpResponse {
        streamed(&shared, HttpResponse::Ok())
    }
    async fn compressed(shared: Data<Shared>) -> HttpResponse {
        let mut answer = HttpResponse::Ok();
        answer.insert_header(("content-encoding", "identity"));
        streamed(&shared, answer)
    }
    let server = HttpServer::new(move || {
        App::new()
            .app_data(Data::new(shared.clone()))
            .route("/pay", web::post().to(pay))
            .route("/pay", web::put().to(pay))
            .route("/slow", web::post().to(slow))
            .route("/fail", web::post().to(fail))
            .route("/busy", web::post().to(busy))
            .route("/stream", web::post().to(stream))
            .route("/compressed", web::post().to(compressed))
            .wrap(
                IdempotencyKeys::per_user(locks.clone(), DAY, user)
                    .on_interrupted(OnInterrupted::Run)
                    .required(),
            )
    });
    let server = server
        .workers(1)
        // otherwise actix-web itself keeps a handler running after its client has gone
        .h1_allow_half_closed(false)
        .disable_signals()
        .bind((Ipv4Addr::LOCALHOST, 0));
    let server = server.expect("a free port");
    let address = *server.addrs().first().expect("a bound socket");
    tokio::spawn(server.run());
    address
}

/// All rows of the table in the docs of [`IdempotencyKeys`].
async fn check(address: SocketAddr, shared: &Shared) {
    let post = async |path, key, content| {
        let headers = format!("idempotency-key: {key}\r\n");
        send(address, "POST", path, &headers, content).await
    };
    let first = post("/pay", "\"8e03\"", "100").await;
    assert_eq!((first.status, &*first.content), (201, "1: 100 é"));
    assert!(
        !first.head.contains("idempotency-replayed"),
        "{}",
        first.head
    );
    for key in ["\"8e03\"", "8e03"] {
        let again = post("/pay", key, "100").await;
        assert_eq!((again.status, &*again.content), (201, "1: 100 é"));
        let head = again.head;
        assert!(
            head.contains("receipt: 1") && head.contains("idempotency-replayed: true"),
            "{head}"
        );
    }
    assert_eq!(post("/pay", "8e03", "200").await.status, 422);
    assert_eq!(post("/fail", "8e03", "100").await.status, 422);
    assert_eq!(post("/pay", "\"\"", "100").await.status, 400);
    assert_eq!(send(address, "POST", "/pay", "", "100").await.status, 400);
    let other_user = "idempotency-key: 8e03\r\nuser: bia\r\n";
    assert_eq!(
        send(address, "POST", "/pay", other_user, "100")
            .await
            .content,
        "2: 100 é"
    );
    assert_eq!(
        send(address, "PUT", "/pay", "", "100").await.content,
        "3: 100 é"
    );
    // the handler runs again only if its answer wasn't final
    let mut runs = 3;
    for (path, again) in [
        ("/fail", 1),
        ("/busy", 1),
        ("/stream", 0),
        ("/compressed", 0),
    ] {
        for more in [1, again] {
            runs += more;
            let content = post(path, path, "").await.content;
            assert!(content.contains(&runs.to_string()), "{path} {content}");
        }
    }

    let slow = post("/slow", "w", "");
    let meanwhile = async {
        shared.until_slow(1).await;
        let busy = post("/slow", "w", "").await;
        assert_eq!(busy.status, 409, "{}", busy.content);
        shared.finish.notify_one();
    };
    let (slow, ()) = tokio::join!(slow, meanwhile);
    assert_eq!((slow.status, &*slow.content), (200, "10"));
    assert_eq!(post("/slow", "w", "").await.content, "10");

    // a client that closes the connection while its handler runs, and comes back
    let gone = tokio::select! {
        answer = post("/slow", "gone", "") => Some(answer.content),
        () = shared.until_slow(2) => None,
    };
    assert_eq!(gone, None);
    assert_eq!(post("/slow", "gone", "").await.status, 409);
    shared.finish.notify_one();
    let back = async {
        loop {
            let answer = post("/slow", "gone", "").await;
            if answer.status != 409 {
                return answer;
            }
            timing::pass(timing::tick()).await;
        }
    };
    let back = timing::soon("the answer is stored", back).await;
    assert_eq!((back.status, &*back.content), (200, "11"));
    assert_eq!(shared.runs.load(Ordering::SeqCst), 11);
}

#[tokio::test]
async fn repeated_requests_get_the_first_answer_over_axum() {
    let (server, shared) = (RedisServer::start(), Shared::default());
    check(over_axum(server.manager(), shared.clone()).await, &shared).await;
}

#[tokio::test]
async fn repeated_requests_get_the_first_answer_over_actix() {
    let (server, shared) = (RedisServer::start(), Shared::default());
    check(over_actix(server.manager(), shared.clone()).await, &shared).await;
}
