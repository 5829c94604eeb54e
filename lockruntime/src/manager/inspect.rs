//! What an operator can do: list all locks, check the servers, apply the schema, and release a lock of another process.

#[cfg(feature = "cli")]
use std::collections::BTreeSet;
use std::time::Duration;

#[cfg(any(feature = "cli", feature = "dashboard"))]
use crate::backend::Held;
use crate::backend::{Inventory, Listing, ReleaseRequest, Released, ServerInfo, Snapshot};
use crate::error::{BackendError, LockError};
use crate::key::LockKey;
use crate::manager::LockManager;
use crate::options::{Mode, Sharing};
use crate::token::OwnerToken;

/// How long an eviction may take.
const EVICTION: Duration = Duration::from_secs(2);

impl LockManager {
    /// The record of a key.
    #[cfg(feature = "testing")]
    pub(crate) fn record(&self, key: &str) -> Result<std::sync::Arc<str>, LockError> {
        Ok(self.inner.naming.record(&self.key_by_hand(key)?))
    }

    /// Returns who holds a key and who waits for it now. Pass the key that you would pass to [`lock`](Self::lock), or a key from
    /// [`list`](Self::list). This method only reads.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing.
    ///
    /// # Errors
    ///
    /// [`LockError::InvalidKey`], [`LockError::Backend`], [`LockError::Permission`], or [`LockError::NoQuorum`] on a quorum.
    pub async fn snapshot(&self, key: &str) -> Result<Snapshot, LockError> {
        let (key, listed) = self.named(key)?;
        let snapshot = self.read_snapshot(key).await?;
        match listed {
            Some(listed) if snapshot.held.is_none() && snapshot.waiting.is_empty() => {
                self.read_snapshot(listed).await
            }
            _ => Ok(snapshot),
        }
    }

    /// For a function with `once`, returns the time until the stored result expires. `None` means that no result is stored, although a mark
    /// may still refuse the next call. This method only reads, and doesn't see the results of
    /// `within` and `transaction` in your database.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing.
    ///
    /// # Errors
    ///
    /// As [`snapshot`](Self::snapshot).
    pub async fn stored_result(&self, key: &str) -> Result<Option<Duration>, LockError> {
        self.result(self.key_by_hand(key)?, false).await
    }

    /// For a function with `once`, returns the time until the mark of an interrupted attempt expires. `None` means that there is no mark. An
    /// attempt of a process that has died counts as running until its lease ends. This method only reads.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing.
    ///
    /// # Errors
    ///
    /// As [`snapshot`](Self::snapshot).
    pub async fn interrupted(&self, key: &str) -> Result<Option<Duration>, LockError> {
        self.mark(self.key_by_hand(key)?).await
    }

    /// Deletes the stored result of a function with `once`, and the mark of an interrupted attempt. The next call then runs its function like
    /// a first call. Returns whether there was a result or a mark. A function that is running now will still store its result, and so
    /// will one whose [result is late](crate::guide::failures#a-result-that-is-late).
    ///
    /// Pass the key that you would pass to [`lock`](Self::lock). For a function with `key = "boleto:<id>"`, that is
    /// `&key!("boleto:<id>")`. Results of `within` and `transaction` are in your database, so use
    /// `forget_result_in` for those.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the result and the mark may still be deleted.
    ///
    /// # Errors
    ///
    /// As [`snapshot`](Self::snapshot).
    pub async fn forget_result(&self, key: &str) -> Result<bool, LockError> {
        let key = self.key_by_hand(key)?;
        let mark = self.mark(key.clone()).await?;
        Ok(self.result(key, true).await?.or(mark).is_some())
    }

    /// The result of a key as lists and logs show it. Never tries a second reading of the text, which could delete another key's result.
    #[cfg(feature = "cli")]
    pub(crate) async fn listed_result(
        &self,
        key: &str,
        forget: bool,
    ) -> Result<Option<Duration>, LockError> {
        self.result(self.key_as_listed(key)?, forget).await
    }

    /// The same for the mark of an interrupted attempt.
    #[cfg(feature = "cli")]
    pub(crate) async fn listed_mark(&self, key: &str) -> Result<Option<Duration>, LockError> {
        self.mark(self.key_as_listed(key)?).await
    }

    #[cfg(feature = "cli")]
    pub(crate) fn key_as_listed(&self, key: &str) -> Result<LockKey, LockError> {
        let (key, listed) = self.named(key)?;
        // a longer text isn't from a list, because lists show it shortened
        let listed = listed.filter(|listed| listed.as_str().len() <= self.key_limit());
        Ok(listed.unwrap_or(key))
    }

