//! `IdempotencyKeys` with streams, large responses, bodies that break, and compression.

use std::future::ready;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, Request, request::Parts};
use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use futures_util::{Stream, StreamExt, stream};
use http_body_util::BodyExt;
use lockruntime::testing::TestLocks;
use lockruntime::web::IdempotencyKeys;
use lockruntime::{LockManager, OnInterrupted};
use tests::RedisServer;
use tokio::sync::Notify;
use tower_service::Service;

use crate::idempotency_site::{DAY, FRAMEWORKS, Framework, Reply, Seen, Settings, Site};

const NO_RESULT: &str = "urn:problem-type:lock-no-result";

/// A site with its own Redis, and a handler that doesn't wait.
async fn site(
    framework: Framework,
    largest_response: Option<usize>,
    handler: impl Fn(Seen) -> Reply + Send + Sync + 'static,
) -> (Site, RedisServer) {
    let server = RedisServer::start();
    let settings = Settings {
        largest_response,
        ..Settings::default()
    };
    let locks = server.manager_builder().lease(tests::timing::long_lease());
    let locks = locks.build().expect("a valid URL");
    let site = Site::start(framework, locks, settings, move |seen| ready(handler(seen)));
    (site.await, server)
}

fn pieces(bytes: Vec<u8>) -> impl Stream<Item = io::Result<Bytes>> + use<> {
    let pieces: Vec<_> = bytes.chunks(999).map(Bytes::copy_from_slice).collect();
    stream::iter(pieces).map(Ok)
}

/// "first ", and when the test allows it, what `last` returns.
fn paused<F: FnOnce() -> io::Result<Bytes>>(
    go_on: &Arc<Notify>,
    last: F,
) -> impl Stream<Item = io::Result<Bytes>> + use<F> {
    let go_on = Arc::clone(go_on);
    let last = async move {
        go_on.notified().await;
        last()
    };
    pieces(b"first ".into()).chain(stream::once(last))
}

/// An axum app without a server.
fn app(locks: LockManager, body: fn() -> Body) -> impl AsyncFnMut() -> axum::response::Response {
    let keys = IdempotencyKeys::per_user(locks, DAY, |_: &Parts| Some("ana".to_owned()))
        .on_interrupted(OnInterrupted::Run);
    let mut app = axum::Router::new()
        .fallback(move || ready(body()))
        .layer(keys);
    async move || {
        let request = Request::post("/").header("idempotency-key", "k");
        let Ok(response) = app.call(request.body(Body::empty()).expect("valid")).await;
        response
    }
}

#[tokio::test]
async fn a_body_that_a_layer_has_wrapped_is_replayed_with_its_trailers() {
    let mut post = app(LockManager::memory(), || {
        let trailers = HeaderMap::from_iter([("receipt".parse().unwrap(), 7.into())]);
        let wrapped = Body::from("paid").map_frame(|frame| frame);
        Body::new(wrapped.with_trailers(ready(Some(Ok(trailers)))))
    });
    for replayed in [false, true] {
        let response = post().await;
        let headers = response.headers();
        assert_eq!(headers.contains_key("idempotency-replayed"), replayed);
        let body = response.into_body().collect().await.unwrap();
        assert_eq!(body.trailers().unwrap()["receipt"], "7");
        assert_eq!(body.to_bytes(), "paid");
    }
}

/// The response is within its limit, but each of these bytes takes six in the storage. Redis closes the connection at such a value.
#[tokio::test]
async fn a_response_that_redis_does_not_take_counts_as_done() {
    let server = RedisServer::start();
    let limit = ["CONFIG", "SET", "proto-max-bulk-len", "1mb"];
    server.raw().run::<()>(&limit);
    let (locks, body) = (server.manager(), || Body::from(vec![1_u8; 200_000]));
    tests::calls::connect(&locks).await;
    let first = app(locks.clone(), body)().await;
    assert_eq!(first.status(), 200);
    first.into_body().collect().await.unwrap();
    // it returns when the manager has nothing left to send
    tests::timing::soon("the release is confirmed", locks.shutdown(DAY)).await;
    let other = server.manager();
    tests::calls::connect(&other).await;
    let again = app(other, body)().await.into_body().collect().await;
    let problem = again.unwrap().to_bytes();
    assert!(String::from_utf8_lossy(&problem).contains(NO_RESULT));
}

