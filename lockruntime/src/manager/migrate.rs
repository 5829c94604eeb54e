//! Applies the schema through the manager's own backend.

use crate::error::BackendError;
use crate::manager::LockManager;

impl LockManager {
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
}
