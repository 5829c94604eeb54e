//! Servers that can't hold locks. Each problem has its own error with the address and the solution, and the function doesn't run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join_all;
use lockruntime::{BackendErrorKind, LockError, LockManager};
use tests::calls::{count_in_turn, count_or_not};
use tests::fault::Proxy;
use tests::server::{Port, Settings, lock_url, manager_builder};
use tests::{RedisServer, logs, timing, wire};

/// The errors of both modes. Checks that the function didn't run.
async fn refused(manager: &LockManager, id: &str) -> [LockError; 2] {
    let count = Arc::new(AtomicU64::new(0));
    let reject = timing::soon(
        "the call returns",
        manager.scope(count_or_not(id, Arc::clone(&count))),
    )
    .await;
    let queue = timing::soon(
        "the call returns",
        manager.scope(count_in_turn(id, Arc::clone(&count))),
    )
    .await;
    assert_eq!(count.load(Ordering::SeqCst), 0);
    [reject.unwrap_err(), queue.unwrap_err()]
}

/// Panics unless the text contains every word.
#[track_caller]
fn assert_mentions(error: &LockError, words: &[&str]) {
    let text = format!("{error:#}");
    for word in words {
        assert!(
            text.to_lowercase().contains(&word.to_lowercase()),
            "{word:?} is not in {text:?}"
        );
    }
}

#[tokio::test]
async fn an_unreachable_server() {
    let port = Port::claim();
    let address = format!("127.0.0.1:{}", port.number());
    let manager = manager_builder(&lock_url("", &address)).build().unwrap();
    for error in refused(&manager, "unreachable").await {
        let LockError::Backend { source, .. } = &error else {
            panic!("{error:?}")
        };
        assert_eq!(source.kind(), BackendErrorKind::Unreachable, "{error}");
        assert!(error.is_safe_to_retry());
        assert_mentions(&error, &[&address]);
        assert!(!format!("{error:#}").contains("proxy"), "{error}");
    }
}

#[tokio::test]
async fn a_proxy_without_its_server_is_named_whether_it_closes_or_stays_silent() {
    let port = Port::claim();
    let server = format!("127.0.0.1:{}", port.number());
    let closing = Proxy::before(&server);
    let silent = Proxy::before(&server);
    silent.black_hole();
    let check = async |url: String| {
        let locks = manager_builder(&url).build().unwrap();
        let error = locks.health().await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Unreachable, "{error}");
        let text = format!("{error:#}");
        assert!(text.contains("proxy in front of"), "{url}: {text}");
    };
    let urls = [closing.address(), silent.address()].map(|address| {
        [
            format!("redis://{address}"),
            format!("redis://{address}?protocol=2"),
            format!("redis://:word@{address}?protocol=2"),
            format!("rediss://{address}"),
            format!("redis+cluster://{address}"),
            format!("redis+sentinel://{address}/main"),
        ]
    });
    join_all(urls.concat().into_iter().map(check)).await;
}

#[tokio::test]
async fn a_wrong_password() {
    let server = RedisServer::with(Settings::default().password("right"));
    for credentials in [":wrong@", "nobody:right@", ""] {
        let manager = manager_builder(&lock_url(credentials, &server.address()))
            .build()
            .unwrap();
        for error in refused(&manager, "password").await {
            assert!(
                matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::Permission),
                "{error:?}"
            );
            assert!(!error.is_safe_to_retry());
            assert_mentions(&error, &[&server.address(), "authentication failed"]);
            assert!(
                !format!("{error:#}").contains("wrong") || credentials != ":wrong@",
                "the password stands in {error}"
            );
        }
    }
    // the same server with the right password
    let manager = server.manager();
    manager
        .lock("boleto:password")
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
}

/// If a lock's key contains a foreign string or list, the error says so, and the value isn't changed.
#[tokio::test]
async fn a_foreign_value_at_our_key() {
    let server = RedisServer::start();
    let (manager, raw) = (server.manager(), server.raw());
    let record = wire::record("boleto:foreign");
    for fill in [
        &["SET", record.as_str(), "theirs"][..],
        &["RPUSH", record.as_str(), "theirs"],
        &["HSET", record.as_str(), "a", "b"],
    ] {
        raw.run::<()>(fill);
        let before: Vec<u8> = raw.run(&["DUMP", &record]);
        for error in refused(&manager, "foreign").await {
            let LockError::Backend { source, .. } = &error else {
                panic!("{error:?}")
            };
            assert_eq!(source.kind(), BackendErrorKind::Foreign, "{error}");
            assert!(!error.is_safe_to_retry());
            assert_mentions(&error, &[&server.address(), "boleto:foreign", "delete"]);
        }
        assert_eq!(raw.run::<Vec<u8>>(&["DUMP", &record]), before);
        assert_eq!(raw.run::<i64>(&["PTTL", &record]), -1, "it got an expiry");
        raw.run::<()>(&["DEL", &record]);
    }
    manager
        .lock("boleto:foreign")
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    assert_eq!(logs::panics(), Vec::<String>::new());
}

#[tokio::test]
async fn a_foreign_value_ends_the_wait_of_a_queued_call() {
    let (server, key) = (RedisServer::start(), "boleto:overwritten");
    let (locks, raw) = (server.manager(), server.raw());
    let _holder = locks.lock(key).acquire().await.unwrap();
    let overwrite = async {
        timing::until("it waits", timing::timeout(), || raw.has(&wire::queue(key))).await;
        raw.run::<()>(&["SET", &wire::record(key), "not a lock"]);
    };
    let waiter = timing::soon("the wait ends", locks.lock(key).acquire());
    let error = tokio::join!(waiter, overwrite).0.unwrap_err();
    let LockError::Backend { source, .. } = error else {
        panic!("{error}")
    };
    assert_eq!(source.kind(), BackendErrorKind::Foreign);
}

#[tokio::test]
async fn a_url_that_does_not_fit_its_server_is_told_what_to_write() {
    let server = RedisServer::with(Settings::default().line("user locks on >a%41 +@all ~*"));
    let address = server.address();
    for (url, cure) in [
        (format!("redis://locks:a%41@{address}"), "as %25"),
        (format!("redis://locks:a%41@{address}?protocol=2"), "as %25"),
        (format!("redis+cluster://{address}"), "remove +cluster"),
        (
            format!("redis+sentinel://{address}/main"),
            "isn't a sentinel",
        ),
    ] {
        let seen = tests::lockctl::lockctl(&url, &["ls", "--app=a", "--env=b"]);
        assert!(seen.complaints.contains(cure), "{url}: {seen:?}");
    }
}
