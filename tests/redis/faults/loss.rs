//! Locks that are lost, or released twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use lockruntime::{LockError, LossReason};
use tests::calls::connect;
use tests::fault::{Close, Flow, Proxy};
use tests::server::{Raw, Seen};
use tests::wire::Verb;
use tests::{RedisServer, tidy, timing, wire};

/// The end of the old holder.
#[derive(Clone, Copy, Debug)]
enum End {
    Value,
    Error,
    Panic,
    Cancelled,
}

/// An operator deletes the key, and another caller acquires it. However the old holder ends, the new holder keeps its lock.
#[tokio::test]
async fn an_old_holder_never_releases_the_lock_of_a_new_one() {
    let server = RedisServer::start();
    let (old, new, raw) = (server.manager(), server.manager(), server.raw());
    let monitor = server.monitor();
    for end in [End::Value, End::Error, End::Panic, End::Cancelled] {
        let key = format!("boleto:old-holder-{end:?}");
        let record = wire::record(&key);
        let (begin, begun) = tokio::sync::oneshot::channel();
        let (finish, finished) = tokio::sync::oneshot::channel::<()>();
        let call = tokio::spawn({
            let (old, key) = (old.clone(), key.clone());
            async move {
                let body = async || {
                    begin.send(()).unwrap();
                    finished.await.unwrap();
                    match end {
                        End::Value | End::Cancelled => Ok(7),
                        End::Error => Err("declined"),
                        End::Panic => panic!("this panic belongs to the test"),
                    }
                };
                // so long that the old holder sends no renewal
                old.lock(lockruntime::raw(&key))
                    .lease(timing::long_lease())
                    .run(body)
                    .await
            }
        });
        begun.await.unwrap();
        raw.run::<()>(&["DEL", &record]);
        let guard = new
            .lock(lockruntime::raw(&key))
            .lease(timing::long_lease())
            .acquire()
            .await
            .unwrap();
        let start = Instant::now();
        let (before, left) = (
            raw.run::<String>(&["GET", &record]),
            raw.left(&record).unwrap(),
        );
        let ending = monitor.mark();
        if matches!(end, End::Cancelled) {
            call.abort();
        } else {
            finish.send(()).unwrap();
        }
        let ended = call.await;
        match end {
            End::Value => assert_eq!(ended.unwrap().unwrap(), Ok(7)),
            End::Error => assert_eq!(ended.unwrap().unwrap(), Err("declined")),
            End::Panic => assert!(ended.unwrap_err().is_panic()),
            End::Cancelled => assert!(ended.unwrap_err().is_cancelled()),
        }
        timing::until("its release has come", timing::timeout(), || {
            let seen = monitor.since(ending);
            seen.iter()
                .any(|seen| Verb::of_seen(seen) == Some(Verb::Release) && seen.has(&record))
        })
        .await;
        assert_eq!(raw.run::<String>(&["GET", &record]), before);
        let now = raw.left(&record).unwrap();
        assert!(
            now <= left && now + start.elapsed() + timing::millis(2) >= left,
            "{left:?} became {now:?}"
        );
        assert!(guard.is_held());
        guard.release().await.unwrap();
    }
    tidy::end(&server, "boleto:old-holder", timing::lease(), 4).await;
}

/// The same while the old holder still runs. It notices with its next renewal, which doesn't affect the new holder.
#[tokio::test]
async fn a_holder_learns_with_its_next_renewal_that_its_lock_was_taken() {
    let server = RedisServer::start();
    let (old, new, raw) = (server.manager(), server.manager(), server.raw());
    let record = wire::record("boleto:running-old-holder");
    let (begin, begun) = tokio::sync::oneshot::channel();
    let call = tokio::spawn(async move {
        let body = async || {
            begin.send(()).unwrap();
            std::future::pending::<()>().await;
        };
        old.lock("boleto:running-old-holder").run(body).await
    });
    begun.await.unwrap();
    raw.run::<()>(&["DEL", &record]);
    let guard = new
        .lock("boleto:running-old-holder")
        .lease(timing::long_lease())
        .acquire()
        .await
        .unwrap();
    let before = raw.run::<String>(&["GET", &record]);
    let error = timing::soon("the old holder is notified", call)
        .await
        .unwrap()
        .unwrap_err();
    assert!(
        matches!(
            error,
            LockError::Lost {
                reason: LossReason::Taken,
                ..
            }
        ),
        "{error:?}"
    );
    assert_eq!(raw.run::<String>(&["GET", &record]), before);
    guard.release().await.unwrap();
    tidy::end(&server, "boleto:running-old-holder", timing::lease(), 1).await;
}

