//! Limits of held locks, and operations on them.

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lockruntime::{LockError, LossReason, OnLost};
use tests::timing;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Log, Scene, Storage};

/// The function is dropped after `max_hold`, although its lease is renewed. The call returns an error, and the next waiter gets the lock.
pub(crate) async fn max_hold<S: Storage>(scene: Scene<S>) {
    let (manager, other) = (scene.storage.manager(), scene.storage.manager());
    scene.connect(&manager).await;
    let (lease, cap) = (timing::millis(200), timing::millis(500));
    let begun = Arc::new(tokio::sync::Notify::new());
    let call = tokio::spawn({
        let (key, begun) = (scene.key.clone(), Arc::clone(&begun));
        async move {
            let body = async {
                begun.notify_one();
                pending::<()>().await;
            };
            let start = Instant::now();
            let call = manager.lock(&key).lease(lease).max_hold(cap);
            (call.run(body).await.unwrap_err(), start.elapsed())
        }
    });
    timing::soon("the body begins", begun.notified()).await;
    let next = timing::soon("the next one enters", other.lock(&scene.key).acquire())
        .await
        .unwrap();
    let (error, took) = call.await.unwrap();
    assert!(
        matches!(error, LockError::HoldCapReached { cap: actual, .. } if actual == cap),
        "{error:?}"
    );
    assert!(!error.is_lost() && !error.is_busy());
    assert!(took >= cap && took < cap + timing::moment(), "{took:?}");
    next.release().await.unwrap();
    scene.end(0).await;
}

/// After `max_hold`, a guard's `lost` completes, its lease is no longer renewed, and the release returns an error.
pub(crate) async fn max_hold_of_a_guard<S: Storage>(scene: Scene<S>) {
    let manager = scene.storage.manager();
    scene.connect(&manager).await;
    let cap = timing::millis(300);
    let start = Instant::now();
    // `max_hold` is over before the first renewal, so it must have its own timer
    let guard = manager
        .lock(&scene.key)
        .lease(timing::long_lease())
        .max_hold(cap)
        .acquire()
        .await
        .unwrap();
    assert!(guard.remaining() <= cap);
    let reason = timing::soon("the guard is notified", guard.lost()).await;
    assert_eq!(reason, LossReason::CapReached);
    let took = start.elapsed();
    assert!(took >= cap && took < cap + timing::moment(), "{took:?}");
    assert!(!guard.is_held());
    let error = guard.release().await.unwrap_err();
    assert!(
        matches!(error, LockError::HoldCapReached { .. }),
        "{error:?}"
    );
    scene.assert_free(&manager).await;
    scene.end(0).await;
}

/// The call of a short function returns at once, and the key stays locked until `min_hold` is over. Only then a waiter gets the lock.
pub(crate) async fn min_hold<S: Storage>(scene: Scene<S>) {
    let (manager, other) = (scene.storage.manager(), scene.storage.manager());
    let (lease, least) = (timing::millis(300), timing::millis(900));
    let request = manager.lock(&scene.key).lease(lease).min_hold(least);
    let start = request.run(async { Instant::now() }).await.unwrap();
    assert!(
        start.elapsed() < timing::moment(),
        "the caller waited {:?}",
        start.elapsed()
    );
    let waiter = tokio::spawn({
        let key = scene.key.clone();
        async move {
            other
                .lock(&key)
                .run(async { Instant::now() })
                .await
                .unwrap()
        }
    });
    scene.until_waiting(&manager, 1).await;
    let third = scene.storage.manager();
    while start.elapsed() + timing::moment() < least {
        let busy = third.lock(&scene.key).try_acquire().await.unwrap_err();
        assert!(
            busy.is_busy() && !waiter.is_finished(),
            "{busy} after {:?}",
            start.elapsed()
        );
        timing::pass(timing::tick()).await;
    }
    let entered = timing::soon("the waiter enters", waiter).await.unwrap();
    let after = entered - start;
    assert!(
        after >= least && after < least + timing::moment(),
        "{after:?}"
    );
    scene.end(0).await;
}

