//! Exclusive locks, and refused calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use lockruntime::LockError;
use tokio::task::JoinSet;

use super::Scene;
use crate::timing;

/// Callers of two managers lock in tight loops, in queue mode and in reject mode. No update is lost.
pub async fn one_function_runs_at_a_time(scene: Scene) {
    let counts = Arc::new([const { AtomicU64::new(0) }; 2]);
    let managers = [scene.manager(), scene.manager()];
    let mut tasks = JoinSet::new();
    for caller in 0..12 {
        let (manager, key, counts) = (
            managers[caller % 2].clone(),
            scene.key.clone(),
            Arc::clone(&counts),
        );
        tasks.spawn(async move {
            let [inside, balance] = &*counts;
            let mut paid = 0;
            for _ in 0..6 {
                let body = async || {
                    assert_eq!(
                        inside.fetch_add(1, Ordering::SeqCst),
                        0,
                        "another body runs"
                    );
                    let before = balance.load(Ordering::SeqCst);
                    timing::pass(timing::millis(1)).await;
                    balance.store(before + 1, Ordering::SeqCst);
                    inside.fetch_sub(1, Ordering::SeqCst);
                    paid += 1;
                };
                let request = manager.lock(lockruntime::raw(&key)).wait(timing::TIMEOUT);
                if caller < 8 {
                    request.run(body).await.unwrap();
                } else {
                    request.run_or_skip(body).await.unwrap();
                }
            }
            paid
        });
    }
    let paid: u64 = tasks.join_all().await.into_iter().sum();
    assert!(paid >= 48);
    assert_eq!(counts[1].load(Ordering::SeqCst), paid);
    scene.end(0).await;
}

/// Tokens grow with each holder, across managers, and also if the lock was free in between.
pub async fn tokens_grow_with_each_holder(scene: Scene) {
    let managers = [scene.manager(), scene.manager()];
    let mut last = 0;
    for round in 0..20 {
        let guard = managers[round % 2]
            .lock(lockruntime::raw(&scene.key))
            .acquire()
            .await
            .unwrap();
        let token = guard.fencing_token().get();
        assert!(token > last, "{token} after {last}");
        last = token;
        guard.release().await.unwrap();
    }
    scene.end(0).await;
}

/// A call in reject mode is refused at once without running, and succeeds when the lock is free.
pub async fn reject_refuses_while_the_lock_is_held(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let guard = manager
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    for manager in [&manager, &other] {
        let error = manager
            .lock(lockruntime::raw(&scene.key))
            .try_acquire()
            .await
            .unwrap_err();
        let LockError::Busy { remaining, .. } = &error else {
            panic!("{error}")
        };
        assert!(
            remaining.is_some_and(|left| left <= timing::LONG),
            "{remaining:?}"
        );
        assert!(error.is_busy() && error.is_safe_to_retry() && !error.is_lost());
        assert_eq!(error.key(), scene.key);
    }
    guard.release().await.unwrap();
    other
        .lock(lockruntime::raw(&scene.key))
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    scene.end(0).await;
}

/// While somebody waits, a call in reject mode is refused, even if the lock is just being handed off.
pub async fn reject_refuses_while_somebody_waits(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let guard = manager
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    let waiter = tokio::spawn({
        let (other, key) = (other.clone(), scene.key.clone());
        async move { other.lock(lockruntime::raw(&key)).acquire().await }
    });
    scene.until_waiting(1).await;
    guard.release().await.unwrap();
    // the lock has been handed off, even if the waiter hasn't noticed yet
    assert!(
        manager
            .lock(lockruntime::raw(&scene.key))
            .try_acquire()
            .await
            .unwrap_err()
            .is_busy()
    );
    timing::soon("the waiter enters", waiter)
        .await
        .unwrap()
        .unwrap()
        .release()
        .await
        .unwrap();
    scene.assert_free(&manager).await;
    scene.end(0).await;
}

/// A call in skip mode doesn't run while somebody holds the lock or waits for it, and runs when it is free.
pub async fn skip_runs_only_if_the_lock_is_free(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let skips = async || {
        let skipped = manager
            .lock(lockruntime::raw(&scene.key))
            .run_or_skip(async || {})
            .await
            .unwrap();
        assert!(skipped.is_none());
    };
    let guard = other
        .lock(lockruntime::raw(&scene.key))
        .acquire_or_skip()
        .await
        .unwrap();
    let guard = guard.expect("nobody has it");
    skips().await;
    let waiter = tokio::spawn({
        let (other, key) = (other.clone(), scene.key.clone());
        async move { other.lock(lockruntime::raw(&key)).acquire().await }
    });
    scene.until_waiting(1).await;
    skips().await;
    guard.release().await.unwrap();
    let waited = timing::soon("the waiter enters", waiter).await;
    waited.unwrap().unwrap().release().await.unwrap();
    let ran = manager
        .lock(lockruntime::raw(&scene.key))
        .run_or_skip(async || 7)
        .await;
    assert_eq!(ran.unwrap(), Some(7));
    scene.end(0).await;
}

/// Different keys are different locks.
pub async fn different_keys_are_different_locks(scene: Scene) {
    let manager = scene.manager();
    let guard = manager
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    let another = manager
        .lock(lockruntime::raw(format!("{}:2", scene.key)))
        .try_acquire()
        .await
        .unwrap();
    another.release().await.unwrap();
    guard.release().await.unwrap();
    scene.end(0).await;
}