/// Renewals arrive two leases late, after somebody else has held and released the lock. They don't create the lock again.
#[tokio::test]
async fn a_late_renewal_does_not_revive_a_lost_lock() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let (far, near, raw) = (
        server.manager_at(&proxy.address()),
        server.manager(),
        server.raw(),
    );
    let monitor = server.monitor();
    let start = monitor.mark();
    let record = wire::record("boleto:late-renewal");
    let ticks = Arc::new(AtomicU64::new(0));
    let call = tokio::spawn({
        let ticks = Arc::clone(&ticks);
        async move {
            let body = async || {
                loop {
                    ticks.fetch_add(1, Ordering::SeqCst);
                    timing::pass(timing::millis(1)).await;
                }
            };
            far.lock("boleto:late-renewal")
                .run(body)
                .await
                .map(|(): ()| ())
        }
    });
    // the server must know the script, or the late call would do nothing anyway
    let renewed = || wire::renewals(&monitor.since(start), "boleto:late-renewal") > 0;
    timing::until("the lock is renewed", timing::timeout(), renewed).await;
    proxy.flow(Flow::Hold, Flow::Pass);
    let held = Instant::now();
    // when this call gets the lock, the first function must have ended
    let at_entry = near
        .lock("boleto:late-renewal")
        .run(async || ticks.load(Ordering::SeqCst))
        .await
        .unwrap();
    let error = timing::soon("the first call returns", call)
        .await
        .unwrap()
        .unwrap_err();
    assert!(error.is_lost(), "{error:?}");
    assert_eq!(
        ticks.load(Ordering::SeqCst),
        at_entry,
        "the first body overlapped the second"
    );
    timing::pass((timing::lease() * 2).saturating_sub(held.elapsed())).await;
    assert!(!raw.has(&record));
    let open = monitor.mark();
    proxy.heal();
    let renewed = || wire::executed(&monitor.since(open), Verb::Renew) > 0;
    timing::until("the late renewals are executed", timing::timeout(), renewed).await;
    // not even until the late release arrives
    let set = |seen: &Seen| seen.by_script && seen.name() == "set" && seen.has(&record);
    let late = monitor.since(open);
    assert!(
        !late.iter().any(set),
        "a late renewal created {record}: {late:?}"
    );
    assert!(!raw.has(&record));
    tidy::end(&server, "boleto:late-renewal", timing::lease(), 1).await;
}

/// The server is paused. After half a lease, the lock is kept. After one and a half leases, the function is stopped before the server
/// continues, and late replies don't change that.
#[tokio::test]
async fn a_lock_outlives_a_short_pause_of_its_server_but_no_long_one() {
    let mut server = RedisServer::start();
    let (manager, lease) = (server.manager(), timing::lease());
    connect(&manager).await;
    let guard = manager
        .lock("boleto:server-paused")
        .acquire()
        .await
        .unwrap();
    server.pause();
    timing::pass(lease / 2).await;
    assert!(guard.is_held());
    server.resume();
    // still held after two more renewals
    timing::pass(lease).await;
    assert!(guard.is_held());
    guard.release().await.unwrap();

    let ticks = Arc::new(AtomicU64::new(0));
    let call = tokio::spawn({
        let (manager, ticks) = (manager.clone(), Arc::clone(&ticks));
        async move {
            let body = async || {
                loop {
                    ticks.fetch_add(1, Ordering::SeqCst);
                    timing::pass(timing::millis(1)).await;
                }
            };
            manager
                .lock("boleto:server-paused")
                .run(body)
                .await
                .map(|(): ()| ())
        }
    });
    timing::until("the body runs", timing::timeout(), || {
        ticks.load(Ordering::SeqCst) > 0
    })
    .await;
    server.pause();
    let start = Instant::now();
    let error = timing::soon("the call returns", call)
        .await
        .unwrap()
        .unwrap_err();
    assert!(error.is_lost(), "{error:?}");
    let ended = ticks.load(Ordering::SeqCst);
    timing::pass((lease * 3 / 2).saturating_sub(start.elapsed())).await;
    server.resume();
    assert_free_for_good(&server.raw(), "boleto:server-paused").await;
    assert_eq!(ticks.load(Ordering::SeqCst), ended);
    tidy::end(&server, "boleto:server-paused", lease, 1).await;
}

/// Waits until the key is gone, and checks that it doesn't come back within a lease.
async fn assert_free_for_good(raw: &Raw, key: &str) {
    let record = wire::record(key);
    timing::until("the key goes", timing::timeout(), || !raw.has(&record)).await;
    let start = Instant::now();
    while start.elapsed() < timing::lease() {
        assert!(!raw.has(&record), "{record} came back");
        timing::pass(timing::tick()).await;
    }
}