/// `min_hold` applies however the function ends. If the function took longer, the lock is released at once.
pub(crate) async fn min_hold_on_every_exit_path<S: Storage>(scene: Scene<S>) {
    let manager = scene.storage.manager();
    let least = timing::millis(300);
    let request = || manager.lock(&scene.key).min_hold(least);
    for exit in ["cancelled", "guard dropped", "guard released", "early"] {
        let start = Instant::now();
        match exit {
            "cancelled" => {
                let begun = Notify::new();
                let stuck = async {
                    begun.notify_one();
                    pending::<()>().await;
                };
                tokio::select! {
                    _ = request().run(stuck) => unreachable!(),
                    () = begun.notified() => {}
                }
            }
            "guard dropped" => drop(request().acquire().await.unwrap()),
            "guard released" => request().acquire().await.unwrap().release().await.unwrap(),
            _ => {
                let early = async { lockruntime::current().unwrap().release().await };
                request().run(early).await.unwrap().unwrap();
            }
        }
        let next = manager.lock(&scene.key).acquire().await.unwrap();
        // the first call began after `start`, so this is at least its `min_hold`
        let after = start.elapsed();
        assert!(
            after >= least && after < least + timing::moment() * 2,
            "{exit}: {after:?}"
        );
        next.release().await.unwrap();
    }
    request().run(timing::pass(least)).await.unwrap();
    manager
        .lock(&scene.key)
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    scene.end(0).await;
}

/// With `watchdog = false` the lease is the time limit: the function is dropped at its end, with `HoldCapReached` instead of `Lost`.
pub(crate) async fn no_watchdog<S: Storage>(scene: Scene<S>) {
    let manager = scene.storage.manager();
    scene.connect(&manager).await;
    let lease = timing::millis(400);
    let call = manager.lock(&scene.key).lease(lease).watchdog(false);
    let start = Instant::now();
    let error = call.clone().run(pending::<()>()).await.unwrap_err();
    let took = start.elapsed();
    assert!(
        matches!(error, LockError::HoldCapReached { cap, .. } if cap == lease),
        "{error:?}"
    );
    assert!(
        took >= lease * 9 / 10 && took < lease + timing::moment(),
        "{took:?}"
    );
    scene.end(0).await;
}

/// After a handoff, the lease is short until the first renewal. With `watchdog = false` there is this renewal, and no other.
pub(crate) async fn no_watchdog_after_a_handoff<S: Storage>(scene: Scene<S>) {
    let (manager, other) = (scene.storage.manager(), scene.storage.manager());
    let lease = timing::presence() * 3;
    let guard = manager.lock(&scene.key).acquire().await.unwrap();
    let waiter = tokio::spawn({
        let key = scene.key.clone();
        async move {
            let call = other.lock(&key).lease(lease).watchdog(false);
            call.acquire().await.unwrap()
        }
    });
    scene.until_waiting(&manager, 1).await;
    guard.release().await.unwrap();
    let second = timing::soon("the waiter enters", waiter).await.unwrap();
    let start = Instant::now();
    let reason = timing::soon("its lease ends", second.lost()).await;
    assert_eq!(reason, LossReason::CapReached);
    let took = start.elapsed();
    assert!(
        took >= lease * 9 / 10 && took < lease + timing::presence() + timing::moment(),
        "{took:?}"
    );
    drop(second);
    scene.end(0).await;
}

/// An extended lock survives an outage that is longer than its lease. Later renewals request the same length.
pub(crate) async fn extend<S: Storage>(scene: Scene<S>) {
    let (fragile, connection) = scene.storage.fragile();
    let other = scene.storage.manager();
    let (lease, length) = (timing::millis(250), timing::millis(1_200));
    let guard = fragile
        .lock(&scene.key)
        .lease(lease)
        .acquire()
        .await
        .unwrap();
    guard.extend(length).await.unwrap();
    assert!(guard.remaining() > lease && guard.remaining() <= length);
    connection.cut();
    timing::pass(lease * 3).await;
    assert!(guard.is_held(), "lost within the extension");
    let busy = other.lock(&scene.key).try_acquire().await.unwrap_err();
    assert!(busy.is_busy(), "{busy}");
    connection.heal();
    // after the end of the extension, so it must have been renewed
    timing::pass(length).await;
    assert!(guard.is_held());
    scene
        .until(&other, "a renewal requests it", |snapshot| {
            snapshot
                .held
                .as_ref()
                .is_some_and(|held| held.left > length / 2)
        })
        .await;
    guard.release().await.unwrap();
    scene.assert_free(&other).await;
    scene.end(0).await;
}

