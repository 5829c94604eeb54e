//! Limits of held locks, and operations on them.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lockruntime::{LockError, LossReason, OnLost};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Log, Scene};
use crate::timing;

/// The function is dropped after `max_hold`, although its lease is renewed. The call returns an error, and the next waiter gets the lock.
pub async fn max_hold_stops_a_function(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let (lease, cap) = (timing::lease(), timing::lease() * 5 / 4);
    let begun = Arc::new(tokio::sync::Notify::new());
    let call = tokio::spawn({
        let (key, begun) = (scene.key.clone(), Arc::clone(&begun));
        async move {
            let body = async || {
                begun.notify_one();
                pending::<()>().await;
            };
            let start = Instant::now();
            let call = manager
                .lock(lockruntime::raw(&key))
                .lease(lease)
                .max_hold(cap);
            (call.run(body).await.unwrap_err(), start.elapsed())
        }
    });
    timing::soon("the body begins", begun.notified()).await;
    let next = timing::soon(
        "the next one enters",
        other.lock(lockruntime::raw(&scene.key)).acquire(),
    )
    .await
    .unwrap();
    let (error, took) = call.await.unwrap();
    assert!(
        matches!(error, LockError::HoldCapReached { cap: actual, .. } if actual == cap),
        "{error:?}"
    );
    assert!(!error.is_lost() && !error.is_busy());
    scene.assert_at(took, cap);
    next.release().await.unwrap();
    scene.end(0).await;
}