    async fn mark(&self, key: LockKey) -> Result<Option<Duration>, LockError> {
        let record = self.inner.naming.record(&key);
        self.watchdog()
            .call(move |backend| backend.mark(&record))
            .await
            .map_err(|source| LockError::from_backend(key, Mode::Queue, source))
    }

    async fn result(&self, key: LockKey, forget: bool) -> Result<Option<Duration>, LockError> {
        let record = self.inner.naming.record(&key);
        self.watchdog()
            .call(move |backend| backend.result(&record, forget))
            .await
            .map_err(|source| LockError::from_backend(key, Mode::Queue, source))
    }

    async fn read_snapshot(&self, key: LockKey) -> Result<Snapshot, LockError> {
        let record = self.inner.naming.record(&key);
        self.watchdog()
            .call(move |backend| backend.snapshot(&record))
            .await
            .map_err(|source| LockError::from_backend(key, Mode::Queue, source))
    }

    /// Lists the locks that somebody holds or waits for, sorted by key. The list covers this manager's `app` and `environment`. In
    /// `pattern`, `*` stands for any text and `?` for one character.
    ///
    /// This method only reads, in small steps, so that no other client has to wait. The Redis user needs the right to `SCAN`. If a master
    /// of a cluster doesn't reply, its locks are missing, and [`gaps`](Inventory::gaps) says so.
    ///
    /// ```
    /// # async fn list(locks: &lockruntime::LockManager) -> Result<(), Box<dyn std::error::Error>> {
    /// for lock in locks.list("boleto:*").await?.locks {
    ///     println!("{} is {:?}, {} wait", lock.key, lock.state, lock.waiting);
    /// }
    /// # Ok(()) }
    /// # let locks = lockruntime::LockManager::memory();
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(list(&locks)).unwrap();
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing.
    ///
    /// # Errors
    ///
    /// [`BackendError`] if no server could be read: none replied, or the Redis user lacks the right to `SCAN`.
    pub async fn list(&self, pattern: &str) -> Result<Inventory, BackendError> {
        let listing = Listing::new(self.inner.naming.prefix(), pattern);
        self.watchdog()
            .call(move |backend| backend.list(listing))
            .await
    }

    /// Checks each server of the storage, for operators: version, memory, replicas, clock and more. Like
    /// [`health`](Self::health), it tries a lock on a key of its own.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the checks still run to their end.
    ///
    /// # Errors
    ///
    /// [`BackendError`] if no server replied. On a quorum this method returns `Ok` even then, and each entry says why its server didn't
    /// reply.
    pub async fn server_info(&self) -> Result<Vec<ServerInfo>, BackendError> {
        let listing = Listing::new(self.inner.naming.prefix(), "*");
        self.watchdog()
            .call(move |backend| backend.server_info(listing))
            .await
    }

    /// Applies those of the [migrations](crate::schema) that this manager's PostgreSQL lacks, and returns how many it has applied. It logs
    /// in as the manager does, with the same credentials and certificates. All replicas of a service can call it when they start: they take
    /// turns.
    ///
    /// On Redis and in memory it does nothing, and returns 0. For `transaction` with locks there, use `transaction::migrate`.
    ///
    /// ```
    /// # async fn start(locks: &lockruntime::LockManager) -> Result<(), lockruntime::BackendError> {
    /// locks.migrate().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the server still applies all migrations or none.
    ///
    /// # Errors
    ///
    /// [`BackendError`] if the database can't be reached, or lacks a migration that locks need and the role may not apply it.
    pub async fn migrate(&self) -> Result<usize, BackendError> {
        self.watchdog().call(|backend| backend.migrate()).await
    }