/// With `watchdog = false` the lock is extended once. Then it reaches its limit.
pub(crate) async fn extend_without_a_watchdog<S: Storage>(scene: Scene<S>) {
    let manager = scene.storage.manager();
    scene.connect(&manager).await;
    let (lease, length) = (timing::millis(200), timing::millis(600));
    let begun = Mutex::new(Instant::now());
    let body = async {
        *begun.lock().unwrap() = Instant::now();
        let held_lock = lockruntime::current().unwrap();
        timing::pass(lease / 2).await;
        held_lock.extend(length).await.unwrap();
        let start = Instant::now();
        assert_eq!(held_lock.lost().await, LossReason::CapReached);
        unreachable!("dropped {:?} after the extension", start.elapsed());
    };
    let call = manager.lock(&scene.key).lease(lease).watchdog(false);
    let error = call.run(body).await.unwrap_err();
    let (took, due) = (begun.lock().unwrap().elapsed(), lease / 2 + length);
    assert!(
        matches!(error, LockError::HoldCapReached { .. }),
        "{error:?}"
    );
    assert!(
        took >= due * 9 / 10 && took < due + timing::moment(),
        "{took:?}"
    );
    scene.end(0).await;
}

/// Extending fails with an invalid length, and after the lock was lost or released.
pub(crate) async fn failed_extension<S: Storage>(scene: Scene<S>) {
    let (fragile, connection) = scene.storage.fragile();
    let guard = fragile.lock(&scene.key).acquire().await.unwrap();
    for wrong in [Duration::ZERO, Duration::from_secs(90_000)] {
        let error = guard.extend(wrong).await.unwrap_err();
        assert!(
            matches!(error, LockError::InvalidLease { .. })
                && error.to_string().contains("extension"),
            "{error}"
        );
    }
    let held_lock = guard.held_lock();
    connection.cut();
    let start = Instant::now();
    let error = timing::soon("it ends with the lease", held_lock.extend(timing::lease()))
        .await
        .unwrap_err();
    assert!(
        error.is_lost() && start.elapsed() < timing::lease() + timing::moment(),
        "{error:?}"
    );
    connection.heal();
    drop(guard);
    let error = held_lock.extend(timing::lease()).await.unwrap_err();
    assert!(
        matches!(
            error,
            LockError::Lost {
                reason: LossReason::Released,
                ..
            }
        ),
        "{error:?}"
    );
    scene.end(1).await;
}

/// A function releases its lock early and runs on. Others can get the lock, and the end of the function doesn't release theirs.
pub(crate) async fn early_release<S: Storage>(scene: Scene<S>) {
    let (manager, other) = (scene.storage.manager(), scene.storage.manager());
    let body = async {
        let held_lock = lockruntime::current().unwrap();
        assert!(held_lock.is_held());
        held_lock.release().await.unwrap();
        assert!(!held_lock.is_held() && held_lock.remaining().is_zero());
        held_lock.release().await.unwrap();
        assert_eq!(held_lock.lost().await, LossReason::Released);
        let second = other.lock(&scene.key).try_acquire().await.unwrap();
        assert!(second.fencing_token() > held_lock.fencing_token());
        // this call no longer runs under the function's lock, so it has to wait like any other
        let nested = manager.lock(&scene.key).wait(timing::tick() * 4);
        let refused = nested.run(async {}).await.unwrap_err();
        assert!(refused.is_busy(), "{refused}");
        second
    };
    let second = manager.lock(&scene.key).run(body).await.unwrap();
    assert!(second.is_held());
    let held = other.snapshot(&scene.key).await.unwrap().held.unwrap();
    assert_eq!(held.token, second.fencing_token());
    second.release().await.unwrap();
    scene.end(0).await;
}

/// If a nested function releases early, the outer function keeps the lock.
pub(crate) async fn nested_release<S: Storage>(scene: Scene<S>) {
    let (manager, other) = (scene.storage.manager(), scene.storage.manager());
    let body = async {
        let nested = async {
            let held_lock = lockruntime::current().unwrap();
            held_lock.release().await.unwrap();
            held_lock.is_held()
        };
        assert!(manager.lock(&scene.key).run(nested).await.unwrap());
        let busy = other.lock(&scene.key).try_acquire().await.unwrap_err();
        assert!(busy.is_busy(), "{busy}");
    };
    manager.lock(&scene.key).run(body).await.unwrap();
    scene.assert_free(&other).await;
    scene.end(0).await;
}

