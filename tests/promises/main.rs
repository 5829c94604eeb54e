//! One test for each promise on the crate's page "What is guaranteed". The tests are small, because the other suites cover faults. Each
//! test shows that its promise depends on a specific line of code.
//!
//! The documentation of each test names that line. `mutants/run` takes the line out, and checks that the test then fails.

#![expect(
    clippy::unwrap_used,
    reason = "a test that panics has failed, as it should"
)]

mod bounded;
mod everywhere;
mod exclusion;
mod fencing;
mod holding;
mod lines;
mod queue;
mod reentry;
mod release;
mod rights;
mod several;
mod sharing;
mod stopped;
mod unlocked;

use std::time::Duration;

use lockruntime::LockManager;
use tests::{RedisServer, timing};

/// A time limit that a correct run meets even under load, and that a mutant exceeds by far. Other suites measure speed.
fn soon() -> Duration {
    timing::millis(3_000)
}

/// Waits until this many tickets are in the queue of `key`.
async fn until_waiting(locks: &LockManager, key: &str, count: usize) {
    timing::soon("the tickets stand in the queue", async {
        while locks.snapshot(key).await.unwrap().waiting.len() != count {
            timing::pass(timing::tick()).await;
        }
    })
    .await;
}

/// A manager whose leases outlast the test, so a lock can't disappear by expiring.
fn long_lived(server: &RedisServer) -> LockManager {
    server
        .manager_builder()
        .lease(timing::long_lease())
        .build()
        .unwrap()
}
