//! The guard of a held lock.

mod held_lock;
mod key_hold;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub use held_lock::HeldLock;
pub(crate) use key_hold::KeyHold;

use crate::acquisition::{Acquisition, CallSpec, Input};
use crate::error::{LockError, LossReason};
use crate::key::LockKey;
use crate::os::blocking::block_on;
use crate::os::clock;
use crate::token::{FencingToken, OwnerToken};
use crate::watchdog::Watchdog;

/// Holds one or more locks, whose leases are renewed until the guard is dropped.
///
/// Dropping the guard releases the lock in the background. That never blocks, and works during a
/// panic, in an aborted task and outside any runtime. To wait for the backend's reply, call
/// [`release`](Self::release).
///
/// A guard can't cancel your code when the lock is lost or `max_hold` is reached. Watch
/// [`lost`](Self::lost), or use [`LockRequest::run`](crate::LockRequest::run) or the attribute,
/// which do cancel it. A guard that is leaked, by `mem::forget` or a reference cycle, holds its
/// lock until the process exits.
///
/// A guard isn't reentrant, so **a locked call for the guard's own key deadlocks**, unless it has a
/// `wait`.
///
/// ```
/// use lockruntime::{LockError, LockManager};
///
/// # async fn example() -> Result<(), LockError> {
/// let locks = LockManager::memory();
/// let guard = locks.lock("boleto:42").acquire().await?;
/// println!("paying with token {}", guard.fencing_token());
/// guard.release().await // fails if the lock was lost meanwhile
/// # }
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(example()).unwrap();
/// ```
///
/// # Methods by task
///
/// | Task | Methods |
/// |---|---|
/// | Fence your writes | [`fencing_token`] |
/// | Run a fenced transaction | [`transaction`] |
/// | Detect a lost lock | [`is_held`], [`remaining`], [`lost`] |
/// | Extend or release the lock | [`extend`], [`release`], [`blocking_release`] |
/// | Identify the lock | [`key`], [`owner_token`] |
/// | Get handles to pass around | [`held_lock`], [`each`] |
///
/// [`blocking_release`]: Self::blocking_release
/// [`each`]: Self::each
/// [`extend`]: Self::extend
/// [`fencing_token`]: Self::fencing_token
/// [`held_lock`]: Self::held_lock
/// [`is_held`]: Self::is_held
/// [`key`]: Self::key
/// [`lost`]: Self::lost
/// [`owner_token`]: Self::owner_token
/// [`release`]: Self::release
/// [`remaining`]: Self::remaining
/// [`transaction`]: #method.transaction
#[must_use = "dropping the guard releases the lock in the background"]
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

    /// The options of the first key.
    pub(crate) fn spec(&self) -> &CallSpec {
        &self.lock.first().acquisition.spec
    }

    /// The guard's keys, without the clone that [`held_lock`](Self::held_lock) makes.
    pub(crate) fn lock(&self) -> &HeldLock {
        &self.lock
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

    /// Whether a release is worth waiting for: a key is still locked in the backend, which it also
    /// is after `max_hold`, or a result has to be stored.
    pub(crate) fn needs_release(&self) -> bool {
        let now = clock::now();
        let mut all = self.lock.keys().map(|key| &key.acquisition);
        all.any(|one| {
            matches!(one.ended(now), None | Some(LossReason::CapReached))
                || one.spec.has_succeeded()
        })
    }

    /// Returns a handle that you can pass to other functions. It doesn't keep the key locked.
    #[must_use]
    pub fn held_lock(&self) -> HeldLock {
        self.lock.clone()
    }

    /// Returns the key, or the first one if there are several.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        self.lock.key()
    }

    /// Returns a handle for each key, in the order that you passed the keys.
    pub fn each(&self) -> impl Iterator<Item = HeldLock> + '_ {
        self.lock.each()
    }

    /// Returns the fencing token; see [`HeldLock::fencing_token`].
    #[must_use]
    pub fn fencing_token(&self) -> FencingToken {
        self.lock.fencing_token()
    }

    /// Returns the token that identifies this holder, which you can pass to
    /// [`LockManager::evict`](crate::LockManager::evict).
    #[must_use]
    pub fn owner_token(&self) -> OwnerToken {
        self.lock.owner_token()
    }

    /// Returns the time until the lease expires or `max_hold` is reached; see
    /// [`HeldLock::remaining`].
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.lock.remaining()
    }

    /// Whether the lock is still held, according to this machine's clock. With several keys, all of
    /// them must be held.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.lock.is_held()
    }

    /// Completes when the lock is lost; see [`HeldLock::lost`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn lost(&self) -> LossReason {
        self.lock.lost().await
    }

    /// Extends the lease to `length` from now; see [`HeldLock::extend`].
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the lease may still be extended.
    ///
    /// # Errors
    ///
    /// Same as [`HeldLock::extend`].
    pub async fn extend(&self, length: Duration) -> Result<(), LockError> {
        self.lock.extend(length).await
    }

    /// Releases the lock, and waits up to the manager's `release_timeout` (1 s by default) for the
    /// backend's reply.
    ///
    /// If the backend doesn't confirm the release, this still returns `Ok`, because your work was
    /// done under the lock. The watchdog logs that, and retries in the background for
    /// [as long as that can help](crate::guide::errors).
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the watchdog still releases the lock.
    ///
    /// # Errors
    ///
    /// * [`LockError::Lost`] if the lock was no longer held.
    /// * [`LockError::HoldCapReached`] if it had reached `max_hold`.
    pub async fn release(mut self) -> Result<(), LockError> {
        let released = self.lock.release_with(&self.watchdog).await;
        self.released = true;
        released
    }

    /// Releases the lock, and blocks this thread while it waits for the backend's reply. This is
    /// the synchronous version of [`release`](Self::release).
    ///
    /// ```
    /// use lockruntime::{LockError, LockManager};
    ///
    /// # fn main() -> Result<(), LockError> {
    /// let locks = LockManager::memory();
    /// let guard = locks.lock("boleto:42").blocking_acquire()?;
    /// println!("paying with token {}", guard.fencing_token());
    /// guard.blocking_release()
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Same as [`release`](Self::release).
    ///
    /// # Panics
    ///
    /// Panics if called from async code, where it would block the runtime. The lock is then
    /// released in the background.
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
