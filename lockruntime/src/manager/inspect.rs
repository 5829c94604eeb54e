//! Reads the state of locks and servers, for operators.

#[cfg(any(feature = "cli", feature = "dashboard"))]
use std::collections::BTreeSet;
#[cfg(any(feature = "cli", feature = "dashboard"))]
use std::time::Duration;

#[cfg(any(feature = "cli", feature = "dashboard"))]
use crate::backend::declaration::{DeclarationRequest, DeclarationState};
#[cfg(feature = "cli")]
use crate::backend::export::{Entry, Scope};
use crate::backend::{InterruptedList, Inventory, Listing, ServerInfo, Snapshot};
use crate::error::{BackendError, LockError};
use crate::key::{IntoKey, InvalidKey, Key, LockKey};
use crate::manager::LockManager;
use crate::options::Mode;
use crate::telemetry::{CallSite, NO_TEMPLATE};

impl LockManager {
    /// The record of a key.
    #[cfg(feature = "testing")]
    pub(crate) fn record(&self, key: &Key) -> Result<std::sync::Arc<str>, LockError> {
        let key = self.resolve_key(key, Mode::Queue)?;
        Ok(self.inner.naming.record(&key))
    }

    /// Returns the current holders and waiters of a key, without changing anything.
    ///
    /// Pass the key that you would pass to [`lock`](Self::lock), or an entry of [`list`](Self::list).
    ///
    /// It lists up to 1,000 waiters. To show a user their position in the queue, take the length of
    /// `waiting` before their call, because you get no updates while it waits.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    ///
    /// [`LockError::InvalidKey`] or [`LockError::Backend`].
    pub async fn snapshot(&self, key: impl IntoKey) -> Result<Snapshot, LockError> {
        let key = self.resolve_key(&key.into_key(), Mode::Queue)?;
        self.read_snapshot(key).await
    }

    #[cfg(feature = "cli")]
    pub(crate) fn key_as_listed(&self, key: &str) -> Result<LockKey, LockError> {
        let (key, listed) = self.named(key)?;
        // a longer text isn't from a list, because lists show it shortened
        let listed = listed.filter(|listed| listed.as_str().len() <= self.key_limit());
        Ok(listed.unwrap_or(key))
    }

    /// Like [`key_as_listed`](Self::key_as_listed), but a key with a mark or a result may be longer
    /// than this manager's limit, because the service that has stored it may have a higher one.
    #[cfg(feature = "cli")]
    pub(crate) async fn stored_key_as_listed(&self, text: &str) -> Result<LockKey, LockError> {
        let long = LockKey::as_listed(text).filter(|_| text.len() > self.key_limit());
        if let Some(key) = long
            && (self.mark(key.clone()).await?.is_some()
                || self.result_ttl(key.clone()).await?.is_some())
        {
            return Ok(key);
        }
        self.key_as_listed(text)
    }

    /// This never tries a second reading of the text, which could show the holder of another key.
    #[cfg(any(feature = "cli", feature = "dashboard"))]
    pub(crate) async fn listed_snapshot(&self, key: &str) -> Result<Snapshot, LockError> {
        let (key, listed) = self.named(key)?;
        self.read_snapshot(listed.unwrap_or(key)).await
    }

    /// Like [`snapshot`](Self::snapshot), but if both readings of the text are in use, this takes
    /// the key that lists show with it, because that is where an operator has copied it from.
    #[cfg(feature = "cli")]
    pub(crate) async fn snapshot_preferring_listed(
        &self,
        key: &str,
    ) -> Result<Snapshot, LockError> {
        let (key, listed) = self.named(key)?;
        if let Some(listed) = listed {
            let snapshot = self.read_snapshot(listed).await?;
            if snapshot.held.is_some() || !snapshot.waiting.is_empty() {
                return Ok(snapshot);
            }
        }
        self.read_snapshot(key).await
    }

    pub(crate) async fn is_held(&self, key: &LockKey) -> Result<bool, LockError> {
        Ok(self.read_snapshot(key.clone()).await?.held.is_some())
    }

    pub(crate) async fn read_snapshot(&self, key: LockKey) -> Result<Snapshot, LockError> {
        self.ask_about(key, |backend, record| backend.snapshot(record))
            .await
    }

    /// Lists the locks in this manager's `app` and `environment` that are held or have waiters,
    /// sorted by key.
    ///
    /// In `pattern`, `*` matches any text and `?` matches one character.
    ///
    /// The scan is read-only and incremental, so that it doesn't block other clients. The Redis
    /// user needs permission to `SCAN`. If a cluster master doesn't reply, its locks are missing
    /// from the list, and [`gaps`](Inventory::gaps) reports that. The locks of a slot that is
    /// moving or has just moved can be missing without a gap.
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
    /// This method is cancel safe.
    ///
    /// # Errors
    ///
    /// [`BackendError`] if no server could be read: none replied, or the Redis user lacks
    /// permission to `SCAN`.
    pub async fn list(&self, pattern: &str) -> Result<Inventory, BackendError> {
        let listing = Listing::new(self.inner.naming.prefix(), pattern);
        self.watchdog()
            .call(move |backend| backend.list(listing))
            .await
    }

