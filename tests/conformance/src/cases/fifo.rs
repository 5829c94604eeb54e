//! The order of waiters on a storage with `fifo`.

use std::sync::Arc;

use tokio::task::JoinSet;

use super::{Log, Scene};
use crate::timing;

/// Waiters of two managers get the lock in the order of their arrival.
pub async fn waiters_enter_in_the_order_of_their_arrival(scene: Scene) {
    let managers = [scene.manager(), scene.manager()];
    let log = Arc::new(Log::default());
    let guard = managers[0]
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    let mut tasks = JoinSet::new();
    for index in 0..12 {
        let (manager, key, log) = (
            managers[index % 2].clone(),
            scene.key.clone(),
            Arc::clone(&log),
        );
        tasks.spawn(async move {
            let body = async || {
                log.note(index.to_string());
                timing::pass(timing::millis(1)).await;
            };
            manager
                .lock(lockruntime::raw(&key))
                .run(body)
                .await
                .unwrap();
        });
        scene.until_waiting(index + 1).await;
    }
    guard.release().await.unwrap();
    timing::soon("all are through", tasks.join_all()).await;
    assert_eq!(
        log.all(),
        (0..12).map(|index| index.to_string()).collect::<Vec<_>>()
    );
    scene.end(0).await;
}
