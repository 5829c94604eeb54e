//! Reads, replaces and deletes the results and marks that `once` keeps in the backend.

use std::time::Duration;

#[cfg(feature = "cli")]
use crate::backend::{Replaced, Replacement};
use crate::error::LockError;
use crate::key::LockKey;
use crate::manager::LockManager;
use crate::options::Mode;

impl LockManager {
    /// Returns the remaining TTL of the result that `once` has stored for this key.
    ///
    /// `None` means that no result is stored, although a mark may still refuse the next call. This
    /// method is read-only. It doesn't see the results of `within` and `transaction`, which are in
    /// your database, so use `stored_result_in` for those.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    ///
    /// Same as [`snapshot`](Self::snapshot).
    pub async fn stored_result(&self, key: &str) -> Result<Option<Duration>, LockError> {
        self.result(self.key_by_hand(key)?, false).await
    }

    /// Returns the remaining TTL of the [mark](crate::guide::once#after-an-interrupted-attempt)
    /// that an interrupted `once` attempt has left, or `None` if there is no mark.
    ///
    /// An attempt whose process has died counts as running until its lease expires. This method is
    /// read-only.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    ///
    /// Same as [`snapshot`](Self::snapshot).
    pub async fn interrupted(&self, key: &str) -> Result<Option<Duration>, LockError> {
        self.mark(self.key_by_hand(key)?).await
    }

    /// Deletes a key's stored `once` result and any mark of an interrupted attempt, so the next
    /// call runs as if it were the first. Returns whether there was a result or a mark.
    ///
    /// To clear only a mark, use [`resolve`](Self::resolve), because this method would also delete
    /// the result of a retry that has paid since you looked. To correct a value, use
    /// `lockctl resolve --replace`, which lets no retry run.
    ///
    /// A function that is currently running will still store its result, and so will one whose
    /// [result is late](crate::guide::failures#a-result-that-is-late). On Redis, a result that
    /// another manager has stored in the last minute can also return, because that manager repeats
    /// its latest releases to a master when it reconnects.
    ///
    /// Pass the key that you would pass to [`lock`](Self::lock). For a function with
    /// `key = "boleto:<id>"`, that is `&key!("boleto:<id>")`. Results of `within` and `transaction`
    /// are in your database, so use `forget_result_in` for those. No method lists results, so
    /// record the keys of any that you may have to delete, such as those with personal data.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the result and the mark may still be deleted.
    ///
    /// # Errors
    ///
    /// Same as [`snapshot`](Self::snapshot).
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

    /// Without a `replacement`, this only reads the result.
    #[cfg(feature = "cli")]
    pub(crate) async fn replace_result(
        &self,
        key: &LockKey,
        replacement: Option<Replacement>,
    ) -> Result<Replaced, LockError> {
        let record = self.inner.naming.record(key);
        self.watchdog()
            .call(move |backend| backend.replace_result(&record, replacement))
            .await
            .map_err(|source| LockError::from_backend(key.clone(), Mode::Queue, source))
    }

    pub(crate) async fn mark(&self, key: LockKey) -> Result<Option<Duration>, LockError> {
        let record = self.inner.naming.record(&key);
        self.watchdog()
            .call(move |backend| backend.mark(&record))
            .await
            .map_err(|source| LockError::from_backend(key, Mode::Queue, source))
    }

    pub(crate) async fn result(
        &self,
        key: LockKey,
        forget: bool,
    ) -> Result<Option<Duration>, LockError> {
        let record = self.inner.naming.record(&key);
        self.watchdog()
            .call(move |backend| backend.result(&record, forget))
            .await
            .map_err(|source| LockError::from_backend(key, Mode::Queue, source))
    }
}
