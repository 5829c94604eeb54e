//! This crate's contenders, and the raw commands that they are compared with.

use std::time::Duration;

use lockruntime::{LockError, LockGuard, LockManager, distributed_lock};

use crate::field::FLOOR;
use crate::floor::Floor;
use crate::work::{self, Answer, GuardLock, Locks, Plan, Program};

// On a busy machine a reply can come too late. The call is then repeated, like that of a peer that has run out of retries.

/// The same lease as the peers use.
const LEASE: Duration = Duration::from_secs(30);

pub(crate) enum Contender {
    /// The raw commands; they can't wait.
    Floor(Floor),
    /// `lock(key).acquire()` and `release()`.
    Guard(LockManager),
    /// An annotated function.
    Attribute(LockManager),
    /// The same, with all requests going through the watchdog's thread.
    Indirect(LockManager),
}

#[distributed_lock(key = "<key>", lease = "30s", manager = manager)]
pub(crate) async fn annotated<T>(
    manager: &LockManager,
    key: &str,
    body: impl Future<Output = T>,
) -> Result<T, LockError> {
    Ok(body.await)
}

/// A manager with default settings.
pub(crate) fn manager(address: &str) -> LockManager {
    LockManager::from_url(&tests::server::named(&work::url(address)))
        .expect("the test server's address is valid")
}

impl Contender {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Floor(_) => FLOOR,
            Self::Guard(_) => "guard",
            Self::Attribute(_) => "attribute",
            Self::Indirect(_) => "direct(false)",
        }
    }

    pub(crate) fn indirect(address: &str) -> Self {
        let builder = tests::server::named_builder(&work::url(address)).direct(false);
        Self::Indirect(builder.build().expect("the test server's address is valid"))
    }

    /// Connects the raw commands to `plain` (`127.0.0.1:port`), and the others to `address`.
    pub(crate) async fn all(plain: &str, address: &str) -> Vec<Self> {
        vec![
            Self::Floor(Floor::connect(plain).await),
            Self::Guard(manager(address)),
            Self::Attribute(manager(address)),
        ]
    }
}

impl Locks for Contender {
    async fn locked(
        &self,
        key: &str,
        entered: impl FnOnce() + Send,
        leaving: impl FnOnce() + Send,
    ) {
        match self {
            Self::Floor(floor) => {
                entered();
                leaving();
                floor.pair(key).await;
            }
            Self::Guard(manager) => {
                let guard = loop {
                    if let Ok(guard) = manager
                        .lock(lockruntime::raw(key))
                        .lease(LEASE)
                        .acquire()
                        .await
                    {
                        break guard;
                    }
                };
                entered();
                leaving();
                drop(guard.release().await);
            }
            Self::Attribute(manager) | Self::Indirect(manager) => {
                let mut calls = Some((entered, leaving));
                let mut body = async || {
                    if let Some((entered, leaving)) = calls.take() {
                        entered();
                        leaving();
                    }
                };
                while annotated(manager, key, body()).await.is_err() {}
            }
        }
    }
}

impl Program for Contender {
    type Locks = Self;

    async fn connect(who: &str, address: &str) -> Self {
        match who {
            "guard" => Self::Guard(manager(address)),
            "attribute" => Self::Attribute(manager(address)),
            _ => Self::Floor(Floor::connect(address).await),
        }
    }

    fn end(_: &str, plan: Plan<'_>) -> Answer {
        work::end::<Ours>(plan)
    }
}

/// This crate's guard API.
struct Ours {
    manager: LockManager,
    lease: Duration,
}

impl GuardLock for Ours {
    type Guard = LockGuard;

    async fn connect(address: &str, lease: Duration) -> Self {
        Self {
            manager: manager(address),
            lease,
        }
    }

    async fn acquire(&self, key: &str) -> LockGuard {
        loop {
            let request = self.manager.lock(lockruntime::raw(key)).lease(self.lease);
            if let Ok(guard) = request.acquire().await {
                return guard;
            }
        }
    }

    async fn release(&self, guard: LockGuard) {
        // an interrupted release isn't a failure of the benchmark
        drop(guard.release().await);
    }
}
