//! `IdempotencyKeys` after a handler that began and didn't end.

use std::future::{pending, ready};
use std::io;

use axum::body::Bytes;
use futures_util::{StreamExt, stream};
use lockruntime::{LockManager, OnInterrupted};
use tests::fault::Proxy;
use tests::lockctl::lockctl;
use tests::{RedisServer, logs, timing};

use crate::idempotency_site::{FRAMEWORKS, Framework, Reply, Seen, Settings, Site};

/// A site whose handler tells whether an earlier attempt was interrupted. It panics or fails if its header `end` says so.
async fn asking(framework: Framework, locks: LockManager, on_interrupted: OnInterrupted) -> Site {
    let handler = async |seen: Seen| {
        let status = match seen.header("end") {
            // without the panic hook, whose record other tests check
            "panic" => std::panic::resume_unwind(Box::new("a bug")),
            "error" => 502,
            _ => 200,
        };
        let locks = [seen.lock, lockruntime::current()];
        let told = locks.map(|lock| lock.expect("the key's lock").was_interrupted());
        Reply::whole(status, format!("{told:?}"))
    };
    let settings = Settings {
        on_interrupted: Some(on_interrupted),
        ..Settings::default()
    };
    Site::start(framework, locks, settings, handler).await
}

#[tokio::test]
async fn after_a_crash_the_handler_is_told_or_the_request_is_refused() {
    for framework in FRAMEWORKS {
        let server = RedisServer::start();
        let proxy = Proxy::before(&server.address());
        let locks = server.manager_at(&proxy.address());
        let dying = Site::start(framework, locks, Settings::default(), |_| pending()).await;
        let _first = dying.send("/", "k", &[], "").await;
        dying.until_runs(1).await;
        // to Redis, this is the same as the death of the first process
        proxy.black_hole();

        let refusing = asking(framework, server.manager(), OnInterrupted::Refuse).await;
        let refused = refusing.post_when_free("/", "k").await;
        refused.assert_problem(409, "urn:problem-type:lock-interrupted");
        assert_eq!(refused.header("retry-after"), None);

        let running = asking(framework, server.manager(), OnInterrupted::Run).await;
        let told = running.post_when_free("/", "k").await;
        assert_eq!(told.text(), "[true, true]");
        let again = refusing.post("/", "k", &[], "").await;
        again.assert_replay(200, told.body);
        assert_eq!(refusing.runs(), 0);
    }
}

#[tokio::test]
async fn a_mark_that_is_resolved_with_a_bare_done_keeps_the_handler_from_running() {
    for framework in FRAMEWORKS {
        let server = RedisServer::start();
        let locks = server.manager();
        let site = asking(framework, locks.clone(), OnInterrupted::Run).await;
        let panicked = site.send("/", "k", &["end: panic"], "").await;
        assert!(panicked.try_head().await.is_err());
        let list = async || locks.list_interrupted("*").await.unwrap().keys;
        timing::until_async("the key is free", async || !list().await.is_empty()).await;

        let key = list().await.remove(0).key;
        assert_eq!(lockctl(&server.url(), &["resolve", &key, "--done"]).code, 0);
        let retry = site.post("/", "k", &[], "").await;
        retry.assert_problem(500, "Already done");
        assert_eq!(site.runs(), 1);
    }
}

#[tokio::test]
async fn a_panic_leaves_a_mark_and_an_error_response_neither_sets_nor_clears_one() {
    for framework in FRAMEWORKS {
        let site = asking(framework, LockManager::memory(), OnInterrupted::Run).await;
        let fail = async || site.post("/", "k", &["end: error"], "").await.body;
        assert_eq!([fail().await, fail().await], [b"[false, false]"; 2]);
        let panicked = site.send("/", "k", &["end: panic"], "").await;
        assert!(panicked.try_head().await.is_err());
        assert_eq!([fail().await, fail().await], [b"[true, true]"; 2]);
    }
}