/// A call doesn't join a queue with `max_waiters` tickets. Dead waiters don't count.
pub(crate) async fn max_waiters<S: Storage>(scene: Scene<S>) {
    let manager = scene.storage.manager();
    let (fragile, connection) = scene.storage.fragile();
    let guard = manager
        .lock(&scene.key)
        .lease(timing::long_lease())
        .acquire()
        .await
        .unwrap();
    let request = || manager.lock(&scene.key).max_waiters(2);
    // the first waiter lives; the two behind it die
    let first = tokio::spawn({
        let (manager, key) = (manager.clone(), scene.key.clone());
        async move { manager.lock(&key).acquire().await.unwrap() }
    });
    scene.until_waiting(&manager, 1).await;
    let second = tokio::spawn({
        let (fragile, key) = (fragile.clone(), scene.key.clone());
        async move {
            fragile
                .lock(&key)
                .lease(timing::long_lease())
                .acquire()
                .await
        }
    });
    scene.until_waiting(&manager, 2).await;
    let start = Instant::now();
    let error = request().acquire().await.unwrap_err();
    assert!(
        matches!(
            error,
            LockError::Busy {
                waiting: Some(2),
                ..
            }
        ),
        "{error:?}"
    );
    assert!(error.is_busy() && start.elapsed() < timing::moment());
    assert!(error.to_string().contains("2 callers wait"), "{error}");
    scene.until_waiting(&manager, 2).await;
    // this call has no limit
    let unlimited = manager.lock(&scene.key).wait(timing::tick() * 4);
    let error = unlimited.acquire().await.unwrap_err();
    assert!(matches!(error, LockError::WaitTimedOut { .. }), "{error:?}");

    connection.cut();
    let third = async {
        loop {
            match request().wait(timing::lease()).acquire().await {
                Err(LockError::Busy { .. }) => timing::pass(timing::tick()).await,
                outcome => return outcome,
            }
        }
    };
    let error = timing::soon("the dead one no longer counts", third)
        .await
        .unwrap_err();
    assert!(matches!(error, LockError::WaitTimedOut { .. }), "{error:?}");
    second.abort();
    connection.heal();
    guard.release().await.unwrap();
    timing::soon("the first enters", first)
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    scene.end(0).await;
}

/// With `max_waiters` 0, a call gets the lock at once or is refused at once.
pub(crate) async fn no_waiters<S: Storage>(scene: Scene<S>) {
    let (manager, other) = (scene.storage.manager(), scene.storage.manager());
    let guard = manager.lock(&scene.key).max_waiters(0).acquire();
    let guard = guard.await.unwrap();
    let error = other
        .lock(&scene.key)
        .max_waiters(0)
        .acquire()
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            LockError::Busy {
                waiting: Some(0),
                ..
            }
        ),
        "{error:?}"
    );
    guard.release().await.unwrap();
    scene.end(0).await;
}

/// With `OnLost::Continue` the function runs on after a loss, can notice it, and the call returns its value.
pub(crate) async fn on_lost_continue<S: Storage>(scene: Scene<S>) {
    let (fragile, connection) = scene.storage.fragile();
    let other = scene.storage.manager();
    let log = Arc::new(Log::default());
    let call = tokio::spawn({
        let (key, log) = (scene.key.clone(), Arc::clone(&log));
        async move {
            let body = async {
                log.note("begun");
                let held_lock = lockruntime::current().unwrap();
                let reason = held_lock.lost().await;
                log.note("notified");
                timing::pass(timing::moment()).await;
                (reason, held_lock.is_held())
            };
            let call = fragile.lock(&key).on_lost(OnLost::Continue);
            let start = Instant::now();
            (call.run(body).await, start.elapsed())
        }
    });
    timing::until("the body begins", timing::timeout(), || {
        !log.all().is_empty()
    })
    .await;
    connection.cut();
    let second = timing::soon("the lease ends", other.lock(&scene.key).acquire())
        .await
        .unwrap();
    let (outcome, took) = timing::soon("the first call returns", call).await.unwrap();
    assert_eq!(outcome.unwrap(), (LossReason::LeaseOver, false));
    // the call doesn't wait for the unreachable storage
    assert!(took < timing::lease() + timing::moment() * 3, "{took:?}");
    assert!(second.is_held());
    connection.heal();
    second.release().await.unwrap();
    scene.end(1).await;
}

