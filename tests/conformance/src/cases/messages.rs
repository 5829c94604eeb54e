//! Handoff messages.

use std::time::Duration;

use lockruntime::LockManager;
use lockruntime::testing::FaultyBackend;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Scene;
use crate::timing::{self, HEARTBEAT, LONG};

const HANDOFFS: u32 = 20;

/// Passes the lock back and forth between two managers, and returns how long that took.
async fn pass_around(scene: &Scene, managers: [LockManager; 2]) -> Duration {
    let guard = managers[1]
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    let mut tasks = JoinSet::new();
    for index in 0..HANDOFFS as usize {
        let (manager, key) = (managers[index % 2].clone(), scene.key.clone());
        tasks.spawn(async move {
            manager
                .lock(lockruntime::raw(&key))
                .run(async || {})
                .await
                .unwrap()
        });
        scene.until_waiting(index + 1).await;
    }
    let start = Instant::now();
    guard.release().await.unwrap();
    timing::soon("all are through", tasks.join_all()).await;
    start.elapsed()
}

/// There is only time for two heartbeats.
pub async fn a_handoff_does_not_wait_for_a_heartbeat(scene: Scene) {
    let rare = |()| scene.manager_with(scene.builder(), |builder| builder.heartbeat(LONG / 4));
    let took = pass_around(&scene, [(); 2].map(rare)).await;
    scene.assert_by(took, Duration::ZERO);
    scene.end(0).await;
}

pub async fn a_lost_message_costs_one_heartbeat(scene: Scene) {
    let deaf = |()| {
        let backend = FaultyBackend::new(scene.storage.backend());
        backend.lose_handoffs();
        scene.manager_with(LockManager::builder().backend(backend), |builder| builder)
    };
    let took = pass_around(&scene, [(); 2].map(deaf)).await;
    scene.assert_by(took, (HEARTBEAT + timing::TICK) * HANDOFFS);
    scene.end(0).await;
}
