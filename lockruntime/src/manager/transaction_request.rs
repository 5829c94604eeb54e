//! Calls that acquire their lock, run a transaction, and release the lock.

use std::sync::Arc;

use super::{Done, Forgotten, LockManager, LockRequest, OnceRequest};
use crate::call::once::{OnceOutput, Storable};
use crate::call::{CallSpecs, nesting, run};
use crate::error::LockError;
use crate::key::{IntoKey, LockKey};
use crate::options::Mode;
use crate::stored::{OnceCall, StoredResult};
use crate::transaction::{self, AsDatabase, Database, Driver, Plan, Progress};

impl<Choice> LockRequest<'_, Choice> {
    /// Waits for the lock, runs `function` in a transaction that the lock fences, and releases the lock. `Ok` commits. See the
    /// [guide](crate::guide::within#letting-the-library-open-the-transaction).
    ///
    #[cfg_attr(feature = "sqlx-0_9", doc = "```no_run")]
    #[cfg_attr(not(feature = "sqlx-0_9"), doc = "```ignore")]
    /// # async fn example(locks: lockruntime::LockManager, db: sqlx::PgPool) -> Result<(), Box<dyn std::error::Error>> {
    /// let both = locks.lock_all(["account:7", "account:3"]);
    /// both.transaction(&db, async |tx| {
    ///     sqlx::query("UPDATE account SET balance = balance - 10 WHERE id = 7").execute(&mut *tx).await?;
    ///     sqlx::query("UPDATE account SET balance = balance + 10 WHERE id = 3").execute(&mut *tx).await
    /// })
    /// .await??;
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future rolls back, unless `COMMIT` was already sent, and releases the lock.
    ///
    /// # Errors
    ///
    /// Same as [`run`](Self::run) and
    /// [`HeldLock::transaction`](crate::HeldLock::transaction).
    pub async fn transaction<D: Driver, T, E>(
        self,
        pool: &impl AsDatabase<D>,
        function: impl AsyncFnOnce(&mut D::Tx<'_>) -> Result<T, E>,
    ) -> Result<Result<T, E>, LockError> {
        let locked = Locked {
            manager: self.manager.clone(),
            specs: self.specs(Mode::Queue)?,
            in_background: self.options.in_background,
            database: pool.database(),
        };
        let outcome = locked.run(Plan::Plain(Result::is_ok), function).await;
        outcome.map_err(|error| self.site.report(error))
    }
}

