//! Cases that can't run in virtual time: a second runtime has its own, and it doesn't advance beside a caller that is never idle.

use std::sync::Arc;

use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::exits::{Exit, pay};
use super::{Log, Scene};
use crate::timing;

/// The caller's runtime is shut down while the function runs. The watchdog's thread continues.
pub async fn the_end_of_the_callers_runtime_releases_the_lock(scene: Scene) {
    let (manager, inside) = (scene.manager(), Arc::new(Notify::new()));
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    drop(runtime.spawn({
        let (id, inside, manager) = (scene.id.clone(), Arc::clone(&inside), manager.clone());
        async move { manager.scope(pay(&id, Exit::Never, inside)).await }
    }));
    timing::soon("the body begins", inside.notified()).await;
    runtime.shutdown_background();
    scene.assert_free(&scene.manager()).await;
    drop(manager);
    scene.end(0).await;
}

/// Callers in reject mode that try in a tight loop never overtake waiters.
pub async fn callers_in_reject_mode_never_overtake_waiters(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let log = Arc::new(Log::default());
    let guard = manager
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    let mut tasks = JoinSet::new();
    for index in 0..10 {
        let (other, key, log) = (other.clone(), scene.key.clone(), Arc::clone(&log));
        tasks.spawn(async move {
            let body = async || {
                log.note("waiter");
                timing::pass(timing::millis(1)).await;
            };
            other.lock(lockruntime::raw(&key)).run(body).await.unwrap();
        });
        scene.until_waiting(index + 1).await;
    }
    let refused = Arc::new(Notify::new());
    let barger = tokio::spawn({
        let (key, log, refused) = (scene.key.clone(), Arc::clone(&log), Arc::clone(&refused));
        async move {
            loop {
                match manager.lock(lockruntime::raw(&key)).try_acquire().await {
                    Ok(guard) => {
                        log.note("barger");
                        return guard.release().await.unwrap();
                    }
                    Err(error) => assert!(error.is_busy(), "{error}"),
                }
                refused.notify_one();
            }
        }
    });
    timing::soon("the reject caller has begun", refused.notified()).await;
    guard.release().await.unwrap();
    timing::soon("all waiters are through", tasks.join_all()).await;
    timing::soon("the reject caller enters", barger)
        .await
        .unwrap();
    let mut expected = vec!["waiter"; 10];
    expected.push("barger");
    assert_eq!(log.all(), expected);
    scene.end(0).await;
}
