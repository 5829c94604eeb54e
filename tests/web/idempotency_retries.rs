//! `IdempotencyKeys` with what ordinary clients send, and what they change when they try again.

use std::future::{pending, ready};

use lockruntime::LockManager;
use tests::fault::Proxy;
use tests::{RedisServer, calls, timing};

use crate::idempotency_site::{FRAMEWORKS, Framework, Reply, Seen, Settings, Site};

/// A site whose handler returns the number of its run, with the status that the header `status` asks for.
async fn counting(framework: Framework, locks: LockManager, settings: Settings) -> Site {
    let handler = |seen: Seen| {
        let status = seen.header("status").parse().unwrap_or(200);
        ready(Reply::whole(status, seen.run.to_string()))
    };
    Site::start(framework, locks, settings, handler).await
}

#[tokio::test]
async fn every_key_that_the_draft_allows_works() {
    let long = "x".repeat(1_024);
    for framework in FRAMEWORKS {
        let site = counting(framework, LockManager::memory(), Settings::default()).await;
        for (run, (key, same)) in (1..).zip([
            (r#""order 17""#, "order 17"),
            (r#""order 17 ""#, r#""order 17 ""#),
            (r#""a\"b\\c""#, r#"a"b\c"#),
            (r#""a";version=2"#, "a"),
            (r#""a;b""#, "a;b"),
            (&format!("\"{long}\""), &long),
        ]) {
            assert_eq!(site.post("/", key, &[], "").await.text(), run.to_string());
            let again = site.post("/", same, &[], "").await;
            again.assert_replay(200, run.to_string());
        }
    }
}

#[tokio::test]
async fn a_form_with_a_new_boundary_is_the_same_request() {
    for framework in FRAMEWORKS {
        let server = RedisServer::start();
        let site = counting(framework, server.manager(), Settings::default()).await;
        let post = async |path, parameter: &str, note: &str| {
            let kind = format!("content-type: multipart/form-data; boundary={parameter}");
            let boundary = parameter.trim_matches('"');
            let field = "Content-Disposition: form-data; name=\"note\"";
            let form = format!("--{boundary}\r\n{field}\r\n\r\n{note}\r\n--{boundary}--\r\n");
            site.post(path, "k", &[&kind], &form).await
        };
        assert_eq!(post("/", "first", "slip --first").await.text(), "1");
        for boundary in ["first", "------other", "\"with space\""] {
            let again = post("/", boundary, "slip --first").await;
            again.assert_replay(200, "1");
        }
        assert_eq!(post("/", "other", "slip --other").await.status, 422);
        assert_eq!(post("/other", "other", "slip --first").await.status, 422);
        assert_eq!(site.runs(), 1);
    }
}

#[tokio::test]
async fn a_client_can_follow_a_redirect_or_correct_its_request() {
    for framework in FRAMEWORKS {
        let site = counting(framework, LockManager::memory(), Settings::default()).await;
        let redirects = [307, 308, 421, 426];
        let refusals = [401, 405, 406, 407, 411, 412, 413, 414, 415, 417, 428, 431];
        for status in redirects.into_iter().chain(refusals) {
            let (key, header) = (status.to_string(), format!("status: {status}"));
            assert_eq!(
                site.post("/old", &key, &[&header], "a").await.status,
                status
            );
            let corrected = site.post("/new", &key, &[], "b").await;
            assert_eq!(corrected.status, 200, "after {status}");
            let again = site.post("/new", &key, &[], "b").await;
            again.assert_replay(200, corrected.body);
        }
    }
}

#[tokio::test]
async fn a_status_that_can_follow_the_work_is_replayed() {
    for framework in FRAMEWORKS {
        let site = counting(framework, LockManager::memory(), Settings::default()).await;
        for status in [201, 302, 303, 400, 402, 403, 404, 422] {
            let (key, header) = (status.to_string(), format!("status: {status}"));
            let first = site.post("/", &key, &[&header], "").await;
            let again = site.post("/", &key, &[], "").await;
            again.assert_replay(status, first.body);
        }
    }
}

#[tokio::test]
async fn the_largest_request_is_a_setting() {
    for framework in FRAMEWORKS {
        for limit in [10, 2 << 20] {
            let settings = Settings {
                largest_request: Some(limit),
                ..Settings::default()
            };
            let site = counting(framework, LockManager::memory(), settings).await;
            let refused = site.post("/", "k", &[], &"x".repeat(limit + 1)).await;
            refused.assert_problem(413, &format!("must not exceed {limit} bytes"));
            let accepted = site.post("/", "k", &[], &"x".repeat(limit)).await;
            assert_eq!(accepted.text(), "1");
        }
    }
}

#[tokio::test]
async fn a_duplicate_is_told_to_come_back_in_a_second_and_waits_only_for_the_layers_lease() {
    for framework in FRAMEWORKS {
        let server = RedisServer::start();
        let proxy = Proxy::before(&server.address());
        let settings = Settings {
            lease: Some(timing::crash_lease()),
            ..Settings::default()
        };
        // the manager's lease is longer than the test waits
        let locks = tests::server::manager_builder(&server.url_at(&proxy.address()));
        let locks = locks.lease(timing::long_lease()).build().unwrap();
        let dying = Site::start(framework, locks, settings, |_| pending()).await;
        let other = counting(framework, server.manager(), settings).await;
        let _first = dying.send("/", "k", &[], "").await;
        dying.until_runs(1).await;
        let busy = other.post("/", "k", &[], "").await;
        assert_eq!((busy.status, busy.header("retry-after")), (409, Some("1")));
        // to Redis, this is the same as the death of the first process
        proxy.black_hole();
        assert_eq!(other.post_when_free("/", "k").await.text(), "1");
    }
}

#[tokio::test]
async fn a_handler_finds_the_lock_of_its_key_in_the_request_and_as_the_current_lock() {
    for framework in FRAMEWORKS {
        let handler = async |seen: Seen| {
            let (given, current) = (seen.lock.unwrap(), lockruntime::current().unwrap());
            assert_eq!(given.fencing_token(), current.fencing_token());
            Reply::whole(200, given.is_held().to_string())
        };
        let site = Site::start(
            framework,
            LockManager::memory(),
            Settings::default(),
            handler,
        );
        assert_eq!(site.await.post("/", "k", &[], "").await.text(), "true");
    }
}

#[tokio::test]
async fn a_new_key_takes_the_fast_paths_of_redis() {
    for framework in FRAMEWORKS {
        let server = RedisServer::start();
        let locks = calls::patient(server.manager_builder()).build().unwrap();
        calls::connect(&locks).await;
        let site = counting(framework, locks, Settings::default()).await;
        // The general scripts of `once` use ZRANGE to find when the last mark expires.
        let before = server.raw().calls("zrange");
        site.post("/", "new", &[], "").await.assert_fresh(200);
        let is_stored = || !server.raw().keys("*:d").is_empty();
        timing::until("the response is stored", timing::timeout(), is_stored).await;
        assert_eq!(server.raw().calls("zrange"), before);
    }
}
