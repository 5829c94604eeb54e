//! Reads and deletes the results and marks that `once` keeps in the backend.

use std::time::Duration;

use crate::error::LockError;
use crate::key::LockKey;
use crate::manager::LockManager;
use crate::options::Mode;

impl LockManager {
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
}