    /// Lists the keys whose last attempt with `once` was interrupted, sorted by key.
    ///
    /// A key is listed if it has a mark, but no result and no running attempt. An attempt whose
    /// process has died counts as running until its lease expires. [`resolve`](Self::resolve) each
    /// key, as [the guide's job](crate::guide::once#a-reconciling-job) does. **A mark ends with
    /// its TTL, as does a result that you record, and then a retry runs the function again.**
    ///
    /// `pattern`, permissions and [`gaps`](InterruptedList::gaps) work as in [`list`](Self::list).
    /// On Redis, this scans all keys, so it takes longer on a large server. On PostgreSQL, a mark
    /// is also a gap if the row with its key's name has been deleted.
    /// The claims of `within` and `transaction` are in your database, and aren't listed.
    ///
    /// # Examples
    ///
    /// The error is a [`BackendError`], because a list has no key. So for `?`, your error type needs
    /// a conversion from that, beside the one from [`LockError`]:
    ///
    /// ```
    /// use lockruntime::{BackendError, LockError, LockManager};
    ///
    /// #[derive(Debug, thiserror::Error)]
    /// enum JobError {
    ///     #[error("the marks couldn't be listed")]
    ///     List(#[from] BackendError),
    ///     #[error("a mark couldn't be resolved")]
    ///     Lock(#[from] LockError),
    /// }
    ///
    /// async fn count_marks(locks: &LockManager) -> Result<usize, JobError> {
    ///     let marked = locks.list_interrupted("boleto:*").await?;
    ///     Ok(marked.keys.len() + marked.gaps.len()) // A gap may hide marks.
    /// }
    /// # let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    /// # assert_eq!(runtime.block_on(count_marks(&LockManager::memory())).unwrap(), 0);
    /// ```
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    ///
    /// Same as [`list`](Self::list), and
    /// [`Unsupported`](crate::BackendErrorKind::Unsupported) if the backend can't list marks. That
    /// includes a quorum and `none://`, which store none.
    pub async fn list_interrupted(&self, pattern: &str) -> Result<InterruptedList, BackendError> {
        let listing = Listing::new(self.inner.naming.prefix(), pattern);
        let mut list = self
            .watchdog()
            .call(move |backend| backend.list_interrupted(listing))
            .await?;
        for entry in &mut list.keys {
            entry.is_listed = true;
        }
        Ok(list)
    }

    /// Checks the version, memory, replicas, clock and other properties of each backend server.
    ///
    /// Like [`health`](Self::health), it tries to lock a test key.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the checks still run to completion.
    ///
    /// # Errors
    ///
    /// [`BackendError`] if no server replied. On a quorum this method returns `Ok` even then, and
    /// each entry says why its server didn't reply.
    pub async fn server_info(&self) -> Result<Vec<ServerInfo>, BackendError> {
        let listing = Listing::new(self.inner.naming.prefix(), "*");
        self.watchdog()
            .call(move |backend| backend.server_info(listing))
            .await
    }

    /// `false` for `none://`.
    #[cfg(feature = "cli")]
    pub(crate) fn has_storage(&self) -> bool {
        self.inner.has_storage
    }

