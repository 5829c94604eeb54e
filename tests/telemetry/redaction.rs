//! What of a key may be seen.

use lockruntime::backend::InterruptedKey;
use lockruntime::{Event, LockError, LockManager, Redact, Resolution, distributed_lock};
use tests::fault::Proxy;
use tests::lookups::Lookups;
use tests::server::manager_builder;
use tests::{RedisServer, calls, logs, timing, wire};

#[distributed_lock(key = "tax:<number>", mode = "reject")]
async fn file(number: &str) -> Result<(), LockError> {
    timing::pass(timing::millis(1)).await;
    Ok(())
}

#[tokio::test]
async fn errors_and_logs_show_what_is_allowed() {
    let server = RedisServer::start();
    let secret = "390533447";
    for (redact, shown) in [
        (Redact::VALUES, "\"tax:<number>\""),
        (Redact::HASH, "\"tax:<number>#"),
        (Redact::NOTHING, "\"tax:390533447\""),
    ] {
        let locks = server.manager_builder().redact(redact).build().unwrap();
        let key = format!("tax:{secret}");
        let guard = locks
            .lock(lockruntime::raw(&key).template("tax:<number>"))
            .acquire()
            .await
            .unwrap();
        let error = locks.scope(file(secret)).await.unwrap_err();
        let (text, debug) = (format!("{error:#}"), format!("{error:?}"));
        assert!(text.contains(shown), "{text}");
        let hidden = redact != Redact::NOTHING;
        assert_eq!(text.contains(secret), !hidden, "{text}");
        assert_eq!(debug.contains(secret), !hidden, "{debug}");
        assert_eq!(error.key(), key, "the application itself may know");
        server
            .raw()
            .run::<()>(&["SET", &wire::record(&key), "foreign"]);
        timing::soon("the loss is noticed", guard.lost()).await;
        drop(guard);
        // what the server says of a foreign value names the key as well
        let error = locks.scope(file(secret)).await.unwrap_err();
        let chain = format!("{error:?} {error}");
        assert_eq!(chain.contains(secret), !hidden, "{chain}");
        server.raw().run::<()>(&["DEL", &wire::record(&key)]);
        let seen = logs::warnings_about(&[secret]).len();
        assert_eq!(seen, usize::from(!hidden), "{redact:?}");
    }
    let lost = logs::warnings_about(&["tax:<number>"]);
    assert_eq!(lost.len(), 2, "{lost:?}");
    let locks = LockManager::builder()
        .url("memory://")
        .redact(Redact::VALUES)
        .build()
        .unwrap();
    let empty = locks.lock("").acquire().await.unwrap_err();
    assert!(empty.to_string().contains("(none)"), "{empty}");
}

fn assert_redacted(error: &LockError, redact: Redact) {
    let text = format!("{error} {error:?}");
    let is_shown = text.contains("example.com");
    assert_eq!(is_shown, redact == Redact::NOTHING, "{text}");
}

#[tokio::test]
async fn every_method_that_takes_a_key_redacts_its_errors() {
    let mut server = RedisServer::start();
    server.kill();
    let key = "export:a@example.com";
    let guard = LockManager::memory().lock(key).acquire().await.unwrap();
    let owner = guard.owner_token();
    let ask = async || Ok::<_, ()>(Resolution::Done(()));
    let entry = |key| InterruptedKey::new(key, timing::timeout());
    for redact in [Redact::VALUES, Redact::HASH, Redact::NOTHING] {
        let builder = LockManager::builder().url(&server.url());
        let locks = builder.redact(redact).build().unwrap();
        for error in [
            locks.result_ttl(key).await.unwrap_err(),
            locks.mark_ttl(key).await.unwrap_err(),
            locks.forget_result(key).await.unwrap_err(),
            locks.snapshot(key).await.unwrap_err(),
            locks.evict(key, owner).await.unwrap_err(),
            locks.resolve(key, ask).await.unwrap_err(),
            locks.resolve(entry(key), ask).await.unwrap_err(),
            locks.lock(key).acquire().await.unwrap_err(),
            locks.lock_all([key]).acquire().await.unwrap_err(),
        ] {
            assert_redacted(&error, redact);
            assert_eq!(error.key(), key);
        }
        let invalid = locks.resolve(entry("{a@example.com}"), ask).await;
        assert!(!format!("{:?}", invalid.unwrap_err()).contains("example.com"));
    }
}

#[tokio::test]
async fn a_key_from_a_list_is_redacted_too() {
    let server = RedisServer::start();
    let listed = "export:%7Ba@example.com%7D";
    let foreign = ["RPUSH", &wire::record(listed), "foreign"];
    server.raw().run::<()>(&foreign);
    for redact in [Redact::VALUES, Redact::NOTHING] {
        let locks = server.manager_builder().redact(redact).build().unwrap();
        let key = lockruntime::LockKey::from_listed(listed).unwrap();
        let error = locks.snapshot(key).await.unwrap_err();
        assert_eq!(error.key(), listed);
        assert_redacted(&error, redact);
    }
}

/// The proxy makes the server's errors quote the key.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_renewal_or_release_hides_a_key_that_the_server_quotes() {
    const KEY: &str = "tax:8151";
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let (sender, mut failures) = tokio::sync::mpsc::unbounded_channel();
    let builder = manager_builder(&server.url_at(&proxy.address())).redact(Redact::VALUES);
    let builder = builder.on_event(move |event| {
        if let Event::RenewalFailed { error, .. } = event {
            sender.send(("renewal", format!("{error:?}"))).ok();
        } else if let Event::ReleaseFailed { error, .. } = event {
            sender.send(("release", format!("{error:?}"))).ok();
        }
    });
    let locks = builder.direct(false).build().unwrap();
    calls::connect(&locks).await;
    let request = locks.lock(lockruntime::raw(KEY).template("tax:<id>"));
    let mut guard = Some(request.acquire().await.unwrap());
    proxy.replace_in_replies("args beginning with", &format!("key {KEY} is bad"));
    proxy.refuse_requests(|request| request.is("EVALSHA"));
    for expected in ["renewal", "release"] {
        let error = loop {
            let (what, error) = timing::soon("it fails", failures.recv()).await.unwrap();
            if what == expected {
                break error;
            }
        };
        assert!(error.contains("tax:<id>"), "{error}");
        assert!(!error.contains(KEY), "{error}");
        drop(guard.take());
    }
}
