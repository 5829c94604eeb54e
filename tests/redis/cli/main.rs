//! `lockctl`: what it shows, what it does, and how it ends.

#![expect(
    clippy::unwrap_used,
    reason = "a test that panics has failed, as it should"
)]

mod advice;
mod inspecting;
mod program;
mod releasing;
mod servers;
mod topologies;

use lockruntime::{LockGuard, LockManager};
use tests::{RedisServer, timing};
use tokio::task::JoinHandle;

/// Starts a caller that waits for `key`, and returns when it is in the queue.
async fn waiter(locks: &LockManager, key: &'static str) -> JoinHandle<LockGuard> {
    let before = locks.snapshot(key).await.unwrap().waiting.len();
    let waiting = locks.clone();
    let task = tokio::spawn(async move {
        waiting
            .lock(key)
            .name_of("tests::wait")
            .acquire()
            .await
            .unwrap()
    });
    while locks.snapshot(key).await.unwrap().waiting.len() == before {
        timing::pass(timing::millis(2)).await;
    }
    task
}

/// How a command that `lockctl` advises begins.
fn advised(server: &RedisServer, app: &str, environment: &str) -> String {
    format!(
        "lockctl --url '{}' --app {app} --env {environment}",
        server.url()
    )
}
