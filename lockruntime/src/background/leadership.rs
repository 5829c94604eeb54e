//! A leader as a flag.
//!
//! The flag isn't stored. Each read asks the latest term whether it should stop, so the flag falls
//! even if the election's task hasn't run since, and always before the lock is released.

use std::pin::pin;

use futures_util::future::{Either, select};
use tokio::sync::watch;

use super::stop::{Owner, Stop};
use super::term::LeaderTerm;
use crate::token::FencingToken;

/// Tells whether this instance is the leader. Created by
/// [`campaign`](super::LeaderRequest::campaign).
///
/// It is cheap to clone, and all clones show the same election. The instance resigns when you call
/// [`resign`](Self::resign), or drop the last clone. The flag is `false` before the lock is
/// released.
///
/// At a shutdown, the flag falls at once, but the lock stays until the instance resigns, so that
/// your work can finish before the next leader's starts. **Resign when your work has stopped**, or
/// the shutdown takes its whole budget, and logs a lost lock.
///
/// A flag doesn't stop work that has started, so after a lost lock, that work can overlap with the
/// next leader's. [`run_term`](super::LeaderRequest::run_term) cancels it instead.
#[derive(Debug)]
#[must_use = "dropping the last clone resigns"]
pub struct Leadership {
    latest: watch::Receiver<Option<LeaderTerm>>,
    /// The latest term's token, and whether it was still going, when `changed` last returned.
    seen: Option<(FencingToken, bool)>,
    owner: Owner,
    stop: Stop,
    /// This channel closes when the election's task has waited for its last release.
    finished: watch::Receiver<()>,
}

impl Clone for Leadership {
    /// The clone has seen no term yet, so its first [`changed`](Self::changed) reports the latest.
    fn clone(&self) -> Self {
        Self::new(
            self.latest.clone(),
            self.owner.clone(),
            self.stop.clone(),
            self.finished.clone(),
        )
    }
}

impl Leadership {
    pub(super) fn new(
        latest: watch::Receiver<Option<LeaderTerm>>,
        owner: Owner,
        stop: Stop,
        finished: watch::Receiver<()>,
    ) -> Self {
        Self {
            latest,
            seen: None,
            owner,
            stop,
            finished,
        }
    }

    /// Whether this instance is the leader now.
    ///
    /// This sends no request. It is `false` from the moment that the lock's
    /// [deadline](crate::guide::guarantees#the-deadline) has passed, also in a process that wakes
    /// from a pause. It is also `false` right after `campaign`, until the backend has replied.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.fencing_token().is_some()
    }

    /// The [fencing token](crate::FencingToken) of the current term, or `None` if this instance
    /// isn't the leader.
    #[must_use]
    pub fn fencing_token(&self) -> Option<FencingToken> {
        let latest = self.latest.borrow();
        let current = latest.as_ref().filter(|term| !term.should_stop());
        current.map(LeaderTerm::fencing_token)
    }

    /// Waits until a term starts or ends, and returns whether this instance is the leader now.
    /// At a shutdown or after [`resign`](Self::resign), it reports the end of the current term, and
    /// then returns `None`.
    ///
    /// If there were changes since the previous call on this handle, it returns at once, and skips
    /// the terms that you have missed. There is always a `Some(false)` between two `Some(true)`.
    /// The first call on a clone also reports a term that its original has already seen.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), lockruntime::ConfigError> {
    /// # let locks = lockruntime::LockManager::memory();
    /// let mut leadership = locks.leader("leader:cache").campaign()?;
    /// while let Some(is_leader) = leadership.changed().await {
    ///     println!("this instance leads: {is_leader}");
    /// #   leadership.resign().await;
    /// }
    /// leadership.resign().await;
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn changed(&mut self) -> Option<bool> {
        loop {
            let latest = self.latest.borrow_and_update().clone();
            let is_leader = latest.as_ref().is_some_and(|term| !term.should_stop());
            let state = latest
                .as_ref()
                .map(|term| (term.fencing_token(), is_leader));
            if state != self.seen {
                // A slow reader must stop the earlier term's work before it starts the next one's.
                if is_leader && let Some((token, true)) = self.seen {
                    self.seen = Some((token, false));
                    return Some(false);
                }
                self.seen = state;
                return Some(is_leader);
            }
            match latest.filter(|_| is_leader) {
                Some(term) => term.stop_requested().await,
                // After a shutdown, the election's task waits for this handle, so it won't end first.
                None => {
                    match select(pin!(self.latest.changed()), pin!(self.stop.requested())).await {
                        Either::Left((changed, _)) => changed.ok()?,
                        Either::Right(_) => return None,
                    }
                }
            }
        }
    }

    /// Ends this instance's part in the election, for all clones, and waits for the release of its
    /// lock. A follower leaves the queue instead.
    ///
    /// The flag falls first. If the backend doesn't reply within the manager's
    /// [`release_timeout`](crate::LockManagerBuilder::release_timeout), this returns anyway, and
    /// the manager keeps trying in the background. You can call it again, from any clone, and after
    /// a shutdown. To rejoin the election, call [`campaign`](super::LeaderRequest::campaign) again.
    ///
    /// Call this when your work has stopped. Dropping the last clone doesn't wait for the release,
    /// so if `main` returns then, the next leader might have to wait for the lease to expire.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), lockruntime::ConfigError> {
    /// # let locks = lockruntime::LockManager::memory();
    /// let leadership = locks.leader("leader:cache").campaign()?;
    /// let clone = leadership.clone();
    /// leadership.resign().await;
    /// assert!(!clone.is_leader());
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// The instance resigns when the future is first polled. Dropping it later only ends the wait.
    pub async fn resign(&self) {
        self.owner.send_replace(());
        self.finished.clone().changed().await.ok();
    }
}