    /// The name or number of the backend's database.
    #[cfg(any(feature = "cli", feature = "dashboard"))]
    pub(crate) fn database_name(&self) -> Option<&str> {
        self.inner.database.as_deref()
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
    #[cfg(any(feature = "cli", feature = "dashboard"))]
    pub(crate) fn system(&self) -> (&str, &str) {
        let mut names = self.inner.naming.prefix().split(':').skip(1);
        (
            names.next().unwrap_or_default(),
            names.next().unwrap_or_default(),
        )
    }

    /// Other systems on this storage, by `app` and `environment`, that have locks with matching keys. If `lockctl` finds none here,
    /// `LOCK_APP` or `LOCK_ENV` may be wrong.
    #[cfg(any(feature = "cli", feature = "dashboard"))]
    pub(crate) async fn elsewhere(&self, pattern: &str) -> BTreeSet<(String, String)> {
        let listing = Listing::new("lib_lock:", &format!("*:*:{pattern}"));
        let listed = self
            .watchdog()
            .call(move |backend| backend.list(listing))
            .await;
        // only a hint, so ignore errors
        let locks = listed.unwrap_or_default().locks;
        self.other_systems(locks.into_iter().map(|lock| lock.key), pattern)
    }

    /// Like [`elsewhere`](Self::elsewhere), for the keys of interrupted attempts.
    #[cfg(any(feature = "cli", feature = "dashboard"))]
    pub(crate) async fn interrupted_elsewhere(&self, pattern: &str) -> BTreeSet<(String, String)> {
        let listing = Listing::new("lib_lock:", &format!("*:*:{pattern}"));
        let listed = self
            .watchdog()
            .call(move |backend| backend.list_interrupted(listing))
            .await;
        let entries = listed.unwrap_or_default().keys;
        self.other_systems(entries.into_iter().map(|entry| entry.key), pattern)
    }

    /// Every `app` and `env` that has a lock, a mark or a result. Only a hint, so it
    /// ignores errors, and stops after `limit`.
    #[cfg(feature = "cli")]
    pub(crate) async fn find_systems(&self, limit: Duration) -> BTreeSet<(String, String)> {
        let everything = || Listing::new("lib_lock:", "*");
        let mut systems = BTreeSet::new();
        let mut add = |name: &str| {
            let mut parts = name.splitn(3, ':').map(str::to_owned);
            systems.extend(parts.next().zip(parts.next()));
        };
        let search = async {
            let watchdog = self.watchdog();
            let locks = watchdog.call(move |backend| backend.list(everything()));
            let Ok(inventory) = locks.await else {
                return;
            };
            for lock in inventory.locks {
                add(&lock.key);
            }
            let marks = watchdog.call(move |backend| backend.list_interrupted(everything()));
            for mark in marks.await.unwrap_or_default().keys {
                add(&mark.key);
            }
            let (sender, mut pages) = tokio::sync::mpsc::channel::<Vec<Entry>>(1);
            let read_all = async {
                while let Some(page) = pages.recv().await {
                    for entry in page {
                        add(&entry.key);
                    }
                }
            };
            let export = self.export(everything(), Scope::Headers, sender);
            drop(futures_util::future::join(export, read_all).await);
        };
        crate::os::clock::within(limit, search).await;
        systems
    }

    /// The other systems among names of the form `app:environment:key` whose key matches.
    #[cfg(any(feature = "cli", feature = "dashboard"))]
    fn other_systems(
        &self,
        names: impl Iterator<Item = String>,
        pattern: &str,
    ) -> BTreeSet<(String, String)> {
        let filter = Listing::new("", pattern);
        let systems = names.filter_map(|name| {
            let (app, rest) = name.split_once(':')?;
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

    /// The addresses of the backend's servers, without credentials.
    #[cfg(any(feature = "cli", feature = "dashboard"))]
    pub(crate) async fn backend_name(&self) -> Result<String, BackendError> {
        self.watchdog()
            .call(|backend| Box::pin(std::future::ready(Ok(backend.name()))))
            .await
    }

    /// What each host of the URL is to the primary in use, if the backend has such hosts.
    #[cfg(feature = "cli")]
    pub(crate) async fn check_hosts(&self) -> Result<Vec<crate::backend::Check>, BackendError> {
        self.watchdog().call(|backend| backend.check_hosts()).await
    }

    /// Reads or changes the server's declaration. `None` if this backend needs none.
    #[cfg(any(feature = "cli", feature = "dashboard"))]
    pub(crate) async fn request_declaration(
        &self,
        request: DeclarationRequest,
    ) -> Result<Option<DeclarationState>, BackendError> {
        self.watchdog()
            .call(move |backend| backend.request_declaration(request))
            .await
    }

    /// The line for a list of an undeclared server. That list reports a server that fails.
    #[cfg(any(feature = "cli", feature = "dashboard"))]
    pub(crate) async fn find_declaration_note(&self) -> Option<String> {
        let state = self.request_declaration(DeclarationRequest::Read).await;
        state.ok()??.note
    }

    /// After this time a lock that is held or waited for counts as stuck.
    #[cfg(feature = "dashboard")]
    pub(crate) fn warn_after(&self) -> Duration {
        self.inner.defaults.warn_after
    }

    /// The key for an operator's text as `raw` reads it. Also the key that [`list`](Self::list)
    /// shows with this text, if that is another one.
    #[cfg(any(feature = "cli", feature = "dashboard"))]
    pub(super) fn named(&self, text: &str) -> Result<(LockKey, Option<LockKey>), LockError> {
        let key = self.read_key(text)?;
        let listed = LockKey::as_listed(text).filter(|listed| *listed != key);
        let listed = listed.map(|listed| listed.redact(self.redaction(), NO_TEMPLATE));
        Ok((key, listed))
    }

    /// The key under this manager's limit and redaction.
    pub(crate) fn resolve_key(&self, key: &Key, mode: Mode) -> Result<LockKey, LockError> {
        let resolved = self.limit_key(key, mode, CallSite::SILENT)?;
        Ok(resolved.redact(self.redaction(), key.label()))
    }

    #[inline]
    pub(super) fn limit_key(
        &self,
        key: &Key,
        mode: Mode,
        site: CallSite,
    ) -> Result<LockKey, LockError> {
        key.to_lock_key(self.key_limit()).map_err(|reason| {
            let error = LockError::invalid_key(key.label(), mode, reason);
            if *reason == InvalidKey::Placeholder {
                site.report_unfilled(&error);
            }
            error
        })
    }

    #[cfg(any(feature = "cli", feature = "dashboard"))]
    fn read_key(&self, text: &str) -> Result<LockKey, LockError> {
        LockKey::from_text(text, self.key_limit())
            .map(|key| key.redact(self.redaction(), NO_TEMPLATE))
            .map_err(|reason| LockError::invalid_key(text, Mode::Queue, reason))
    }
}