/// After `max_hold`, a guard's `lost` completes, its lease is no longer renewed, and the release returns an error.
pub async fn max_hold_ends_a_guard(scene: Scene) {
    let manager = scene.manager();
    let cap = timing::millis(300);
    let start = Instant::now();
    // `max_hold` is over before the first renewal, so it must have its own timer
    let guard = manager
        .lock(lockruntime::raw(&scene.key))
        .lease(timing::LONG)
        .max_hold(cap)
        .acquire()
        .await
        .unwrap();
    assert!(guard.remaining() <= cap);
    let reason = timing::soon("the guard is notified", guard.lost()).await;
    assert_eq!(reason, LossReason::CapReached);
    let took = start.elapsed();
    scene.assert_at(took, cap);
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
pub async fn min_hold_keeps_the_key_after_the_call_has_returned(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let (lease, least) = (timing::lease(), timing::lease() * 5 / 4);
    let start = Instant::now();
    let request = manager
        .lock(lockruntime::raw(&scene.key))
        .lease(lease)
        .min_hold(least);
    request.run(async || {}).await.unwrap();
    scene.assert_by(start.elapsed(), Duration::ZERO);
    let waits = other
        .lock(lockruntime::raw(&scene.key))
        .run(async || start.elapsed());
    let tries = async {
        while start.elapsed() < least {
            let tried = manager
                .lock(lockruntime::raw(&scene.key))
                .run_or_skip(async || start.elapsed());
            let entered = tried.await.unwrap();
            assert!(entered.is_none_or(|after| after >= least), "{entered:?}");
            timing::pass(least / 20).await;
        }
    };
    let both = async { tokio::join!(waits, tries) };
    let (entered, ()) = timing::soon("the waiter enters", both).await;
    scene.assert_at(entered.unwrap(), least);
    scene.end(0).await;
}

/// `min_hold` applies however the function ends. If the function took longer, the lock is released at once.
pub async fn min_hold_applies_on_every_exit_path(scene: Scene) {
    let manager = scene.manager();
    let least = timing::millis(200);
    let request = || manager.lock(lockruntime::raw(&scene.key)).min_hold(least);
    for exit in ["cancelled", "guard dropped", "guard released", "early"] {
        let start = Instant::now();
        match exit {
            "cancelled" => {
                let begun = Notify::new();
                let stuck = async || {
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
                let early = async || lockruntime::current().unwrap().release().await;
                request().run(early).await.unwrap().unwrap();
            }
        }
        let next = manager
            .lock(lockruntime::raw(&scene.key))
            .acquire()
            .await
            .unwrap();
        // the first call began after `start`, so this is at least its `min_hold`
        scene.assert_at(start.elapsed(), least);
        next.release().await.unwrap();
    }
    request().run(|| timing::pass(least)).await.unwrap();
    manager
        .lock(lockruntime::raw(&scene.key))
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    scene.end(0).await;
}

/// With `watchdog = false` the lease is the time limit: the function is dropped at its end, with `HoldCapReached` instead of `Lost`.
pub async fn without_a_watchdog_the_lease_is_the_limit(scene: Scene) {
    let manager = scene.manager();
    let lease = timing::lease();
    let call = manager
        .lock(lockruntime::raw(&scene.key))
        .lease(lease)
        .watchdog(false);
    let start = Instant::now();
    let error = call.clone().run(pending::<()>).await.unwrap_err();
    let took = start.elapsed();
    assert!(
        matches!(error, LockError::HoldCapReached { cap, .. } if cap == lease),
        "{error:?}"
    );
    scene.assert_at_end_of(took, lease);
    scene.end(0).await;
}

/// A handoff only reserves the lock for a presence. The request that confirms it sets the lease,
/// which nothing renews.
pub async fn without_a_watchdog_a_handoff_still_gives_the_full_lease(scene: Scene) {
    let manager = scene.manager();
    let other = scene.manager_with(scene.builder(), |builder| {
        builder.presence_timeout(timing::lease())
    });
    let lease = timing::lease() * 3 / 2;
    let guard = manager
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    let waiter = tokio::spawn({
        let key = scene.key.clone();
        async move {
            let call = other
                .lock(lockruntime::raw(&key))
                .lease(lease)
                .watchdog(false);
            call.acquire().await.unwrap()
        }
    });
    scene.until_waiting(1).await;
    let start = Instant::now();
    guard.release().await.unwrap();
    let second = timing::soon("the waiter enters", waiter).await.unwrap();
    let reason = timing::soon("its lease ends", second.lost()).await;
    assert_eq!(reason, LossReason::CapReached);
    let took = start.elapsed();
    assert!(took >= lease * 9 / 10, "{took:?}");
    scene.assert_by(took, lease);
    drop(second);
    scene.end(0).await;
}

/// An extended lock survives an outage that is longer than its lease. Later renewals request the same length.
pub async fn an_extension_outlasts_an_outage_and_is_renewed(scene: Scene) {
    let (fragile, connection) = scene.fragile();
    let other = scene.manager();
    let (lease, length) = (timing::lease(), timing::lease() * 4);
    let guard = fragile
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    guard.extend(length).await.unwrap();
    let extended = Instant::now();
    assert!(guard.remaining() > lease && guard.remaining() <= length);
    connection.cut();
    timing::pass(lease * 9 / 8).await;
    assert!(guard.is_held(), "lost within the extension");
    let busy = other
        .lock(lockruntime::raw(&scene.key))
        .try_acquire()
        .await
        .unwrap_err();
    assert!(busy.is_busy(), "{busy}");
    connection.heal();
    timing::until("a renewal requests the same length", async || {
        let (passed, left) = (extended.elapsed(), scene.held().await.left);
        left > length / 2 && passed + left > length + lease / 2
    })
    .await;
    guard.release().await.unwrap();
    scene.assert_free(&other).await;
    scene.end(0).await;
}

/// With `watchdog = false` the lock is extended once. Then it reaches its limit.
pub async fn without_a_watchdog_an_extension_is_the_new_limit(scene: Scene) {
    let manager = scene.manager();
    let (lease, length) = (timing::lease(), timing::lease() * 5 / 4);
    let mut extended = None;
    let body = async || {
        let held_lock = lockruntime::current().unwrap();
        timing::pass(timing::millis(50)).await;
        extended = Some(Instant::now());
        held_lock.extend(length).await.unwrap();
        held_lock.lost().await;
        unreachable!("the function is dropped first");
    };
    let call = manager
        .lock(lockruntime::raw(&scene.key))
        .lease(lease)
        .watchdog(false);
    let error = call.run(body).await.unwrap_err();
    assert!(
        matches!(error, LockError::HoldCapReached { .. }),
        "{error:?}"
    );
    scene.assert_at_end_of(extended.unwrap().elapsed(), length);
    scene.end(0).await;
}

/// Extending fails with an invalid length, and after the lock was lost or released.
pub async fn only_a_held_lock_is_extended_and_only_by_a_valid_length(scene: Scene) {
    let (fragile, connection) = scene.fragile();
    let guard = fragile
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    for wrong in [Duration::ZERO, Duration::from_secs(90_000)] {
        let error = guard.extend(wrong).await.unwrap_err();
        assert!(
            matches!(error, LockError::InvalidLease { .. })
                && error.to_string().contains("extended lease"),
            "{error}"
        );
    }
    let held_lock = guard.held_lock();
    connection.cut();
    let start = Instant::now();
    let error = timing::soon("it ends with the lease", held_lock.extend(timing::lease()))
        .await
        .unwrap_err();
    assert!(error.is_lost(), "{error:?}");
    scene.assert_by(start.elapsed(), timing::lease());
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
pub async fn a_function_can_release_its_lock_and_run_on(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let body = async || {
        let held_lock = lockruntime::current().unwrap();
        assert!(held_lock.is_held());
        held_lock.release().await.unwrap();
        assert!(!held_lock.is_held() && held_lock.remaining().is_zero());
        held_lock.release().await.unwrap();
        assert_eq!(held_lock.lost().await, LossReason::Released);
        let second = other
            .lock(lockruntime::raw(&scene.key))
            .try_acquire()
            .await
            .unwrap();
        assert!(second.fencing_token() > held_lock.fencing_token());
        // this call no longer runs under the function's lock, so it has to wait like any other
        let nested = manager
            .lock(lockruntime::raw(&scene.key))
            .wait(timing::TICK * 4);
        let refused = nested.run(async || {}).await.unwrap_err();
        assert!(refused.is_busy(), "{refused}");
        second
    };
    let second = manager
        .lock(lockruntime::raw(&scene.key))
        .run(body)
        .await
        .unwrap();
    assert!(second.is_held());
    let held = scene.held().await;
    assert_eq!(held.token, second.fencing_token());
    second.release().await.unwrap();
    scene.end(0).await;
}

/// If a nested function releases early, the outer function keeps the lock.
pub async fn a_nested_release_leaves_the_outer_lock(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let body = async || {
        let nested = async || {
            let held_lock = lockruntime::current().unwrap();
            held_lock.release().await.unwrap();
            held_lock.is_held()
        };
        assert!(
            manager
                .lock(lockruntime::raw(&scene.key))
                .run(nested)
                .await
                .unwrap()
        );
        let busy = other
            .lock(lockruntime::raw(&scene.key))
            .try_acquire()
            .await
            .unwrap_err();
        assert!(busy.is_busy(), "{busy}");
    };
    manager
        .lock(lockruntime::raw(&scene.key))
        .run(body)
        .await
        .unwrap();
    scene.assert_free(&other).await;
    scene.end(0).await;
}

/// A call doesn't join a queue with `max_waiters` tickets. Dead waiters don't count.
pub async fn max_waiters_counts_living_waiters(scene: Scene) {
    let manager = scene.manager();
    let (fragile, connection) = scene.fragile();
    let guard = manager
        .lock(lockruntime::raw(&scene.key))
        .lease(timing::LONG)
        .acquire()
        .await
        .unwrap();
    let request = || manager.lock(lockruntime::raw(&scene.key)).max_waiters(2);
    // the first waiter lives, and the one behind it dies
    let first = tokio::spawn({
        let (manager, key) = (manager.clone(), scene.key.clone());
        async move {
            manager
                .lock(lockruntime::raw(&key))
                .acquire()
                .await
                .unwrap()
        }
    });
    scene.until_waiting(1).await;
    let second = tokio::spawn({
        let (fragile, key) = (fragile.clone(), scene.key.clone());
        async move {
            fragile
                .lock(lockruntime::raw(&key))
                .lease(timing::LONG)
                .acquire()
                .await
        }
    });
    scene.until_waiting(2).await;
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
    assert!(error.is_busy());
    scene.assert_by(start.elapsed(), Duration::ZERO);
    assert!(
        error.to_string().contains("full, with 2 waiting"),
        "{error}"
    );
    scene.until_waiting(2).await;
    // this call has no limit
    let unlimited = manager
        .lock(lockruntime::raw(&scene.key))
        .wait(timing::TICK * 4);
    let error = unlimited.acquire().await.unwrap_err();
    assert!(matches!(error, LockError::WaitTimedOut { .. }), "{error:?}");

    connection.cut();
    let third = async {
        loop {
            match request().wait(timing::millis(20)).acquire().await {
                Err(LockError::Busy { .. }) => timing::pass(timing::TICK).await,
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
pub async fn max_waiters_of_zero_never_waits(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let guard = manager
        .lock(lockruntime::raw(&scene.key))
        .max_waiters(0)
        .acquire();
    let guard = guard.await.unwrap();
    let error = other
        .lock(lockruntime::raw(&scene.key))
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
pub async fn on_lost_continue_runs_on_after_a_loss(scene: Scene) {
    let (fragile, connection) = scene.fragile();
    let other = scene.manager();
    let log = Arc::new(Log::default());
    let call = tokio::spawn({
        let (key, log) = (scene.key.clone(), Arc::clone(&log));
        async move {
            let body = async || {
                log.note("begun");
                let held_lock = lockruntime::current().unwrap();
                let reason = held_lock.lost().await;
                log.note("notified");
                timing::pass(timing::millis(50)).await;
                (reason, held_lock.is_held())
            };
            let call = fragile
                .lock(lockruntime::raw(&key))
                .on_lost(OnLost::Continue);
            let start = Instant::now();
            (call.run(body).await, start.elapsed())
        }
    });
    timing::until("the body begins", async || !log.all().is_empty()).await;
    connection.cut();
    let second = timing::soon(
        "the lease ends",
        other.lock(lockruntime::raw(&scene.key)).acquire(),
    )
    .await
    .unwrap();
    let (outcome, took) = timing::soon("the first call returns", call).await.unwrap();
    assert_eq!(outcome.unwrap(), (LossReason::LeaseOver, false));
    // the call doesn't wait for the unreachable storage
    scene.assert_by(took, timing::lease() + timing::millis(50));
    assert!(second.is_held());
    connection.heal();
    second.release().await.unwrap();
    scene.end(1).await;
}

/// A function that runs on after a loss is still stopped by `max_hold` and by a shutdown.
pub async fn max_hold_and_a_shutdown_stop_a_function_that_runs_on(scene: Scene) {
    let (lease, cap) = (timing::lease(), timing::lease() * 2);
    for capped in [true, false] {
        let (fragile, connection) = scene.fragile();
        let (begun, lost) = (Notify::new(), Notify::new());
        let body = async || {
            begun.notify_one();
            lockruntime::current().unwrap().lost().await;
            lost.notify_one();
            pending::<()>().await;
        };
        let mut call = fragile.lock(lockruntime::raw(&scene.key)).lease(lease);
        if capped {
            call = call.max_hold(cap);
        }
        let loses = async {
            begun.notified().await;
            connection.cut();
            lost.notified().await;
            connection.heal();
            if !capped {
                fragile.shutdown(timing::millis(100)).await;
            }
        };
        let start = Instant::now();
        let call = call.on_lost(OnLost::Continue).run(body);
        let both = async { tokio::join!(call, loses) };
        let (outcome, ()) = timing::soon("it is ended", both).await;
        let error = outcome.unwrap_err();
        if capped {
            assert!(
                matches!(error, LockError::HoldCapReached { cap: actual, .. } if actual == cap),
                "{error:?}"
            );
            scene.assert_at(start.elapsed(), cap);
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
pub async fn a_release_after_a_drop_ends_at_the_release_timeout(scene: Scene) {
    let (fragile, connection) = scene.fragile();
    let request = fragile
        .lock(lockruntime::raw(&scene.key))
        .lease(timing::LONG);
    let guard = request.acquire().await.unwrap();
    let held_lock = guard.held_lock();
    connection.cut();
    drop(guard);
    let start = Instant::now();
    let result = timing::soon("the release returns", held_lock.release()).await;
    let took = start.elapsed();
    assert!(result.is_ok(), "{result:?} after {took:?}");
    scene.assert_at(took, timing::lease());
    connection.heal();
    let other = scene.manager();
    let next = timing::soon(
        "it is released",
        other.lock(lockruntime::raw(&scene.key)).acquire(),
    );
    next.await.unwrap().release().await.unwrap();
    scene.end(0).await;
}

/// With `release_in_background` the call returns at once although the storage is unreachable. The lock is released later.
pub async fn a_release_in_the_background_is_not_waited_for(scene: Scene) {
    let (fragile, connection) = scene.fragile();
    let other = scene.manager();
    let ran = AtomicBool::new(false);
    let body = async || {
        connection.cut();
        ran.store(true, Ordering::SeqCst);
        Instant::now()
    };
    let call = fragile
        .lock(lockruntime::raw(&scene.key))
        .lease(timing::LONG)
        .release_in_background();
    let ended = call.run(body).await.unwrap();
    scene.assert_by(ended.elapsed(), Duration::ZERO);
    assert!(ran.load(Ordering::SeqCst));
    let busy = other
        .lock(lockruntime::raw(&scene.key))
        .try_acquire()
        .await
        .unwrap_err();
    assert!(busy.is_busy(), "{busy}");
    connection.heal();
    let next = timing::soon(
        "it is released",
        other.lock(lockruntime::raw(&scene.key)).acquire(),
    );
    next.await.unwrap().release().await.unwrap();
    scene.end(0).await;
}
