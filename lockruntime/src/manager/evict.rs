//! Releases a lock that another process holds.

use std::time::Duration;

#[cfg(any(feature = "cli", feature = "dashboard"))]
use crate::backend::Held;
use crate::backend::{MarkLabel, Patience, ReleaseRequest, Released};
use crate::error::LockError;
use crate::key::{IntoKey, LockKey};
use crate::manager::LockManager;
use crate::options::{Mode, Sharing};
use crate::token::OwnerToken;

/// How long an eviction may take.
const EVICTION: Duration = Duration::from_secs(2);

impl LockManager {
    /// Forcibly releases a lock that another process holds.
    ///
    /// Get `owner` from [`snapshot`](Self::snapshot) or [`list`](Self::list), or only from
    /// `snapshot` if the lock is shared. If that owner no longer holds the lock, nothing changes
    /// and this returns [`Released::NotHeld`]. Otherwise the next waiter gets the lock, as after
    /// any release, and the return value says whether the lock was freed or handed off.
    ///
    /// **The holder isn't cancelled immediately.** If its process is alive, it notices the loss at
    /// its next renewal, which takes up to a third of the lease: 10 s for a 30 s lease. With
    /// `watchdog = false`, it only notices when its lease expires. Until then, two functions may
    /// run concurrently, and only fencing tokens protect your data.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the lock may still be released.
    ///
    /// # Errors
    ///
    /// Same as [`snapshot`](Self::snapshot).
    pub async fn evict(&self, key: impl IntoKey, owner: OwnerToken) -> Result<Released, LockError> {
        let key = self.resolve_key(&key.into_key(), Mode::Queue)?;
        self.release_owner(key, owner).await
    }

    async fn release_owner(&self, key: LockKey, owner: OwnerToken) -> Result<Released, LockError> {
        // this token stands for several holders, not for one owner
        if owner == OwnerToken::ALL {
            return Ok(Released::NotHeld);
        }
        let release = ReleaseRequest {
            record: self.inner.naming.record(&key),
            ticket: owner,
            // how the owner shares the lock isn't known; a release of a reader's lock also releases an exclusive one, and all next
            // holders get messages
            sharing: Sharing::Read,
            keep: None,
            result: None,
            attempt: None,
            label: MarkLabel::default(),
            queued_as: None,
            date: None,
            timeout: EVICTION,
            patience: Patience::default(),
        };
        self.watchdog()
            .call(move |backend| backend.release(release))
            .await
            .map_err(|source| LockError::from_backend(key, Mode::Queue, source))
    }

    /// Like [`evict`](Self::evict), but also returns what was known about the holder.
    #[cfg(any(feature = "cli", feature = "dashboard"))]
    pub(crate) async fn evict_owner(
        &self,
        key: &str,
        owner: OwnerToken,
    ) -> Result<(Option<Held>, Released), LockError> {
        // A text with `%` can name two keys, and both may be held. The owner says which is meant.
        let (key, listed) = self.named(key)?;
        for key in listed.into_iter().chain([key]) {
            let snapshot = self.read_snapshot(key.clone()).await?;
            let mut holders = snapshot.held.into_iter().chain(snapshot.other_holders);
            if let Some(held) = holders.find(|held| held.owner == owner) {
                return Ok((Some(held), self.release_owner(key, owner).await?));
            }
        }
        Ok((None, Released::NotHeld))
    }
}