#[tokio::test]
async fn a_stream_reaches_its_client_while_it_is_recorded() {
    for framework in FRAMEWORKS {
        for length in [None, Some(10)] {
            let go_on = Arc::new(Notify::new());
            let waits = Arc::clone(&go_on);
            let handler = move |_| Reply::stream(length, paused(&waits, || Ok("last".into())));
            let (site, _server) = site(framework, None, handler).await;
            let mut first = site.send("/", "k", &[], "").await.head().await;
            assert_eq!(first.piece().await.unwrap(), b"first ");
            assert_eq!(site.post("/", "k", &[], "").await.status, 409);
            go_on.notify_one();
            first.read_to_end().await.unwrap();
            assert_eq!(first.text(), "last");
            // no 409 comes after the end of the first response
            let again = site.post("/", "k", &[], "").await;
            again.assert_replay(200, "first last");
            assert_eq!(site.runs(), 1);
        }
    }
}

#[tokio::test]
async fn a_stream_whose_client_leaves_is_recorded_to_its_end() {
    for framework in FRAMEWORKS {
        let go_on = Arc::new(Notify::new());
        let waits = Arc::clone(&go_on);
        let handler = move |_| Reply::stream(None, paused(&waits, || Ok("last".into())));
        let (site, _server) = site(framework, None, handler).await;
        drop(site.send("/", "k", &[], "").await.head().await);
        assert_eq!(site.post("/", "k", &[], "").await.status, 409);
        go_on.notify_one();
        let again = site.post_when_free("/", "k").await;
        again.assert_replay(200, "first last");
        assert_eq!(site.runs(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_stream_counts_as_done_30_s_after_its_client_has_left() {
    let locks = TestLocks::new();
    let mut post = app(locks.manager().clone(), || {
        Body::from_stream(stream::pending::<io::Result<Bytes>>())
    });
    let first = post().await;
    tokio::time::sleep(Duration::from_secs(100)).await;
    drop(first);
    for (seconds, status) in [(29, 409), (2, 500)] {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        assert_eq!(post().await.status(), status);
    }
}

#[tokio::test]
async fn a_body_that_breaks_does_not_let_the_handler_run_again() {
    let ends: [fn() -> io::Result<Bytes>; 2] = [
        || Err(io::Error::other("the disk is gone")),
        // without the panic hook, whose record other tests check
        || std::panic::resume_unwind(Box::new("a bug")),
    ];
    for framework in FRAMEWORKS {
        for (end, at_once) in ends.into_iter().flat_map(|end| [(end, false), (end, true)]) {
            let go_on = Arc::new(Notify::new());
            let waits = Arc::clone(&go_on);
            let handler = move |_| Reply::stream(None, paused(&waits, end));
            let (site, _server) = site(framework, None, handler).await;
            if at_once {
                go_on.notify_one();
            }
            let first = site.send("/", "k", &[], "").await.try_head().await;
            go_on.notify_one();
            let read = async { first?.read_to_end().await };
            assert!(read.await.is_err(), "the client sees the break");
            let again = site.post("/", "k", &[], "").await;
            again.assert_problem(500, NO_RESULT);
            assert_eq!(site.runs(), 1);
        }
    }
}

#[tokio::test]
async fn an_event_stream_runs_again() {
    for framework in FRAMEWORKS {
        let handler = |seen: Seen| {
            let events = pieces(format!("data: {}\n\n", seen.run).into());
            Reply::stream(None, events).with("content-type", "Text/Event-Stream; charset=utf-8")
        };
        let (site, _server) = site(framework, None, handler).await;
        for event in ["data: 1\n\n", "data: 2\n\n"] {
            assert_eq!(site.post("/", "k", &[], "").await.text(), event);
        }
    }
}

#[tokio::test]
async fn the_limit_counts_the_bytes_of_the_body_whatever_they_are() {
    let handler = |seen: Seen| {
        let number = |name| seen.header(name).parse::<usize>().unwrap();
        let body = vec![u8::try_from(number("byte")).unwrap(); number("length")];
        match &*seen.path {
            "/whole" => Reply::whole(200, body),
            _ => Reply::stream(None, pieces(body)),
        }
    };
    for framework in FRAMEWORKS {
        for (setting, limit) in [
            (Some(1_000), 1_000),
            (None, 256 << 10),
            (Some(300_000), 300_000),
        ] {
            let (site, _server) = site(framework, setting, handler).await;
            let mut runs = 0;
            for (path, byte) in [("/whole", 0), ("/whole", b'x'), ("/stream", 255)] {
                for length in [limit, limit + 1] {
                    runs += 1;
                    let headers = [&*format!("byte: {byte}"), &format!("length: {length}")];
                    let post = async || site.post(path, &runs.to_string(), &headers, "").await;
                    assert!(post().await.body == vec![byte; length]);
                    if length == limit {
                        post().await.assert_replay(200, vec![byte; length]);
                    } else {
                        post().await.assert_problem(500, NO_RESULT);
                    }
                    assert_eq!(site.runs(), runs);
                }
            }
        }
    }
}

#[tokio::test]
async fn an_endless_body_streams_and_is_dropped_when_its_client_leaves() {
    for framework in FRAMEWORKS {
        let alive = Arc::new(());
        let weak = Arc::downgrade(&alive);
        let handler = move |_| {
            let alive = weak.upgrade();
            let endless = stream::repeat_with(move || {
                assert!(alive.is_some());
                Ok(vec![7; 10_000].into())
            });
            Reply::stream(None, endless).with("content-encoding", "gzip")
        };
        let (site, _server) = site(framework, None, handler).await;
        let mut first = site.send("/", "k", &[], "").await.head().await;
        let mut length = 0;
        while length < 2 << 20 {
            length += first.piece().await.unwrap().len();
        }
        drop(first);
        let dropped = || Arc::strong_count(&alive) == 1;
        tests::timing::until("the body is dropped", tests::timing::timeout(), dropped).await;
        let again = site.post("/", "k", &[], "").await;
        again.assert_problem(500, NO_RESULT);
        assert_eq!(site.runs(), 1);
    }
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_response_of_1_gb_passes_in_a_process_below_100_mb() {
    const ALONE: &str = "LOCK_TEST_ALONE";
    // The other tests of this process need memory too, so this test starts itself again.
    if std::env::var_os(ALONE).is_none() {
        let name = "idempotency_bodies::a_response_of_1_gb_passes_in_a_process_below_100_mb";
        let mut alone = std::process::Command::new(std::env::current_exe().unwrap());
        let output = alone.args([name, "--nocapture"]).env(ALONE, "1").output();
        let output = output.unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        eprintln!("{log}");
        assert!(output.status.success() && log.contains("peak memory"));
        return;
    }
    const GB: u64 = 1_000_000_000;
    for framework in FRAMEWORKS {
        let handler = |seen: Seen| {
            let pieces = stream::repeat_with(|| Ok(vec![7; 1_000_000].into())).take(1_000);
            let length = (seen.path == "/known").then_some(GB);
            Reply::stream(length, pieces).with("content-encoding", "gzip")
        };
        let (site, _server) = site(framework, None, handler).await;
        for path in ["/known", "/unknown"] {
            let mut first = site.send(path, path, &[], "").await.head().await;
            let mut length = 0;
            while let more @ 1.. = first.piece().await.unwrap().len() {
                length += more as u64;
            }
            assert_eq!(length, GB);
            let again = site.post(path, path, &[], "").await;
            again.assert_problem(500, NO_RESULT);
        }
        assert_eq!(site.runs(), 2);
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let (_, peak) = status.split_once("VmHWM:").unwrap();
    let peak: u64 = peak.split_whitespace().next().unwrap().parse().unwrap();
    eprintln!("peak memory: {peak} KiB");
    assert!(peak * 1_024 < 100_000_000);
}

fn compress(encoding: &str, plain: &[u8]) -> io::Result<Vec<u8>> {
    if encoding == "gzip" {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(plain)?;
        return encoder.finish();
    }
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(plain)?;
    encoder.finish()
}

#[tokio::test]
async fn a_replay_has_an_encoding_that_its_client_can_read() {
    // as a compression layer does, it takes the first encoding that it is offered
    let handler = |seen: Seen| {
        let plain = vec![b'x'; seen.header("length").parse().unwrap()];
        match seen.header("accept-encoding").split(',').next().unwrap() {
            "identity" => Reply::whole(200, plain),
            encoding => Reply::stream(None, pieces(compress(encoding, &plain).unwrap()))
                .with("content-encoding", encoding),
        }
    };
    for framework in FRAMEWORKS {
        let (site, _server) = site(framework, None, handler).await;
        for (accepted, encoding, length) in [
            ("gzip", Some("gzip"), 10),
            ("deflate", Some("deflate"), 32 << 10),
            ("zstd, br, gzip", Some("gzip"), 1 << 20),
            ("br", None, 10),
        ] {
            let headers = [
                &*format!("accept-encoding: {accepted}"),
                &format!("length: {length}"),
            ];
            let first = site.post("/", accepted, &headers, "").await;
            assert_eq!(first.header("content-encoding"), encoding);
            let same = site.post("/", accepted, &headers, "").await;
            same.assert_replay(200, &first.body);
            assert_eq!(same.header("content-encoding"), encoding);
            for other in [&[][..], &["accept-encoding: br, gzip;q=0"]] {
                let plain = site.post("/", accepted, other, "").await;
                plain.assert_replay(200, vec![b'x'; length]);
                assert_eq!(plain.header("content-encoding"), None);
            }
        }
        assert_eq!(site.runs(), 4);
    }
}