impl<Choice> OnceRequest<'_, Choice> {
    /// Like [`run`](Self::run), but runs `function` in a transaction that also commits its result,
    /// so its writes happen exactly once, whatever happens to this process or to the lock. This
    /// also works on a quorum. See the [guide](crate::guide::within#letting-the-library-open-the-transaction).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future rolls back, unless `COMMIT` was already sent. Otherwise it behaves like
    /// [`run`](Self::run).
    ///
    /// # Errors
    ///
    /// Same as [`run`](Self::run) and
    /// [`HeldLock::transaction`](crate::HeldLock::transaction).
    pub async fn transaction<D: Driver, T: Storable, E>(
        self,
        pool: &impl AsDatabase<D>,
        function: impl AsyncFnOnce(&mut D::Tx<'_>) -> Result<T, E>,
    ) -> Result<Result<Done<T>, E>, LockError> {
        (self.transact(Mode::Queue, pool.database(), function)).await
    }

    /// Like [`transaction`](Self::transaction), but returns [`LockError::Busy`] if the lock
    /// is held or has waiters.
    ///
    /// # Cancel safety
    ///
    /// Same as [`transaction`](Self::transaction).
    ///
    /// # Errors
    ///
    /// Same as [`transaction`](Self::transaction), and [`LockError::Busy`].
    pub async fn try_transaction<D: Driver, T: Storable, E>(
        self,
        pool: &impl AsDatabase<D>,
        function: impl AsyncFnOnce(&mut D::Tx<'_>) -> Result<T, E>,
    ) -> Result<Result<Done<T>, E>, LockError> {
        (self.transact(Mode::Reject, pool.database(), function)).await
    }

    async fn transact<D: Driver, T: Storable, E>(
        mut self,
        mode: Mode,
        database: Database<D>,
        function: impl AsyncFnOnce(&mut D::Tx<'_>) -> Result<T, E>,
    ) -> Result<Result<Done<T>, E>, LockError> {
        self.options.stores_with_lock = database.copies_results();
        let call = Arc::new(OnceCall::new(self.options));
        self.set_fingerprint(&call, mode)?;
        let manager = self.request.manager;
        let locked = Locked {
            manager: manager.clone(),
            specs: self
                .request
                .add_once(self.request.specs(mode)?, Arc::clone(&call))?,
            in_background: self.request.options.in_background,
            database,
        };
        let (format, _) = <Result<T, E> as OnceOutput>::format();
        let done = |replayed| move |value| Done { value, replayed };
        match locked.run(Plan::Once(call, format), function).await {
            Ok(output) => Ok(output.map(done(false))),
            Err(error) => (self.replay(format, error)).map(|output| output.map(done(true))),
        }
    }
}

impl LockManager {
    /// Like [`forget_result`](Self::forget_result), for a function with `once` and either `within`
    /// or `transaction`. It also deletes the result or the claim in this database. Earlier holders
    /// of the key stay fenced.
    ///
    /// It holds the key's lock in the backend meanwhile, so that no call can copy the result there
    /// again.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the result may be deleted in the database, in both places, or in
    /// neither.
    ///
    /// # Errors
    ///
    /// Same as [`snapshot`](Self::snapshot), including errors from the database. If somebody holds
    /// the key's lock, even the caller, you get [`LockError::Busy`], and nothing is deleted.
    pub async fn forget_result_in<D: Driver>(
        &self,
        pool: &impl AsDatabase<D>,
        key: impl IntoKey,
    ) -> Result<Forgotten, LockError> {
        let key = self.resolve_key(&key.into_key(), Mode::Queue)?;
        let forget = async {
            let committed = self.committed(pool.database(), key.clone(), true).await?;
            self.forget_in_backend(&key, committed.is_some()).await
        };
        self.run_without_holder(&key, forget).await?
    }

    /// The result or the claim that the database has. With `forget`, deletes it.
    pub(crate) async fn committed<D: Driver>(
        &self,
        database: Database<D>,
        key: LockKey,
        forget: bool,
    ) -> Result<Option<StoredResult>, LockError> {
        let record = self.inner.naming.record(&key);
        let result = database.result(&record, forget).await;
        result.map_err(|source| LockError::from_backend(key, Mode::Queue, source))
    }
}

/// A call with a transaction, without its function.
pub(crate) struct Locked<D: Driver> {
    pub(crate) manager: LockManager,
    pub(crate) specs: CallSpecs,
    pub(crate) in_background: bool,
    pub(crate) database: Database<D>,
}

impl<D: Driver> Locked<D> {
    pub(crate) async fn run<R>(
        mut self,
        plan: Plan<R>,
        function: impl AsyncFnOnce(&mut D::Tx<'_>) -> R,
    ) -> Result<R, LockError> {
        let (first, _) = self.specs.first();
        // before the call waits for its lock, because an outer transaction would stay open meanwhile
        first.map_or(Ok(()), transaction::check)?;
        if let CallSpecs::One(spec) = &mut self.specs {
            spec.is_transaction = true;
            if spec.refuses_after_interruption() {
                spec.find_commit = Some(self.database.build_commit_lookup(&spec.record));
                self.database.copies_for_mark =
                    self.manager.inner.checks_durability && self.manager.stores_results();
            }
        }
        let (progress, database) = (Progress::default(), self.database);
        let transaction = Box::pin(async {
            let lock = nesting::current().expect("it is first polled under its lock");
            plan.run(&lock, &database, &progress, true, function).await
        });
        let watchdog = self.manager.watchdog().clone();
        let outcome = run::run_under(watchdog, self.specs, transaction, self.in_background).await;
        outcome.flatten().map_err(|error| {
            // `max_hold` went into waiting for a gate or a connection, so nothing is half done
            if !progress.has_function_begun()
                && let LockError::HoldCapReached { key, mode, cap } = error
            {
                return nesting::failed(LockError::WaitTimedOut {
                    key,
                    mode,
                    waited: cap,
                    rank: None,
                    inner: false,
                });
            }
            nesting::failed(error)
        })
    }
}
