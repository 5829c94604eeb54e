//! A function's access to its own lock.

use std::fmt;
use std::iter::once;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::KeyHold;
use crate::acquisition::Input;
use crate::clock;
use crate::error::{LockError, LossReason};
use crate::key::LockKey;
use crate::options::SHORTEST_LEASE;
use crate::token::{FencingToken, OwnerToken};
use crate::watchdog::{Watchdog, WeakWatchdog};

/// The lock of a running function, as [`current`](crate::current) returns it. Cheap to clone. A clone doesn't keep the key locked: after
/// the release, [`is_held`](Self::is_held) returns `false`.
///
/// If a call locks several keys, one `HeldLock` stands for all the keys. It counts as held while all keys are held, and as lost when any
/// key is lost. [`each`](Self::each) and [`of`](Self::of) give the lock of one key.
///
/// ```
/// # async fn example() -> Result<(), lockruntime::LockError> {
/// use std::time::Duration;
///
/// let locks = lockruntime::LockManager::memory();
/// let work = async {
///     let lock = lockruntime::current().expect("this function runs under a lock");
///     if lock.remaining() < Duration::from_secs(60) {
///         lock.extend(Duration::from_secs(120)).await?; // before a long step that blocks its thread
///     }
///     lock.release().await // the rest needs no lock
/// };
/// locks.lock("boleto:42").run(work).await??;
/// # Ok(()) }
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(example()).unwrap();
/// ```
#[derive(Clone)]
pub struct HeldLock {
    first: KeyHold,
    others: Option<Arc<[KeyHold]>>,
    watchdog: WeakWatchdog,
}

impl HeldLock {
    pub(crate) fn new(key: KeyHold, watchdog: WeakWatchdog) -> Self {
        Self {
            first: key,
            others: None,
            watchdog,
        }
    }

    /// `keys` has at least one key.
    pub(crate) fn of_keys(mut keys: Vec<KeyHold>, watchdog: WeakWatchdog) -> Self {
        let others = keys.split_off(1);
        Self {
            first: keys.remove(0),
            others: (!others.is_empty()).then(|| others.into()),
            watchdog,
        }
    }

    pub(crate) fn first(&self) -> &KeyHold {
        &self.first
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &KeyHold> {
        once(&self.first).chain(self.others.iter().flat_map(|others| others.iter()))
    }

    fn one(&self, key: &KeyHold) -> Self {
        Self::new(key.clone(), self.watchdog.clone())
    }

    /// The key, or the first of several.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        &self.first.acquisition.spec.key
    }

