//! One transaction under a held lock, from `BEGIN` until its outcome is known.

use std::time::Duration;

use sqlx::{Connection, PgConnection, Postgres, Transaction};

use super::connection::{Borrowed, in_time, patience};
use super::gate::GateWait;
use super::shield::{self, Shield};
use super::statements::{self, Entry, RowId, Statements, Verdict};
use super::turns::{self, Turns};
use super::{Database, failure, sweep};
use crate::acquisition::{Acquisition, CallSpec};
use crate::clock;
use crate::error::{BackendError, BackendErrorKind, LockError, LossReason};
use crate::guard::HeldLock;
use crate::options::Sharing;
use crate::stored::StoredResult;
use crate::telemetry::Event;

/// What the function's output asks for.
pub(super) enum Ending {
    RollBack,
    /// With `once`, together with this result.
    Commit(Option<StoredResult>),
}

/// How a transaction ended.
pub(super) enum Ended<R> {
    Committed(R),
    /// As the function's output asked.
    RolledBack(R),
    /// With `once`: this result is stored.
    Found(StoredResult),
}

/// The reply to `COMMIT`, if it isn't a success.
enum NotConfirmed {
    RolledBack(BackendError),
    InDoubt(BackendError),
}

/// One transaction.
pub(super) struct Attempt<'a> {
    pub(super) lock: &'a HeldLock,
    pub(super) database: &'a Database,
    pub(super) shield: &'a Shield,
    pub(super) once: bool,
}

