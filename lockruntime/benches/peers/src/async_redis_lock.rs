//! async-redis-lock. By default it retries every 100 ms for a second; after that, the benchmark calls it again. The lease and the renewal
//! interval are the same as for `lockruntime`.

use std::time::Duration;

use ::async_redis_lock::{Lock, Locker, Options};

use crate::work::{GuardLock, url};

pub(crate) struct AsyncRedisLock {
    locker: Locker,
    options: Options,
}

impl AsyncRedisLock {
    pub(crate) async fn new(address: &str, lease: Duration, pause: Option<Duration>) -> Self {
        let locker = Locker::from_redis_url(&url(address)).await;
        let mut options = Options::new().ttl(lease).extend(lease / 3);
        if let Some(pause) = pause {
            options = options.retry(pause).timeout(None);
        }
        Self {
            locker: locker.expect("the server runs"),
            options,
        }
    }
}

impl GuardLock for AsyncRedisLock {
    type Guard = Lock;

    async fn connect(address: &str, lease: Duration) -> Self {
        Self::new(address, lease, None).await
    }

    async fn acquire(&self, key: &str) -> Lock {
        loop {
            let taken = self.locker.acquire_with_options(&self.options, key);
            if let Ok(guard) = taken.await {
                return guard;
            }
        }
    }

    async fn release(&self, guard: Lock) {
        drop(guard.release().await);
    }
}
