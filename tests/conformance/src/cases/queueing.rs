//! Time limits of waiters, and cancelled waiters.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lockruntime::LockError;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Scene;
use crate::timing;

/// A call waits exactly for `wait`. Then its function doesn't run, and no ticket is left.
pub async fn a_wait_ends_at_its_limit(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let guard = manager
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    let (limit, ran, start) = (timing::millis(150), AtomicBool::new(false), Instant::now());
    let call = other
        .lock(lockruntime::raw(&scene.key))
        .wait(limit)
        .run(async || ran.store(true, Ordering::SeqCst));
    let outcome = timing::soon("the wait ends", call).await;
    assert!(!ran.load(Ordering::SeqCst), "it ran without the lock");
    let error = outcome.unwrap_err();
    let took = start.elapsed();
    scene.assert_at(took, limit);
    let LockError::WaitTimedOut { waited, .. } = &error else {
        panic!("{error}")
    };
    assert!(
        *waited >= limit && *waited <= took,
        "{waited:?} of {took:?}"
    );
    assert!(error.is_busy());
    scene.until_waiting(0).await;
    guard.release().await.unwrap();
    scene.end(0).await;
}

/// `wait` 0 means one attempt: the call gets a free lock, or returns an error at once.
pub async fn a_wait_of_zero_is_one_attempt(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let guard = manager
        .lock(lockruntime::raw(&scene.key))
        .wait(Duration::ZERO)
        .acquire()
        .await
        .unwrap();
    let start = Instant::now();
    let error = other
        .lock(lockruntime::raw(&scene.key))
        .wait(Duration::ZERO)
        .acquire()
        .await
        .unwrap_err();
    assert!(matches!(error, LockError::WaitTimedOut { .. }), "{error:?}");
    scene.assert_by(start.elapsed(), Duration::ZERO);
    scene.until_waiting(0).await;
    guard.release().await.unwrap();
    scene.end(0).await;
}

/// The default: the wait has no limit while the storage replies.
pub async fn without_a_wait_a_call_waits_until_it_has_the_lock(scene: Scene) {
    let unbounded = scene.manager_without_wait(scene.builder()).await;
    let guard = scene
        .manager()
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    let call = unbounded
        .lock(lockruntime::raw(&scene.key))
        .lease(timing::lease());
    let release = async {
        scene.until_waiting(1).await;
        timing::pass(timing::lease() * 2).await;
        guard.release().await.unwrap();
    };
    let both = async { tokio::join!(call.run(async || {}), release) };
    timing::soon("the call runs", both).await.0.unwrap();
    scene.end(0).await;
}

pub async fn without_a_wait_a_call_ends_after_an_outage_of_a_lease(scene: Scene) {
    let (builder, connection) = scene.fragile_builder();
    let unbounded = scene.manager_without_wait(builder).await;
    connection.cut();
    let start = Instant::now();
    let call = unbounded
        .lock(lockruntime::raw(&scene.key))
        .lease(timing::lease());
    let ended = timing::soon("the call ends", call.run(async || {})).await;
    let (error, took) = (ended.unwrap_err(), start.elapsed());
    assert!(error.is_safe_to_retry() && !error.is_busy(), "{error}");
    assert!(took >= timing::lease(), "after {took:?}: {error}");
    connection.heal();
    scene.end(0).await;
}

/// A waiter that is dropped leaves the queue, and doesn't delay the next one.
pub async fn a_dropped_waiter_leaves_the_queue(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let guard = manager
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    let mut waiters = Vec::new();
    for count in 1..=2 {
        let (other, key) = (other.clone(), scene.key.clone());
        waiters.push(tokio::spawn(async move {
            other.lock(lockruntime::raw(&key)).acquire().await
        }));
        scene.until_waiting(count).await;
    }
    waiters[0].abort();
    scene.until_waiting(1).await;
    guard.release().await.unwrap();
    let second = waiters.pop().unwrap();
    timing::soon("the second enters", second)
        .await
        .unwrap()
        .unwrap()
        .release()
        .await
        .unwrap();
    scene.end(0).await;
}

/// A process dies with ten waiters. The first of them is still handed the lock.
pub async fn dead_waiters_cost_one_presence_together(scene: Scene) {
    let (manager, (fragile, connection)) = (scene.manager(), scene.fragile());
    let guard = manager
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    // A ticket may repeat its request while its manager connects. If the backend executed that
    // after the release, the dead waiter would get a whole lease. `health` waits for PostgreSQL's
    // listener, and its result isn't the subject of this case.
    drop(timing::soon("it connects", fragile.health()).await);
    let mut dead = JoinSet::new();
    for _ in 0..10 {
        let (fragile, key) = (fragile.clone(), scene.key.clone());
        dead.spawn(async move {
            fragile
                .lock(lockruntime::raw(&key))
                .lease(timing::LONG)
                .acquire()
                .await
        });
    }
    scene.until_waiting(10).await;
    connection.cut();
    let start = Instant::now();
    guard.release().await.unwrap();
    let next = timing::soon(
        "the next one enters",
        manager.lock(lockruntime::raw(&scene.key)).acquire(),
    )
    .await;
    scene.assert_by(start.elapsed(), timing::lease() + timing::HEARTBEAT);
    dead.shutdown().await;
    connection.heal();
    next.unwrap().release().await.unwrap();
    scene.end(0).await;
}
