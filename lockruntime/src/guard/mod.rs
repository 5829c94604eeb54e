//! The guard of a held lock.

mod held_lock;
mod key_hold;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub use held_lock::HeldLock;
pub(crate) use key_hold::KeyHold;

use crate::acquisition::{Acquisition, Input};
use crate::blocking::block_on;
use crate::clock;
use crate::error::{LockError, LossReason};
use crate::key::LockKey;
use crate::token::{FencingToken, OwnerToken};
use crate::watchdog::Watchdog;

/// A held lock, or several locks that were taken together. The watchdog renews their leases until the guard is dropped.
///
/// Dropping the guard releases the lock in the background. Dropping never blocks, and works during a panic, in an aborted task and outside
/// of any runtime. [`release`](Self::release) waits for the storage's reply.
///
/// A guard can't stop the code around it when the lock is lost, or when `max_hold` is over. Watch [`lost`](Self::lost), or run the work
/// with [`LockRequest::run`](crate::LockRequest::run) or the attribute. `run` and the attribute do stop the work. A guard that is never
/// dropped (`mem::forget`, a reference cycle) holds its lock until the process ends.
///
/// ```
/// # async fn example() -> Result<(), lockruntime::LockError> {
/// let locks = lockruntime::LockManager::memory();
/// let guard = locks.lock("boleto:42").acquire().await?;
/// println!("paying with token {}", guard.fencing_token());
/// guard.release().await?;
/// # Ok(()) }
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(example()).unwrap();
/// ```
#[must_use = "dropping the guard releases the lock immediately"]
pub struct LockGuard {
    lock: HeldLock,
    watchdog: Watchdog,
    released: bool,
}

impl LockGuard {
    pub(crate) fn new(key: KeyHold, watchdog: Watchdog) -> Self {
        Self {
            lock: HeldLock::new(key, watchdog.downgrade()),
            watchdog,
            released: false,
        }
    }

    /// One guard in place of several. `None` if there is none.
    pub(crate) fn joined(mut guards: Vec<Self>) -> Option<Self> {
        let keys = guards
            .iter()
            .flat_map(|guard| guard.lock.keys().cloned())
            .collect();
        let last = guards.pop()?;
        for guard in &mut guards {
            guard.released = true;
        }
        let lock = HeldLock::of_keys(keys, last.watchdog.downgrade());
        Some(last.arranged(lock))
    }

    /// The same lock with its keys in another order.
    pub(crate) fn arranged(mut self, lock: HeldLock) -> Self {
        self.lock = lock;
        self
    }

    /// The work under the lock starts: `max_hold` and `min_hold` count from now on.
    pub(crate) fn start_work(&self) {
        for key in self.lock.keys() {
            let acquisition: &Arc<Acquisition> = &key.acquisition;
            if acquisition.spec.counts_work() {
                self.watchdog.step(acquisition, Input::WorkStarts);
            }
        }
    }

    /// Whether a release is worth waiting for: a key is still held, or a result has to be stored.
    pub(crate) fn needs_release(&self) -> bool {
        let now = clock::now();
        let mut all = self.lock.keys().map(|key| &key.acquisition);
        all.any(|one| one.is_held(now) || one.spec.has_succeeded())
    }

    /// The lock's data, to pass to other functions. The returned `HeldLock` doesn't keep the key locked.
    #[must_use]
    pub fn held_lock(&self) -> HeldLock {
        self.lock.clone()
    }

    /// The key, or the first of several.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        self.lock.key()
    }

    /// The lock of each key, in the order in which the call names the keys.
    pub fn each(&self) -> impl Iterator<Item = HeldLock> + '_ {
        self.lock.each()
    }

    /// The fencing token. It is greater than the tokens of all earlier holders of the key; see [`HeldLock::fencing_token`].
    #[must_use]
    pub fn fencing_token(&self) -> FencingToken {
        self.lock.fencing_token()
    }

    /// The token that identifies this holder in the lock's record, for example for [`LockManager::evict`](crate::LockManager::evict).
    #[must_use]
    pub fn owner_token(&self) -> OwnerToken {
        self.lock.owner_token()
    }

    /// The time left until the lease ends or `max_hold` is over; see [`HeldLock::remaining`]. Zero once the lock is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.lock.remaining()
    }

    /// Whether the lock is held now, by this machine's clock. With several keys, `true` only if all keys are held.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.lock.is_held()
    }

    /// Completes when the lock is lost; see [`HeldLock::lost`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing.
    pub async fn lost(&self) -> LossReason {
        self.lock.lost().await
    }

    /// Extends the lease to `length`, counted from this call; see [`HeldLock::extend`].
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the lease may still be extended.
    ///
    /// # Errors
    ///
    /// As [`HeldLock::extend`].
    pub async fn extend(&self, length: Duration) -> Result<(), LockError> {
        self.lock.extend(length).await
    }

    /// Releases the lock and waits for the storage's reply. The manager's `release_timeout` (1 s by default) limits the wait. If there is
    /// no reply by then, the watchdog keeps trying to release the lock in the background, for [as long as that can help](crate::guide::errors).
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the watchdog still releases the lock.
    ///
    /// # Errors
    ///
    /// [`LockError::Lost`] if the lock was no longer held. [`LockError::HoldCapReached`] if the lock was held for as long as `max_hold`
    /// allows. [`LockError::Backend`] (on a quorum, [`LockError::NoQuorum`]) if there was no reply in time. [`LockError::Permission`] if
    /// the Redis user isn't allowed to release the lock.
    pub async fn release(mut self) -> Result<(), LockError> {
        let released = self.lock.release_with(&self.watchdog).await;
        self.released = true;
        released
    }

    /// [`release`](Self::release) for code that isn't async: blocks this thread until the storage's reply arrives.
    ///
    /// ```
    /// # fn main() -> Result<(), lockruntime::LockError> {
    /// let locks = lockruntime::LockManager::memory();
    /// let guard = locks.lock("boleto:42").blocking_acquire()?;
    /// println!("paying with token {}", guard.fencing_token());
    /// guard.blocking_release()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`release`](Self::release).
    ///
    /// # Panics
    ///
    /// In async code, where this method would block the runtime. The lock is released in the background then.
    #[track_caller]
    pub fn blocking_release(self) -> Result<(), LockError> {
        block_on("release", self.release())
    }
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LockGuard").field(&self.lock).finish()
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        if !self.released {
            self.lock.leave(&self.watchdog);
        }
    }
}
