//! rslock's guard API. By default it retries three times, each after a random time up to 200 ms; after that, the benchmark calls it again.

use std::time::Duration;

use rslock::{LockGuard, LockManager};

use crate::work::{GuardLock, url};

pub(crate) struct RsLock {
    manager: LockManager,
    lease: Duration,
}

impl RsLock {
    /// For a quorum, `address` has the masters with commas between them.
    pub(crate) fn new(address: &str, lease: Duration, pause: Option<Duration>) -> Self {
        let mut manager = LockManager::new(address.split(',').map(url).collect());
        if let Some(pause) = pause {
            manager.set_retry(1_000_000, pause);
        }
        Self { manager, lease }
    }
}

impl GuardLock for RsLock {
    type Guard = LockGuard;

    async fn connect(address: &str, lease: Duration) -> Self {
        Self::new(address, lease, None)
    }

    async fn acquire(&self, key: &str) -> LockGuard {
        loop {
            if let Ok(guard) = self.manager.acquire(key, self.lease).await {
                return guard;
            }
        }
    }

    async fn release(&self, guard: LockGuard) {
        guard.release().await;
    }
}
