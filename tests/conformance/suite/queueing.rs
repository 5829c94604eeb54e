//! The order of the queue, time limits, and cancelled waiters.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lockruntime::LockError;
use tests::timing;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Log, Scene, Storage};

/// Waiters of two managers get the lock in the order of their arrival.
pub(crate) async fn fifo<S: Storage>(scene: Scene<S>) {
    let managers = [scene.storage.manager(), scene.storage.manager()];
    let log = Arc::new(Log::default());
    let guard = managers[0].lock(&scene.key).acquire().await.unwrap();
    let mut tasks = JoinSet::new();
    for index in 0..12 {
        let (manager, key, log) = (
            managers[index % 2].clone(),
            scene.key.clone(),
            Arc::clone(&log),
        );
        tasks.spawn(async move {
            let body = async {
                log.note(index.to_string());
                timing::pass(timing::millis(1)).await;
            };
            manager.lock(&key).run(body).await.unwrap();
        });
        scene.until_waiting(&managers[0], index + 1).await;
    }
    guard.release().await.unwrap();
    timing::soon("all are through", tasks.join_all()).await;
    assert_eq!(
        log.all(),
        (0..12).map(|index| index.to_string()).collect::<Vec<_>>()
    );
    scene.end(0).await;
}

/// A call waits exactly for `wait`. Then its function doesn't run, and no ticket is left.
pub(crate) async fn wait_limit<S: Storage>(scene: Scene<S>) {
    let (manager, other) = (scene.storage.manager(), scene.storage.manager());
    scene.connect(&other).await;
    let guard = manager.lock(&scene.key).acquire().await.unwrap();
    let (limit, ran, start) = (timing::millis(150), AtomicBool::new(false), Instant::now());
    let call = other
        .lock(&scene.key)
        .wait(limit)
        .run(async { ran.store(true, Ordering::SeqCst) });
    let error = timing::soon("the wait ends", call).await.unwrap_err();
    let took = start.elapsed();
    assert!(took >= limit && took < limit + timing::moment(), "{took:?}");
    let LockError::WaitTimedOut { waited, .. } = &error else {
        panic!("{error}")
    };
    assert!(
        *waited >= limit && *waited <= took,
        "{waited:?} of {took:?}"
    );
    assert!(error.is_busy() && !ran.load(Ordering::SeqCst));
    scene.until_waiting(&manager, 0).await;
    guard.release().await.unwrap();
    scene.end(0).await;
}

/// `wait` 0 means one attempt: the call gets a free lock, or returns an error at once.
pub(crate) async fn no_wait<S: Storage>(scene: Scene<S>) {
    let (manager, other) = (scene.storage.manager(), scene.storage.manager());
    scene.connect(&other).await;
    let guard = manager
        .lock(&scene.key)
        .wait(Duration::ZERO)
        .acquire()
        .await
        .unwrap();
    let start = Instant::now();
    let error = other
        .lock(&scene.key)
        .wait(Duration::ZERO)
        .acquire()
        .await
        .unwrap_err();
    assert!(matches!(error, LockError::WaitTimedOut { .. }), "{error:?}");
    assert!(start.elapsed() < timing::moment(), "{:?}", start.elapsed());
    scene.until_waiting(&manager, 0).await;
    guard.release().await.unwrap();
    scene.end(0).await;
}

/// A waiter that is dropped leaves the queue, and doesn't delay the next one.
pub(crate) async fn cancelled_waiter<S: Storage>(scene: Scene<S>) {
    let (manager, other) = (scene.storage.manager(), scene.storage.manager());
    let guard = manager.lock(&scene.key).acquire().await.unwrap();
    let mut waiters = Vec::new();
    for count in 1..=2 {
        let (other, key) = (other.clone(), scene.key.clone());
        waiters.push(tokio::spawn(
            async move { other.lock(&key).acquire().await },
        ));
        scene.until_waiting(&manager, count).await;
    }
    waiters[0].abort();
    scene.until_waiting(&manager, 1).await;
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

/// Callers in reject mode that try in a tight loop never overtake waiters.
pub(crate) async fn nobody_barges<S: Storage>(scene: Scene<S>) {
    let (manager, other) = (scene.storage.manager(), scene.storage.manager());
    let log = Arc::new(Log::default());
    let guard = manager.lock(&scene.key).acquire().await.unwrap();
    let mut tasks = JoinSet::new();
    for index in 0..10 {
        let (other, key, log) = (other.clone(), scene.key.clone(), Arc::clone(&log));
        tasks.spawn(async move {
            let body = async {
                log.note("waiter");
                timing::pass(timing::millis(1)).await;
            };
            other.lock(&key).run(body).await.unwrap();
        });
        scene.until_waiting(&manager, index + 1).await;
    }
    let barger = tokio::spawn({
        let (manager, key, log) = (manager.clone(), scene.key.clone(), Arc::clone(&log));
        async move {
            let mut refused = 0;
            loop {
                match manager.lock(&key).try_acquire().await {
                    Ok(guard) => {
                        log.note("barger");
                        return (refused, guard.release().await.unwrap());
                    }
                    Err(error) => assert!(error.is_busy(), "{error}"),
                }
                refused += 1;
            }
        }
    });
    guard.release().await.unwrap();
    timing::soon("all waiters are through", tasks.join_all()).await;
    let (refused, ()) = timing::soon("the reject caller enters", barger)
        .await
        .unwrap();
    let mut expected = vec!["waiter"; 10];
    expected.push("barger");
    assert_eq!(log.all(), expected);
    assert!(refused > 0, "the reject caller never met the queue");
    scene.end(0).await;
}

/// Handoffs between two managers don't wait for the next heartbeat.
pub(crate) async fn woken_at_once<S: Storage>(scene: Scene<S>) {
    const HANDOFFS: u32 = 20;
    let managers = [scene.storage.manager(), scene.storage.manager()];
    let guard = managers[1].lock(&scene.key).acquire().await.unwrap();
    let mut tasks = JoinSet::new();
    for index in 0..HANDOFFS {
        let (manager, key) = (managers[index as usize % 2].clone(), scene.key.clone());
        tasks.spawn(async move { manager.lock(&key).run(async {}).await.unwrap() });
        scene.until_waiting(&managers[0], index as usize + 1).await;
    }
    let start = Instant::now();
    guard.release().await.unwrap();
    timing::soon("all are through", tasks.join_all()).await;
    let (took, bound) = (start.elapsed(), timing::heartbeat() * HANDOFFS / 4);
    assert!(took < bound, "{took:?}, allowed are {bound:?}");
    scene.end(0).await;
}