#[tokio::test]
async fn after_an_effect_a_status_that_is_not_stored_leaves_a_mark() {
    for framework in FRAMEWORKS {
        let handler = async |seen: Seen| {
            let effect = lockruntime::start_effect();
            let status = seen.header("status").parse().unwrap();
            if status == 429 {
                effect.did_not_happen();
            }
            Reply::whole(status, "")
        };
        let settings = Settings {
            on_interrupted: Some(OnInterrupted::Refuse),
            ..Settings::default()
        };
        let site = Site::start(framework, LockManager::memory(), settings, handler).await;
        let post = async |key, header| site.post("/", key, &[header], "").await;
        post("k", "status: 429").await.assert_fresh(429);
        post("k", "status: 504").await.assert_fresh(504);
        let refused = post("k", "status: 200").await;
        refused.assert_problem(409, "urn:problem-type:lock-interrupted");

        post("stored", "status: 402").await.assert_fresh(402);
        post("stored", "status: 200").await.assert_replay(402, "");
    }
}

#[tokio::test]
async fn only_a_rerun_after_an_interruption_logs_a_warning() {
    logs::listen();
    for framework in FRAMEWORKS {
        let handler = async |seen: Seen| match seen.run {
            2 => std::panic::resume_unwind(Box::new("a bug")),
            _ => Reply::whole(502, seen.lock.unwrap().key().to_string()),
        };
        let site = Site::start(
            framework,
            LockManager::memory(),
            Settings::default(),
            handler,
        )
        .await;
        let key = format!("rerun in {framework:?}");
        let lock = site.post("/", &key, &[], "").await;
        let reruns = || {
            logs::warnings_about(&[lock.text()])
                .concat()
                .matches("again after an interrupted")
                .count()
        };
        assert!(
            site.send("/", &key, &[], "")
                .await
                .try_head()
                .await
                .is_err()
        );
        assert_eq!(reruns(), 0);
        site.post_when_free("/", &key).await.assert_fresh(502);
        assert_eq!(reruns(), 1);
    }
}

#[tokio::test]
async fn a_shutdown_during_a_stream_does_not_let_the_handler_run_again() {
    for framework in FRAMEWORKS {
        let server = RedisServer::start();
        let locks = server.manager();
        let handler = |_| {
            let first = stream::iter([io::Result::Ok(Bytes::from("first"))]);
            ready(Reply::stream(None, first.chain(stream::pending())))
        };
        let leaving = Site::start(framework, locks.clone(), Settings::default(), handler).await;
        let mut first = leaving.send("/", "k", &[], "").await.head().await;
        assert_eq!(first.piece().await.unwrap(), b"first");
        locks.shutdown(timing::lease()).await;

        let next = asking(framework, server.manager(), OnInterrupted::Run).await;
        let again = next.post_when_free("/", "k").await;
        again.assert_problem(500, "urn:problem-type:lock-no-result");
        assert_eq!(next.runs(), 0);
    }
}

#[tokio::test]
async fn a_layer_that_refuses_starts_no_handler_on_a_redis_that_can_lose_its_data() {
    for framework in FRAMEWORKS {
        let server = RedisServer::start();
        let builder = || {
            tests::server::manager_builder(&server.url())
                .durability(lockruntime::Durability::Checked)
        };
        let refusing = asking(framework, builder().build().unwrap(), OnInterrupted::Refuse).await;
        let refused = refusing.post("/", "k", &[], "").await;
        refused.assert_problem(503, "urn:problem-type:lock-unavailable");
        assert_eq!(refused.header("retry-after"), None);
        assert_eq!(refusing.runs(), 0);

        // The refusal has left no mark.
        let running = asking(framework, builder().build().unwrap(), OnInterrupted::Run).await;
        let told = running.post_when_free("/", "k").await;
        assert_eq!(told.text(), "[false, false]");
        let replay = refusing.post("/", "k", &[], "").await;
        replay.assert_replay(200, told.body);
    }
}
