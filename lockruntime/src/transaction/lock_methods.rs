//! Transactions under a lock that is already held.

use super::{AsDatabase, Driver, Plan, Progress};
use crate::error::LockError;
use crate::guard::{HeldLock, LockGuard};
use crate::telemetry::CallSite;

impl HeldLock {
    /// Runs `function` in a transaction that this lock fences.
    ///
    /// No other transaction for the lock's keys runs at the same time, and this one can't commit
    /// after a later holder has committed. See the [guide](crate::guide::within#letting-the-library-open-the-transaction).
    ///
    /// `Ok` commits, while `Err` or a panic rolls back. If the lock ends, `function` is cancelled
    /// and the transaction rolls back, regardless of `on_lost`. Transactions on the same lock run
    /// one at a time.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future rolls back, unless `COMMIT` was already sent.
    ///
    /// # Errors
    ///
    /// The inner `Err` is the error from `function`. The outer one is:
    ///
    /// - [`LockError::Lost`] or [`LockError::HoldCapReached`] if the lock has ended, or a later
    ///   holder has committed.
    /// - [`LockError::Backend`] if the transaction couldn't begin, or
    ///   was rolled back.
    /// - [`LockError::CommitUnknown`] if it may have committed, or `function` has ended it.
    /// - [`LockError::SelfDeadlock`] inside another transaction's function, and
    ///   [`LockError::Misuse`] if the lock is shared.
    ///
    /// # Panics
    ///
    /// Panics outside a tokio runtime with timers.
    pub async fn transaction<D: Driver, T, E>(
        &self,
        pool: &impl AsDatabase<D>,
        function: impl AsyncFnOnce(&mut D::Tx<'_>) -> Result<T, E>,
    ) -> Result<Result<T, E>, LockError> {
        let (database, progress) = (pool.database(), Progress::default());
        let plan = Plan::Plain(Result::is_ok);
        let outcome = plan.run(self, &database, &progress, false, function).await;
        outcome.map_err(|error| crate::call::nesting::failed(CallSite::caller().report(error)))
    }
}

impl LockGuard {
    /// Runs `function` in a transaction that this lock fences; see [`HeldLock::transaction`].
    ///
    #[cfg_attr(feature = "sqlx-0_9", doc = "```no_run")]
    #[cfg_attr(not(feature = "sqlx-0_9"), doc = "```ignore")]
    /// # async fn example(locks: lockruntime::LockManager, db: sqlx::PgPool) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = locks.lock("account:7").acquire().await?;
    /// let withdraw = sqlx::query("UPDATE account SET balance = balance - 10 WHERE id = 7");
    /// guard.transaction(&db, async |tx| withdraw.execute(tx).await).await??;
    /// // The withdrawal has committed, so no error of the release may fail it now.
    /// drop(guard);
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Same as [`HeldLock::transaction`].
    ///
    /// # Errors
    ///
    /// Same as [`HeldLock::transaction`].
    pub async fn transaction<D: Driver, T, E>(
        &self,
        pool: &impl AsDatabase<D>,
        function: impl AsyncFnOnce(&mut D::Tx<'_>) -> Result<T, E>,
    ) -> Result<Result<T, E>, LockError> {
        self.held_lock().transaction(pool, function).await
    }
}