/// A function that runs on after a loss is still stopped by `max_hold` and by a shutdown.
pub(crate) async fn runs_on_to_its_end<S: Storage>(scene: Scene<S>) {
    let (lease, cap) = (timing::millis(300), timing::millis(800));
    for capped in [true, false] {
        let (fragile, connection) = scene.storage.fragile();
        scene.connect(&fragile).await;
        let (begun, lost) = (Notify::new(), Notify::new());
        let body = async {
            begun.notify_one();
            lockruntime::current().unwrap().lost().await;
            lost.notify_one();
            pending::<()>().await;
        };
        let mut call = fragile.lock(&scene.key).lease(lease);
        if capped {
            call = call.max_hold(cap);
        }
        let loses = async {
            begun.notified().await;
            let since = Instant::now();
            connection.cut();
            lost.notified().await;
            connection.heal();
            if !capped {
                fragile.shutdown(timing::moment()).await;
            }
            since
        };
        let start = Instant::now();
        let call = call.on_lost(OnLost::Continue).run(body);
        let both = async { tokio::join!(call, loses) };
        let (outcome, since) = timing::soon("it is ended", both).await;
        let error = outcome.unwrap_err();
        if capped {
            assert!(
                matches!(error, LockError::HoldCapReached { cap: actual, .. } if actual == cap),
                "{error:?}"
            );
            let (least, most) = (start.elapsed(), since.elapsed());
            assert!(
                least >= cap && most < cap + timing::moment(),
                "{least:?} {most:?}"
            );
        } else {
            let reason = LossReason::ShutDown;
            assert!(
                matches!(error, LockError::Lost { reason: actual, .. } if actual == reason),
                "{error:?}"
            );
        }
    }
    scene.end(2).await;
}

/// If a dropped future has begun a release, and the storage is unreachable, a second release doesn't wait for longer than usual.
pub(crate) async fn release_after_a_drop<S: Storage>(scene: Scene<S>) {
    let (fragile, connection) = scene.storage.fragile();
    let request = fragile.lock(&scene.key).lease(timing::long_lease());
    let guard = request.acquire().await.unwrap();
    let held_lock = guard.held_lock();
    connection.cut();
    drop(guard);
    let start = Instant::now();
    let result = timing::soon("the release returns", held_lock.release()).await;
    let took = start.elapsed();
    assert!(
        matches!(result, Err(LockError::Backend { .. })),
        "{result:?} after {took:?}"
    );
    let limit = Duration::from_secs(1);
    assert!(
        took >= limit && took < limit + timing::moment(),
        "{took:?} with a release timeout of {limit:?}"
    );
    connection.heal();
    let other = scene.storage.manager();
    let next = timing::soon("it is released", other.lock(&scene.key).acquire());
    next.await.unwrap().release().await.unwrap();
    scene.end(0).await;
}

/// With `release_in_background` the call returns at once although the storage is unreachable. The lock is released later.
pub(crate) async fn release_in_background<S: Storage>(scene: Scene<S>) {
    let (fragile, connection) = scene.storage.fragile();
    let other = scene.storage.manager();
    let ran = AtomicBool::new(false);
    let body = async {
        connection.cut();
        ran.store(true, Ordering::SeqCst);
        Instant::now()
    };
    let call = fragile
        .lock(&scene.key)
        .lease(timing::long_lease())
        .release_in_background();
    let ended = call.run(body).await.unwrap();
    assert!(ended.elapsed() < timing::moment(), "{:?}", ended.elapsed());
    assert!(ran.load(Ordering::SeqCst));
    let busy = other.lock(&scene.key).try_acquire().await.unwrap_err();
    assert!(busy.is_busy(), "{busy}");
    connection.heal();
    let next = timing::soon("it is released", other.lock(&scene.key).acquire());
    next.await.unwrap().release().await.unwrap();
    scene.end(0).await;
}
