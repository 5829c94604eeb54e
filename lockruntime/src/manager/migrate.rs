//! Applies the schema through the manager's own backend.

use crate::error::BackendError;
use crate::manager::LockManager;

impl LockManager {
    /// Applies any missing [migrations](crate::schema) to this manager's PostgreSQL, and returns
    /// how many it applied.
    ///
    /// It connects with the manager's credentials and certificates. All instances of a service can
    /// call it at startup, because they take turns.
    ///
    /// It [can skip the optional migration 6](crate::schema#the-optional-migration).
    ///
    /// On Redis and in memory it does nothing, and returns 0. If you use `transaction` with those
    /// backends, call `transaction::migrate`.
    ///
    /// ```
    /// # async fn start(locks: &lockruntime::LockManager) -> Result<(), lockruntime::BackendError> {
    /// locks.migrate().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the server still applies all required migrations or none.
    ///
    /// # Errors
    ///
    /// [`BackendError`] if the database can't be reached, if the role isn't allowed to apply a
    /// required migration, or if a long transaction, such as a backup, keeps one from its tables.
    pub async fn migrate(&self) -> Result<usize, BackendError> {
        self.watchdog().call(|backend| backend.migrate()).await
    }
}
