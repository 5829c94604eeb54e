//! A nested function only runs while the outer function holds the lock.

use std::future::{Future, pending};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;
use lockruntime::{LockError, LockManager, LossReason, OnLost};
use tokio::sync::Notify;

use super::Scene;
use crate::timing;

#[track_caller]
fn assert_lost(error: &LockError, reason: LossReason, key: &str) {
    assert!(
        matches!(error, LockError::Lost { reason: actual, .. } if *actual == reason),
        "{error:?}"
    );
    assert_eq!(error.key(), key);
}

/// Polls a call until its function has begun. The caller polls the rest.
async fn begun<T>(
    manager: &LockManager,
    keys: Vec<String>,
    body: impl Future<Output = T>,
) -> impl Future<Output = Result<T, LockError>> {
    let begun = Arc::new(Notify::new());
    let mut call = Box::pin({
        let (manager, begun) = (manager.clone(), Arc::clone(&begun));
        async move {
            let body = async || {
                begun.notify_one();
                body.await
            };
            match &keys[..] {
                [key] => manager.lock(lockruntime::raw(key)).run(body).await,
                keys => {
                    let call = manager.lock_all(keys.iter().map(lockruntime::raw));
                    call.run(body).await
                }
            }
        }
    });
    tokio::select! {
        biased;
        _ = &mut call => panic!("its body isn't over"),
        () = begun.notified() => call,
    }
}

/// A nested call is moved out of its outer function. It is stopped before it could run at the same time as the next holder, even if it also
/// has its own lock.
pub async fn a_nested_call_is_stopped_when_its_outer_call_ends(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let own = format!("{}:own", scene.key);
    for keys in [
        vec![scene.key.clone()],
        vec![own.clone(), scene.key.clone()],
    ] {
        let (go, ran) = (Notify::new(), AtomicBool::new(false));
        let body = async {
            go.notified().await;
            ran.store(true, Ordering::SeqCst);
        };
        let outer = begun(&manager, keys, body);
        let nested = manager
            .lock(lockruntime::raw(&scene.key))
            .run(|| outer)
            .await
            .unwrap();
        let next = timing::soon(
            "the next one enters",
            other.lock(lockruntime::raw(&scene.key)).acquire(),
        );
        let next = next.await.unwrap();
        go.notify_one();
        let error = timing::soon("it is stopped", nested).await.unwrap_err();
        assert_lost(&error, LossReason::Released, &scene.key);
        assert!(!ran.load(Ordering::SeqCst), "it overlapped the next holder");
        assert!(next.is_held());
        next.release().await.unwrap();
        let own = timing::soon(
            "its own is released",
            other.lock(lockruntime::raw(&own)).acquire(),
        );
        own.await.unwrap().release().await.unwrap();
    }
    scene.end(0).await;
}

/// The same if the function that it outlives is nested too. The lock is still held, but the next nested call may run now.
pub async fn a_nested_call_is_stopped_when_a_nested_outer_call_ends(scene: Scene) {
    let manager = scene.manager();
    // no renewals, because each of them would wake the task too
    let lock = || {
        manager
            .lock(lockruntime::raw(&scene.key))
            .lease(timing::LONG)
            .watchdog(false)
    };
    let middle = async || {
        let (manager, key) = (manager.clone(), scene.key.clone());
        let mut inner = Box::pin(async move {
            manager
                .lock(lockruntime::raw(&key))
                .run(pending::<()>)
                .await
        });
        assert!(inner.as_mut().now_or_never().is_none());
        let task = tokio::spawn(inner);
        // so that the end of this function has to wake the task
        timing::pass(timing::TICK).await;
        Some(task)
    };
    let outer = async || {
        let task = lock().run(middle).await.unwrap().unwrap();
        timing::soon("it is stopped", task).await.unwrap()
    };
    let error = lock().run(outer).await.unwrap().unwrap_err();
    assert_lost(&error, LossReason::Released, &scene.key);
    scene.end(0).await;
}

/// The outer function releases its lock while nested calls run, or wait for their turn.
pub async fn an_early_release_stops_nested_calls(scene: Scene) {
    let manager = scene.manager();
    let nested = || {
        manager
            .lock(lockruntime::raw(&scene.key))
            .run(pending::<()>)
    };
    let body = async || {
        let held_lock = lockruntime::current().unwrap();
        let keys = vec![scene.key.clone()];
        let running = begun(&manager, keys, pending::<()>()).await;
        tokio::join!(running, nested(), held_lock.release())
    };
    let call = manager.lock(lockruntime::raw(&scene.key)).run(body);
    let (running, waiting, released) = timing::soon("both are stopped", call).await.unwrap();
    released.unwrap();
    for error in [running.unwrap_err(), waiting.unwrap_err()] {
        assert_lost(&error, LossReason::Released, &scene.key);
    }
    scene.end(0).await;
}

/// With `OnLost::Continue` the outer function runs on after a loss, but nested calls under its lock are stopped.
pub async fn a_loss_stops_nested_calls_under_a_function_that_runs_on(scene: Scene) {
    let (fragile, connection) = scene.fragile();
    let body = async || {
        let keys = vec![scene.key.clone()];
        let nested = begun(&fragile, keys, pending::<()>()).await;
        connection.cut();
        let error = nested.await.unwrap_err();
        connection.heal();
        error
    };
    let call = fragile
        .lock(lockruntime::raw(&scene.key))
        .on_lost(OnLost::Continue)
        .run(body);
    let error = timing::soon("the nested one is stopped", call).await;
    assert_lost(&error.unwrap(), LossReason::LeaseOver, &scene.key);
    scene.end(1).await;
}

pub async fn nested_calls_share_the_lock_and_a_spawned_task_does_not(scene: Scene) {
    let manager = scene.manager();
    let token = || lockruntime::current().unwrap().fencing_token();
    let nested = || {
        manager
            .lock(lockruntime::raw(&scene.key))
            .wait(timing::TIMEOUT)
            .run(async || token())
    };
    let body = async || {
        let outer = token();
        assert_eq!(nested().await.unwrap(), outer);
        let (one, two) = tokio::join!(nested(), nested());
        assert_eq!((one.unwrap(), two.unwrap()), (outer, outer));
        let (manager, key) = (manager.clone(), scene.key.clone());
        let rival = tokio::spawn(async move {
            manager
                .lock(lockruntime::raw(&key))
                .wait(timing::TICK)
                .run(async || {})
                .await
        });
        assert!(rival.await.unwrap().unwrap_err().is_busy());
        outer
    };
    let outer = manager
        .lock(lockruntime::raw(&scene.key))
        .run(body)
        .await
        .unwrap();
    assert!(nested().await.unwrap() > outer, "it was released");
    scene.end(0).await;
}