    /// Releases a lock that another process holds. `owner` comes from [`snapshot`](Self::snapshot) or [`list`](Self::list). If the lock has
    /// another holder by now, nothing happens. If several callers share the lock, take the owner from `snapshot`. The next caller in the
    /// queue gets the lock, as after any release. Returns [`Released::NotHeld`] if this owner no longer had the lock. The other values say
    /// whether the lock is free now or went to the next caller.
    ///
    /// **The holder isn't stopped at once.** If its process is alive, the holder notices the loss at its next renewal. That takes up to a
    /// third of the lease: 10 s for a lease of 30 s. With `watchdog = false`, the holder only notices when its lease ends. Until the holder
    /// notices, two functions may run at the same time, and only fencing tokens protect your data. Dropping the future doesn't undo the
    /// release.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the lock may still be released.
    ///
    /// # Errors
    ///
    /// As [`snapshot`](Self::snapshot).
    pub async fn evict(&self, key: &str, owner: OwnerToken) -> Result<Released, LockError> {
        let (key, listed) = self.named(key)?;
        // this token stands for several holders, not for one owner
        if owner == OwnerToken::ALL {
            return Ok(Released::NotHeld);
        }
        for key in std::iter::once(key).chain(listed) {
            let release = ReleaseRequest {
                record: self.inner.naming.record(&key),
                ticket: owner,
                // how the owner shares the lock isn't known; a release of a reader's lock also releases an exclusive one, and all next
                // holders get messages
                sharing: Sharing::Read,
                keep: None,
                result: None,
                attempt: None,
                timeout: EVICTION,
            };
            let released = self
                .watchdog()
                .call(move |backend| backend.release(release))
                .await
                .map_err(|source| LockError::from_backend(key, Mode::Queue, source))?;
            if released != Released::NotHeld {
                return Ok(released);
            }
        }
        Ok(Released::NotHeld)
    }

    /// `false` for `none://`.
    #[cfg(feature = "cli")]
    pub(crate) fn has_storage(&self) -> bool {
        self.inner.has_storage
    }

    /// What the full names of this manager's locks begin with.
    #[cfg(feature = "cli")]
    pub(crate) fn prefix(&self) -> &str {
        self.inner.naming.prefix()
    }

    /// The full name of a key as lists and logs show it.
    #[cfg(feature = "cli")]
    pub(crate) fn listed_record(&self, key: &str) -> Result<std::sync::Arc<str>, LockError> {
        Ok(self.inner.naming.record(&self.key_as_listed(key)?))
    }

    /// This manager's `app` and `environment`.
    #[cfg(feature = "cli")]
    pub(crate) fn system(&self) -> (&str, &str) {
        let mut names = self.inner.naming.prefix().split(':').skip(1);
        (
            names.next().unwrap_or_default(),
            names.next().unwrap_or_default(),
        )
    }

    /// Other systems on this storage, by `app` and `environment`, that have locks with matching keys. If `lockctl` finds none here,
    /// `LOCK_APP` or `LOCK_ENV` may be wrong.
    #[cfg(feature = "cli")]
    pub(crate) async fn elsewhere(&self, pattern: &str) -> BTreeSet<(String, String)> {
        let listing = Listing::new("lib_lock:", &format!("*:*:{pattern}"));
        let listed = self
            .watchdog()
            .call(move |backend| backend.list(listing))
            .await;
        // only a hint, so ignore errors
        let locks = listed.unwrap_or_default().locks;
        let filter = Listing::new("", pattern);
        let systems = locks.iter().filter_map(|lock| {
            let (app, rest) = lock.key.split_once(':')?;
            let (environment, key) = rest.split_once(':')?;
            filter.key_of(key)?;
            Some((app.to_owned(), environment.to_owned()))
        });
        systems
            .filter(|(app, environment)| {
                *self.inner.naming.prefix() != format!("lib_lock:{app}:{environment}:")
            })
            .collect()
    }

    /// Like [`evict`](Self::evict), but also returns what was known about the holder.
    #[cfg(any(feature = "cli", feature = "dashboard"))]
    pub(crate) async fn evict_owner(
        &self,
        key: &str,
        owner: OwnerToken,
    ) -> Result<(Option<Held>, Released), LockError> {
        let snapshot = self.snapshot(key).await?;
        let mut holders = snapshot.held.into_iter().chain(snapshot.other_holders);
        let held = holders.find(|held| held.owner == owner);
        let released = match &held {
            Some(_) => self.evict(key, owner).await?,
            None => Released::NotHeld,
        };
        Ok((held, released))
    }

    /// After this time a lock that is held or waited for counts as stuck.
    #[cfg(feature = "dashboard")]
    pub(crate) fn warn_after(&self) -> Duration {
        self.inner.defaults.warn_after
    }

    /// The key for this text as [`lock`](Self::lock) reads it. Also the key that [`list`](Self::list) shows with this text, if that is
    /// another one.
    fn named(&self, text: &str) -> Result<(LockKey, Option<LockKey>), LockError> {
        let key = self.key_by_hand(text)?;
        let listed = LockKey::as_listed(text).filter(|listed| *listed != key);
        Ok((key, listed))
    }

    pub(super) fn key_by_hand(&self, text: &str) -> Result<LockKey, LockError> {
        LockKey::from_text(text, self.key_limit())
            .map_err(|reason| LockError::invalid_key(text, Mode::Queue, reason))
    }
}