impl Attempt<'_> {
    /// Runs `function` in a fenced transaction. `begin` is called right before it, and may refuse.
    pub(super) async fn run<R>(
        &self,
        begin: impl FnOnce() -> Result<(), LockError>,
        function: impl AsyncFnOnce(&mut PgConnection) -> R,
        ending: impl FnOnce(&R) -> Ending,
    ) -> Result<Ended<R>, LockError> {
        self.check()?;
        let transaction = Box::pin(self.transact(begin, function, ending));
        self.shield.while_held(self.lock, transaction).await
    }

    fn check(&self) -> Result<(), LockError> {
        let mut specs = self.lock.keys().map(|key| &key.acquisition.spec);
        specs.try_for_each(check)
    }

    async fn transact<R>(
        &self,
        begin: impl FnOnce() -> Result<(), LockError>,
        function: impl AsyncFnOnce(&mut PgConnection) -> R,
        ending: impl FnOnce(&R) -> Ending,
    ) -> Result<Ended<R>, LockError> {
        let _turns = Turns::wait(self.lock).await;
        let statements = Statements::new(self.lock);
        let mut gate = GateWait::new(self.lock, self.database);
        let not_begun = |error| {
            let step = "the transaction couldn't begin";
            self.failed(failure::of(&self.database.pool, step, error))
        };
        loop {
            let connection = Borrowed::from(&self.database.pool).await;
            let mut connection = connection.map_err(not_begun)?;
            let mut tx = in_time(self.lock, connection.get().begin())
                .await
                .map_err(not_begun)?;
            let waited = (self.once).then(|| clock::now().since(self.first().since));
            let entry = in_time(self.lock, statements.enter(&mut tx, waited)).await;
            if let Ok(Entry::Run) = entry {
                begin()?;
                let output = turns::inside(function(&mut tx)).await;
                let Ending::Commit(result) = ending(&output) else {
                    let is_idle = self.roll_back(tx).await;
                    connection.give_back_if(is_idle);
                    return Ok(Ended::RolledBack(output));
                };
                let reply = self.commit(&statements, tx, result.as_ref()).await?;
                let reply = self.after_commit(connection, reply);
                return Ok(match self.outcome(&statements, reply).await? {
                    None => Ended::Committed(output),
                    Some(result) => Ended::Found(result),
                });
            }
            let is_idle = self.roll_back(tx).await;
            connection.give_back_if(is_idle);
            match entry {
                Ok(Entry::Done(result)) => return Ok(Ended::Found(result)),
                Ok(Entry::Fenced(place)) => return Err(self.fenced(place)),
                Ok(Entry::Blocked(place)) => gate.wait(place).await.map_err(|e| self.report(e))?,
                // the snapshot missed a commit, and the function hasn't run yet
                Err(error) if failure::is_conflict(&error) => gate.pause().await,
                Err(error) => return Err(not_begun(error)),
                Ok(Entry::Run) => unreachable!("the function has run"),
            }
        }
    }

    /// Waits for the rollback, so that the next holder finds the gate free. After `false`, closing the connection rolls back.
    async fn roll_back(&self, tx: Transaction<'_, Postgres>) -> bool {
        let reply = clock::within(self.patience(), tx.rollback()).await;
        matches!(reply, Some(Ok(())))
    }

    async fn commit(
        &self,
        statements: &Statements,
        mut tx: Transaction<'_, Postgres>,
        result: Option<&StoredResult>,
    ) -> Result<Result<(), NotConfirmed>, LockError> {
        let pool = &self.database.pool;
        // the function may have blocked its thread for longer than the lease
        shield::check(self.lock)?;
        if let Err(error) = in_time(self.lock, statements.finish(&mut tx, self.lock, result)).await
        {
            // Outside a transaction, a pooler may send the parts of a statement to different servers, so that it fails in other ways.
            let was_ended = failure::was_ended(&error)
                || error.as_database_error().is_some()
                    && (in_time(self.lock, statements::probe(&mut tx)).await).is_ok();
            let step = "nothing was recorded";
            return Err(match was_ended {
                true => self.unknown(failure::of_ended(pool, step, error)),
                false => self.failed(failure::of(pool, step, error).rolled_back()),
            });
        }
        shield::check(self.lock)?;
        self.shield.raise();
        let step = "COMMIT wasn't confirmed";
        Ok(match clock::within(self.patience(), tx.commit()).await {
            Some(Ok(())) => Ok(()),
            Some(Err(error)) if failure::is_refusal(&error) => Err(NotConfirmed::RolledBack(
                failure::of(pool, "COMMIT was refused", error),
            )),
            Some(Err(error)) => Err(NotConfirmed::InDoubt(failure::of(pool, step, error))),
            None => Err(NotConfirmed::InDoubt(failure::new(
                pool,
                BackendErrorKind::Timeout,
                &format!("{step} within {:?}", self.patience()),
            ))),
        })
    }

    /// Gives the connection back before settling, because the pool may have no other.
    fn after_commit(
        &self,
        mut connection: Borrowed,
        reply: Result<(), NotConfirmed>,
    ) -> Result<(), NotConfirmed> {
        reply?;
        // with a savepoint that was never dropped, sqlx releases that savepoint instead of committing
        if connection.get().is_in_transaction() {
            let message =
                "the function has leaked a savepoint; commit or drop what `tx.begin()` returns";
            let error = failure::new(&self.database.pool, BackendErrorKind::Protocol, message);
            return Err(NotConfirmed::RolledBack(error));
        }
        connection.give_back_if(true);
        Ok(())
    }

    /// `None` if the transaction has committed. A result if that isn't known, but the function has succeeded in this or a later call.
    async fn outcome(
        &self,
        statements: &Statements,
        reply: Result<(), NotConfirmed>,
    ) -> Result<Option<StoredResult>, LockError> {
        let pool = &self.database.pool;
        let error = match reply {
            Ok(()) => {
                sweep::after_commit(pool);
                return Ok(None);
            }
            Err(NotConfirmed::RolledBack(error)) => return Err(self.failed(error.rolled_back())),
            Err(NotConfirmed::InDoubt(error)) => error,
        };
        match clock::within(self.patience(), self.settle(statements)).await {
            Some(Some(true)) => Ok(None),
            Some(Some(false)) => Err(self.failed(error.rolled_back())),
            Some(None) if self.once => {
                let stored = statements::result(pool, RowId::of(&self.spec().record), false);
                match clock::within(self.patience(), stored).await {
                    Some(Ok(Some(result))) => Ok(Some(result)),
                    Some(Ok(None) | Err(_)) | None => Err(self.unknown(error)),
                }
            }
            Some(None) | None => Err(self.unknown(error)),
        }
    }

    /// Whether the transaction has committed. `None` if later commits have overwritten the answer. Tries until it is dropped.
    async fn settle(&self, statements: &Statements) -> Option<bool> {
        let mut gate = GateWait::new(self.lock, self.database);
        loop {
            match statements.settle(&self.database.pool).await {
                Ok(Verdict::Committed) => return Some(true),
                Ok(Verdict::RolledBack) => return Some(false),
                Ok(Verdict::Unknown) => return None,
                Ok(Verdict::Blocked) => gate.wait_to_settle().await,
                // the server may be restarting
                Err(_) => gate.pause().await,
            }
        }
    }

    fn first(&self) -> &Acquisition {
        &self.lock.first().acquisition
    }

    fn spec(&self) -> &CallSpec {
        &self.first().spec
    }

    fn patience(&self) -> Duration {
        patience(self.lock)
    }

    fn fenced(&self, place: usize) -> LockError {
        let key = self.lock.keys().nth(place).unwrap_or(self.lock.first());
        self.report(key.ended(LossReason::Fenced))
    }

    fn failed(&self, error: BackendError) -> LockError {
        self.report(self.spec().failed(error))
    }

    fn unknown(&self, source: BackendError) -> LockError {
        let (key, mode) = (self.spec().key.clone(), self.spec().mode);
        let source = source.about(&key);
        self.report(LockError::CommitUnknown {
            key,
            mode,
            source,
            once: self.once,
        })
    }

    fn report(&self, error: LockError) -> LockError {
        let lock = self.first().subject();
        (self.first()).emit(&Event::TransactionFailed {
            lock,
            error: &error,
        });
        error
    }
}

/// Whether this call may have a transaction here.
pub(crate) fn check(spec: &CallSpec) -> Result<(), LockError> {
    if turns::is_inside() {
        return Err(LockError::SelfDeadlock {
            key: spec.key.clone(),
            mode: spec.mode,
            held: Sharing::Alone,
            in_transaction: true,
        });
    }
    if !spec.sharing.is_alone() {
        let reason = "`transaction` needs a lock that nobody shares; remove `permits` or `read`";
        return Err(LockError::InvalidKey {
            template: spec.key.shown().into(),
            mode: spec.mode,
            reason: reason.to_owned(),
            misused: true,
        });
    }
    Ok(())
}