    /// The lock of each key, in the order in which the call names the keys.
    pub fn each(&self) -> impl Iterator<Item = Self> + '_ {
        self.keys().map(|key| self.one(key))
    }

    /// The lock of this key; `None` if the call doesn't lock the key. Pass the key that you would pass to
    /// [`LockManager::lock`](crate::LockManager::lock), or the text from [`LockKey::as_str`]. If the key was shortened (by default, above
    /// 512 bytes), you must use the text from `as_str`.
    ///
    /// ```
    /// # async fn body() -> Result<(), lockruntime::LockError> {
    /// let locks = lockruntime::LockManager::memory();
    /// let guard = locks.lock_all(["account:{7}", "account:3"]).acquire().await?;
    /// assert!(guard.held_lock().of("account:{7}").is_some());
    /// assert!(guard.held_lock().of("account:5").is_none());
    /// # Ok(()) }
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(body()).unwrap();
    /// ```
    #[must_use]
    pub fn of(&self, key: &str) -> Option<Self> {
        let escaped = LockKey::from_text(key, usize::MAX).ok();
        let matches = |candidate: &&KeyHold| {
            let held = &candidate.acquisition.spec.key;
            held.as_str() == key || escaped.as_ref().is_some_and(|whole| held.stands_for(whole))
        };
        self.keys().find(matches).map(|key| self.one(key))
    }

    /// The fencing token. It is greater than the tokens of all earlier holders of the key. With several keys, this returns the first key's
    /// token. Each key has its own token, see [`each`](Self::each).
    #[must_use]
    pub fn fencing_token(&self) -> FencingToken {
        self.first.token
    }

    /// The owner in the lock's record, for example for [`LockManager::evict`](crate::LockManager::evict). With several keys, this returns
    /// the first key's owner.
    #[must_use]
    pub fn owner_token(&self) -> OwnerToken {
        self.first.acquisition.ticket
    }

    /// Whether an earlier attempt of this function with `once` was interrupted: it began, and didn't end. It may have done its work, or a
    /// part of it, so check that before you repeat the work. See [`guide::once`](crate::guide::once#after-an-interrupted-attempt).
    ///
    /// Always `false` without `once`, and on a storage without [`marks`](crate::backend::Capabilities::marks).
    #[must_use]
    pub fn was_interrupted(&self) -> bool {
        let mut calls = self
            .keys()
            .filter_map(|key| key.acquisition.spec.once.as_ref());
        calls.any(|once| once.found_mark())
    }

    /// The watchdog, unless the lock and its manager are gone.
    pub(crate) fn watchdog(&self) -> Option<Watchdog> {
        self.watchdog.upgrade()
    }

    /// The time left until the lease ends or `max_hold` is over, whichever comes first. Renewals extend the lease. Zero once the lock is
    /// lost or released. With several keys, this returns the shortest of their remaining times.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        let now = clock::now();
        let left = self.keys().map(|key| key.deadline().since(now));
        left.min().unwrap_or_default()
    }

    /// Whether the lock is held now, by this machine's clock. With several keys, `true` only if all keys are held.
    #[must_use]
    pub fn is_held(&self) -> bool {
        let now = clock::now();
        self.keys().all(|key| now < key.deadline())
    }

    /// Completes when the lock is lost. With several keys, completes as soon as any key is lost. Completes at once if the lock was
    /// released.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing.
    pub async fn lost(&self) -> LossReason {
        let lost = self.keys().map(|key| Box::pin(key.lost()));
        futures_util::future::select_all(lost).await.0
    }

    /// Extends the lease to `length`, counted from this call. After `Ok`, you can rely on the lock for `length` minus a margin, because
    /// clocks run at different speeds. The margin is 1 % plus 2 ms, so 10 s gives you 9.898 s. You keep the lock for that time even if the
    /// storage can't be reached from then on, or this thread blocks. If the lease already lasts longer than `length`, the lease doesn't
    /// change.
    ///
    /// Later renewals request `length` or the previous lease, whichever is longer. For example, if you extend a lease of 30 s to 2 minutes,
    /// each renewal requests 2 minutes. If you pass 10 s instead, renewals still request 30 s. With `watchdog(false)`, the lease is
    /// extended once and not renewed after that.
    ///
    /// `max_hold` still applies. `extend` waits for the storage's reply. If the storage can't be reached, `extend` waits until the present
    /// lease ends, and then returns an error. Dropping the future doesn't cancel the extension.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the lease may still be extended.
    ///
    /// # Errors
    ///
    /// [`LockError::InvalidLease`] if `length` is less than 100 ms or more than 24 h (on a quorum 60 s); [`LockError::Lost`] or
    /// [`LockError::HoldCapReached`] if the lock ended before the extension was confirmed.
    pub async fn extend(&self, length: Duration) -> Result<(), LockError> {
        let watchdog = self.watchdog.upgrade();
        let longest = watchdog.as_ref().map(Watchdog::longest_lease);
        if let Some(longest) =
            longest.filter(|longest| !(SHORTEST_LEASE..=*longest).contains(&length))
        {
            let spec = &self.first.acquisition.spec;
            return Err(LockError::InvalidLease {
                key: spec.key.clone(),
                mode: spec.mode,
                what: "extend",
                lease: length,
                longest,
            });
        }
        for key in self.keys() {
            if let Some(reason) = key.loss(clock::now()) {
                return Err(key.ended(reason));
            }
        }
        // only renewals from this step on request the new length
        let step = |key: &KeyHold| {
            if let Some(watchdog) = &watchdog {
                watchdog.step(&key.acquisition, Input::Extended(length));
            }
            key.acquisition.latest_extension()
        };
        let steps: Vec<_> = self.keys().map(step).collect();
        for (key, number) in self.keys().zip(steps) {
            let acquisition = &key.acquisition;
            let extended = acquisition
                .changed(|| acquisition.extended(number, clock::now()))
                .await;
            extended.map_err(|reason| key.ended(reason))?;
        }
        Ok(())
    }

    /// Releases the lock early and waits for the storage's reply. The manager's `release_timeout` limits the wait. The function keeps
    /// running without the lock. Nested calls that run under this lock are stopped. Calling `release` again does nothing.
    ///
    /// If a nested call runs under the lock of an outer function, `release` does nothing in the nested call. The outer function releases
    /// that lock.
    ///
    /// In a function with `once`, `release` does nothing either. The lock is held until the result is stored, so that no other call runs
    /// the function again.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the watchdog still releases the lock.
    ///
    /// # Errors
    ///
    /// As [`LockGuard::release`](crate::LockGuard::release).
    pub async fn release(&self) -> Result<(), LockError> {
        if !self.first.is_nested() && self.first.acquisition.spec.once.is_some() {
            return Ok(());
        }
        // without a guard there is no lock, and without a lock no watchdog
        let Some(watchdog) = self.watchdog.upgrade() else {
            return Ok(());
        };
        self.release_with(&watchdog).await
    }

    pub(crate) async fn release_with(&self, watchdog: &Watchdog) -> Result<(), LockError> {
        let release = async |key: &KeyHold| {
            let lost = key.acquisition.ended(clock::now());
            let lost = lost.filter(|reason| *reason != LossReason::Released);
            let outcome = watchdog.release(&key.acquisition).await;
            key.released(outcome, lost)
        };
        if self.others.is_none() {
            return match self.first.is_nested() {
                true => Ok(()),
                false => release(&self.first).await,
            };
        }
        let own = self.keys().filter(|key| !key.is_nested());
        let released = join_all(own.map(release)).await;
        released.into_iter().collect()
    }

    /// Releases the lock in the background.
    pub(crate) fn leave(&self, watchdog: &Watchdog) {
        for key in self.keys().filter(|key| !key.is_nested()) {
            watchdog.leave(&key.acquisition);
        }
    }
}

impl fmt::Debug for HeldLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = self
            .keys()
            .map(|key| (&key.acquisition.spec.key, key.token));
        f.write_str("HeldLock ")?;
        f.debug_map().entries(keys).finish()
    }
}
