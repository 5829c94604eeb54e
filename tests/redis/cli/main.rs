//! `lockctl`: what it shows, what it does, and how it ends.

#![expect(
    clippy::unwrap_used,
    reason = "a test that panics has failed, as it should"
)]

mod advice;
mod inspecting;
mod interrupted;
mod lists;
mod program;
mod releasing;
mod resolving;
mod servers;
mod topologies;

use std::time::Duration;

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

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Leaves the mark of an interrupted attempt on `key`, and returns when the lock is free.
async fn interrupt(locks: &LockManager, key: &str) {
    let (started, has_started) = tokio::sync::oneshot::channel();
    let attempt = locks.lock(key).once(DAY).run(async {
        started.send(()).unwrap();
        std::future::pending::<Result<u64, ()>>().await
    });
    tokio::select! {
        _ = attempt => panic!("{key} didn't run"),
        _ = has_started => {}
    }
    locks.lock(key).run(async {}).await.unwrap();
}

/// How a command that `lockctl` advises begins.
fn advised(server: &RedisServer, app: &str, environment: &str) -> String {
    format!(
        "lockctl --url '{}' --app {app} --env {environment}",
        server.url()
    )
}