/// However a lock was lost or dropped, the same key can be locked again: by the same task, another task, or another runtime.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_can_be_locked_again_however_its_lock_ended() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let (manager, raw) = (server.manager_at(&proxy.address()), server.raw());
    let record = wire::record("boleto:locked-again");
    for loss in ["deleted", "expired", "release failed"] {
        for api in ["same task", "another task", "another runtime"] {
            // a lock whose release failed must not just expire
            let lease = if loss == "release failed" {
                timing::long_lease()
            } else {
                timing::short_lease()
            };
            let lock = manager.lock("boleto:locked-again").lease(lease);
            let guard = lock.acquire().await.unwrap();
            match loss {
                "deleted" => {
                    raw.run::<()>(&["DEL", &record]);
                    timing::soon("the loss is reported", guard.lost()).await;
                }
                "expired" => {
                    proxy.black_hole();
                    timing::soon("the loss is reported", guard.lost()).await;
                    timing::until("the server's lease ends", timing::timeout(), || {
                        !raw.has(&record)
                    })
                    .await;
                    proxy.heal();
                }
                _ => {
                    let release = |request: &_| Verb::of(request) == Some(Verb::Release);
                    let mut lost = proxy.swallow_request(release, Some(Close::Reset));
                    // the guard is dropped, and its first release is lost
                    drop(guard);
                    timing::soon("the release is lost", lost.sprung()).await;
                }
            }
            let again = {
                let manager = manager.clone();
                async move {
                    let lock = manager.lock("boleto:locked-again").wait(timing::timeout());
                    lock.run(async || {}).await
                }
            };
            let ran = match api {
                "same task" => again.await,
                "another task" => tokio::spawn(again).await.unwrap(),
                _ => std::thread::spawn(|| {
                    let runtime = tokio::runtime::Builder::new_current_thread();
                    { runtime }.build().unwrap().block_on(again)
                })
                .join()
                .unwrap(),
            };
            ran.unwrap_or_else(|error| panic!("{loss}, {api}: {error}"));
        }
    }
    tidy::end(&server, "boleto:locked-again", timing::lease(), 6).await;
}

/// A lock is released twice, in every possible way, with a new owner in between. Only one command is sent, and the new owner keeps the
/// lock.
#[tokio::test]
async fn a_second_release_leaves_the_new_holder_alone() {
    let server = RedisServer::start();
    let (manager, other) = (server.manager(), server.manager());
    let (raw, monitor) = (server.raw(), server.monitor());
    let record = wire::record("boleto:released-twice");
    for ending in [
        "release, drop",
        "twice",
        "dropped while releasing",
        "in the body",
    ] {
        let start = monitor.mark();
        let lock = manager.lock("boleto:released-twice");
        let guard = match ending {
            "in the body" => {
                let body = async || {
                    let held_lock = lockruntime::current().unwrap();
                    held_lock.release().await.unwrap();
                    other.lock("boleto:released-twice").acquire().await.unwrap()
                };
                lock.run(body).await.unwrap()
            }
            "dropped while releasing" => {
                let guard = lock.acquire().await.unwrap();
                let held_lock = guard.held_lock();
                {
                    let mut releasing = std::pin::pin!(guard.release());
                    // the release is sent, but has no reply yet
                    let first = std::future::poll_fn(|context| {
                        std::task::Poll::Ready(releasing.as_mut().poll(context))
                    });
                    drop(first.await);
                }
                let next = other.lock("boleto:released-twice").acquire().await.unwrap();
                held_lock.release().await.unwrap();
                next
            }
            ending => {
                let guard = lock.acquire().await.unwrap();
                let held_lock = guard.held_lock();
                if ending == "twice" {
                    guard.release().await.unwrap();
                } else {
                    held_lock.release().await.unwrap();
                    drop(guard);
                }
                let next = other.lock("boleto:released-twice").acquire().await.unwrap();
                held_lock.release().await.unwrap();
                next
            }
        };
        let before: String = raw.run(&["GET", &record]);
        assert!(guard.is_held(), "{ending}");
        assert_eq!(wire::owner_of(&before).0, guard.owner_token().to_string());
        let releases = wire::executed(&monitor.since(start), Verb::Release);
        // if the caller drops its release, the watchdog's thread may send it once more; that doesn't affect the new owner
        let most = 1 + usize::from(ending == "dropped while releasing");
        assert!((1..=most).contains(&releases), "{ending}: {releases}");
        guard.release().await.unwrap();
    }
    tidy::end(&server, "boleto:released-twice", timing::lease(), 0).await;
}
