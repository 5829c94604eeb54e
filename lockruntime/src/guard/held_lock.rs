//! A function's access to its own lock.

use std::fmt;
use std::iter::once;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;

use super::KeyHold;
use crate::acquisition::{Input, ReleaseOutcome};
use crate::error::{LockError, LossReason};
use crate::key::{IntoKey, LockKey};
use crate::options::SHORTEST_LEASE;
use crate::os::clock;
use crate::telemetry::CallSite;
use crate::token::{FencingToken, OwnerToken};
use crate::watchdog::{Watchdog, WeakWatchdog};

/// A handle to a running function's lock, returned by [`current`](crate::current).
///
/// It is cheap to clone. A clone doesn't keep the key locked, so [`is_held`](Self::is_held) returns
/// `false` after the release.
///
/// If a call locks several keys, one `HeldLock` represents all of them, and counts as lost as soon
/// as any key is lost.
///
/// ```
/// # async fn example() -> Result<(), lockruntime::LockError> {
/// use std::time::Duration;
///
/// use lockruntime::LockError;
///
/// let locks = lockruntime::LockManager::memory();
/// let work = async || {
///     let lock = lockruntime::current().expect("this function runs under a lock");
///     if lock.remaining() < Duration::from_secs(60) {
///         // before a long step that blocks its thread
///         lock.extend(Duration::from_secs(120)).await?;
///     }
///     lock.release().await // The rest needs no lock.
/// };
/// locks.lock("boleto:42").run(work).await??;
/// # Ok(()) }
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(example()).unwrap();
/// ```
///
/// # Methods by task
///
/// | Task | Methods |
/// |---|---|
/// | Fence your writes | [`fencing_token`] |
/// | Run a fenced transaction | [`transaction`] |
/// | Detect an interrupted `once` attempt | [`was_interrupted`] |
/// | Detect a lost lock | [`is_held`], [`remaining`], [`lost`] |
/// | Extend or release the lock | [`extend`], [`release`] |
/// | Identify the lock | [`key`], [`owner_token`] |
/// | Access one of several keys | [`each`], [`of`] |
///
/// [`each`]: Self::each
/// [`extend`]: Self::extend
/// [`fencing_token`]: Self::fencing_token
/// [`is_held`]: Self::is_held
/// [`key`]: Self::key
/// [`lost`]: Self::lost
/// [`of`]: Self::of
/// [`owner_token`]: Self::owner_token
/// [`release`]: Self::release
/// [`remaining`]: Self::remaining
/// [`was_interrupted`]: Self::was_interrupted
/// [`transaction`]: #method.transaction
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

    /// Returns the key, or the first one if there are several.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        &self.first.acquisition.spec.key
    }

    /// Returns a handle for each key, in the order that you passed the keys.
    pub fn each(&self) -> impl Iterator<Item = Self> + '_ {
        self.keys().map(|key| self.one(key))
    }

    /// Returns the handle for one key, or `None` if the call didn't lock it. Pass the key that you
    /// would pass to [`LockManager::lock`](crate::LockManager::lock), or a [`LockKey`].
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
    pub fn of(&self, key: impl IntoKey) -> Option<Self> {
        let whole = key.into_key().to_lock_key(usize::MAX).ok()?;
        let matches = |candidate: &&KeyHold| candidate.acquisition.spec.key.stands_for(&whole);
        self.keys().find(matches).map(|key| self.one(key))
    }

    /// Returns the fencing token, which is greater than that of any earlier holder of the key.
    ///
    /// With several keys, this returns the first key's token. Use [`each`](Self::each) to get the
    /// others.
    #[must_use]
    pub fn fencing_token(&self) -> FencingToken {
        self.first.token
    }

    /// Returns the token that identifies this holder, which you can pass to
    /// [`LockManager::evict`](crate::LockManager::evict). With several keys, this returns the first
    /// key's token.
    #[must_use]
    pub fn owner_token(&self) -> OwnerToken {
        self.first.acquisition.ticket
    }

    /// Whether an earlier `once` attempt started but didn't finish. It may have done some or all of
    /// its work, and a lookup that finds nothing doesn't prove otherwise. So only repeat work that
    /// is idempotent, and otherwise return what you find, or an error. See
    /// [`guide::once`](crate::guide::once#after-an-interrupted-attempt).
    ///
    /// An attempt that returned `Err` only counts if it had called
    /// [`start_effect`](crate::start_effect), so call that before a request that can time out.
    ///
    /// Only a call with `once` or [`on_mark`](crate::OnMark) looks for the mark of such an attempt.
    /// So this is `false` under any other lock, and on a backend without
    /// [`marks`](crate::backend::Capabilities::marks).
    #[must_use]
    pub fn was_interrupted(&self) -> bool {
        self.keys().any(|key| {
            let once = key.acquisition.spec.once.as_ref();
            once.is_some_and(|once| once.found_mark())
                || key.acquisition.found_mark.load(Ordering::Relaxed)
        })
    }

    /// The watchdog, unless the lock and its manager are gone.
    pub(crate) fn watchdog(&self) -> Option<Watchdog> {
        self.watchdog.upgrade()
    }

    /// Returns the time until the lease expires or `max_hold` is reached, whichever comes first.
    /// Renewals extend the lease. It is zero once the lock is lost or released. With several keys,
    /// this returns the shortest of their remaining times.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        let now = clock::now();
        let left = self.keys().map(|key| key.deadline().since(now));
        left.min().unwrap_or_default()
    }

    /// Whether the lock is still held, according to this machine's clock. With several keys, all of
    /// them must be held.
    #[must_use]
    pub fn is_held(&self) -> bool {
        let now = clock::now();
        self.keys().all(|key| now < key.deadline())
    }

    /// Completes when the lock, or any one of its keys, is lost. If the lock was already released,
    /// it completes immediately.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn lost(&self) -> LossReason {
        let lost = self.keys().map(|key| Box::pin(key.lost()));
        futures_util::future::select_all(lost).await.0
    }

    /// Extends the lease to `length` from now. A lease that already lasts longer isn't shortened.
    ///
    /// After `Ok`, you can rely on the lock for `length` minus a margin for clock drift, even if
    /// the backend becomes unreachable or this thread blocks. The margin is 1% plus 2 ms, so 10 s
    /// gives you 9.898 s.
    ///
    /// Later renewals request `length` or the previous lease, whichever is longer. For example, if
    /// you extend a lease of 30 s to 2 minutes, each renewal requests 2 minutes. If you pass 10 s
    /// instead, renewals still request 30 s. With `watchdog(false)`, the lease is extended once and
    /// not renewed after that.
    ///
    /// `max_hold` still applies. This method waits for the backend's reply. If the backend is
    /// unreachable, it returns an error when the current lease expires.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the lease may still be extended.
    ///
    /// # Errors
    ///
    /// [`LockError::InvalidLease`] if `length` is less than 100 ms or more than 24 h (60 s on a
    /// quorum). [`LockError::Lost`] or [`LockError::HoldCapReached`] if the lock ended before the
    /// extension was confirmed.
    pub async fn extend(&self, length: Duration) -> Result<(), LockError> {
        let watchdog = self.watchdog.upgrade();
        let longest = watchdog.as_ref().map(Watchdog::longest_lease);
        if let Some(longest) =
            longest.filter(|longest| !(SHORTEST_LEASE..=*longest).contains(&length))
        {
            let spec = &self.first.acquisition.spec;
            return Err(CallSite::caller().report(LockError::InvalidLease {
                key: spec.key.clone(),
                mode: spec.mode,
                what: "extend",
                lease: length,
                longest,
            }));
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

    /// Releases the lock early, and waits up to the manager's `release_timeout` for the backend's
    /// reply.
    ///
    /// The function keeps running without the lock and its `max_hold`, but nested calls that share
    /// the lock are cancelled. With `transaction`, the function is stopped with
    /// [`LockError::Lost`], and its writes are rolled back. `min_hold` still keeps the key locked
    /// for its time. This method does nothing:
    ///
    /// * If you have already called it.
    /// * In a nested call that shares its caller's lock, because the caller releases it.
    /// * In a function with `once`, which holds the lock until its result is stored so that no
    ///   other call runs it again.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the watchdog still releases the lock.
    ///
    /// # Errors
    ///
    /// Same as [`LockGuard::release`](crate::LockGuard::release).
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
            if outcome == ReleaseOutcome::Unconfirmed {
                watchdog.note_background_release();
                // The work is done, and a caller that retried after an error would repeat it.
                if lost.is_none() {
                    return Ok(());
                }
            }
            key.released(outcome, lost)
        };
        if self.others.is_none() {
            return match self.first.is_nested() {
                true => Ok(()),
                false => release(&self.first).await,
            };
        }
        let own = self.keys().filter(|key| !key.is_nested());
        join_all(own.map(release)).await.into_iter().collect()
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
