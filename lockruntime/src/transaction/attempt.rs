//! One transaction under a held lock, from `BEGIN` until its outcome is known.

use std::time::Duration;

use super::cleanup;
use super::connection::{Begun, Borrowed, in_time, reply_limit};
use super::driver::{Connection, Driver, DriverError};
use super::failure::{self, Step};
use super::gate::GateWait;
use super::settle::{Settled, settle};
use super::shield::{self, Shield};
use super::statements::{self, Entry, Record, Session, Statements};
use super::turns::{self, Turns};
use super::{Database, upkeep};
use crate::acquisition::{Acquisition, CallSpec};
use crate::call::nesting::{BRIEFLY, CommitUnderWay, Fate, FateWatch, ended_by_function};
use crate::clock;
use crate::error::{BackendError, LockError, LossReason};
use crate::guard::HeldLock;
use crate::options::Sharing;
use crate::stored::{OnceCall, StoredResult};

/// How long a rollback may take before the cleanup takes over. The function may have left a statement that waits.
const QUICK_ROLLBACK: Duration = Duration::from_secs(1);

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
    /// The output asked for a rollback, but the connection was gone. That may be why the function has failed.
    Broken(R),
    /// With `once`: this result is stored.
    Found(StoredResult),
}

/// The server's last word on the function's connection.
enum LastWord {
    Committed,
    /// `COMMIT` was sent, and has failed.
    NotConfirmed(DriverError),
    /// `COMMIT` wasn't sent: because the output asked for that, or because of this error.
    NotSent(Option<DriverError>, Rollback),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rollback {
    /// The connection is idle.
    Done,
    /// The writes are undone, but the connection isn't fit for the pool.
    Spoilt,
    /// The cleanup finds out, within this time.
    Pending(Duration),
}

/// One transaction.
pub(super) struct Attempt<'a, D: Driver> {
    pub(super) lock: &'a HeldLock,
    pub(super) database: &'a Database<D>,
    pub(super) shield: &'a Shield,
    pub(super) once: Option<&'a OnceCall>,
}

impl<D: Driver> Attempt<'_, D> {
    /// Runs `function` in a fenced transaction. `begin` is called right before it, and may refuse.
    pub(super) async fn run<R>(
        &self,
        begin: impl FnOnce() -> Result<(), LockError>,
        function: impl AsyncFnOnce(&mut D::Tx<'_>) -> R,
        ending: impl FnOnce(&R) -> Ending,
    ) -> Result<Ended<R>, LockError> {
        (self.lock.keys()).try_for_each(|key| check(&key.acquisition.spec))?;
        let transaction = Box::pin(self.transact(begin, function, ending));
        match self.shield.while_held(self.lock, transaction).await {
            Ok(ended) => Ok(ended),
            Err(error) => Err(self.shield.explain(error).await),
        }
    }

    async fn transact<R>(
        &self,
        begin: impl FnOnce() -> Result<(), LockError>,
        function: impl AsyncFnOnce(&mut D::Tx<'_>) -> R,
        ending: impl FnOnce(&R) -> Ending,
    ) -> Result<Ended<R>, LockError> {
        let _turns = Turns::wait(self.lock).await;
        let (pool, statements) = (&self.database.pool, Statements::new(self.lock));
        let mut gate = GateWait::new(self.lock, self.database);
        loop {
            let borrowed = Borrowed::<D>::from(pool).await;
            let mut borrowed = borrowed.map_err(|error| self.failed_at(Step::Connect, error))?;
            let tx = in_time(self.reply_limit(), borrowed.begin()).await;
            let mut tx = tx.map_err(|error| self.failed_at(Step::Enter, error))?;
            let entry = self.enter(&statements, &mut tx).await;
            if let Ok((Entry::Run, session)) = entry {
                if let Err(refusal) = begin() {
                    let is_idle = self.leave(tx).await;
                    borrowed.give_back_if(is_idle);
                    return Err(refusal);
                }
                let fate = self.watch(&statements, session.as_ref(), &mut tx);
                let output = turns::inside(function(D::tx(tx.open()))).await;
                let last_word = match ending(&output) {
                    Ending::RollBack => LastWord::NotSent(None, self.roll_back(tx).await),
                    Ending::Commit(result) => {
                        let record = statements.record(self.lock, session.as_ref(), result);
                        self.commit(&record, tx).await?
                    }
                };
                // before settling, because the pool may have no other connection
                borrowed.give_back_if(last_word.leaves_idle());
                if let LastWord::Committed = last_word {
                    upkeep::after_commit::<D>(pool, session.as_ref());
                }
                return self.conclude(&statements, last_word, fate, output).await;
            }
            // A read-only connection is closed, because its name may lead to the primary again. It stays in its transaction for that, or
            // a pooler would keep its server.
            let is_idle = match &entry {
                Err(error) if error.code().is_empty() || error.code() == "25006" => {
                    drop(tx);
                    false
                }
                Ok(_) | Err(_) => self.leave(tx).await,
            };
            borrowed.give_back_if(is_idle);
            match entry.map(|(entry, _)| entry) {
                Ok(Entry::Done(result)) => return Ok(Ended::Found(result)),
                Ok(Entry::Fenced(place)) => return Err(self.fenced(place)),
                Ok(Entry::Blocked(place)) => gate.wait(place).await.map_err(|e| self.report(e))?,
                // the snapshot missed a commit, and the function hasn't run yet
                Err(error) if failure::is_conflict(&error) => gate.pause().await,
                Err(error) => {
                    return Err(self.failed(failure::of::<D>(pool, Step::Enter, error).await));
                }
                Ok(Entry::Run) => unreachable!("the function has run"),
            }
        }
    }

    async fn enter(
        &self,
        statements: &Statements,
        tx: &mut Begun<'_, D>,
    ) -> Result<(Entry, Option<Session>), DriverError> {
        let waited = self.once.map(|_| clock::now().since(self.first().since));
        let tag = tx.left.tag;
        let (entry, session) =
            in_time(self.reply_limit(), statements.enter(tx.open(), tag, waited)).await?;
        tx.left.server = upkeep::server::<D>(&self.database.pool, session.as_ref());
        upkeep::check(self.spec(), session.as_ref(), &tx.left.server);
        Ok((entry, session))
    }

    /// Ends a transaction whose function hasn't run. Returns whether the connection may go back to the pool.
    async fn leave(&self, tx: Begun<'_, D>) -> bool {
        in_time(self.reply_limit(), D::leave(tx.into_open()))
            .await
            .is_ok()
    }

    /// From here on, the cleanup asks whether the function has ended its transaction, however the call ends.
    fn watch(
        &self,
        statements: &Statements,
        session: Option<&Session>,
        tx: &mut Begun<'_, D>,
    ) -> FateWatch {
        let blocker = self
            .once
            .map(|call| call.kept(call.text(None), clock::now()));
        let fate = (tx.left).runs(
            session.map(|session| session.backend),
            blocker.map(|result| statements.record(self.lock, session, Some(result))),
        );
        self.shield.begin(fate.clone());
        fate
    }

    /// Waits for the rollback, so that the next holder finds the gate free.
    async fn roll_back(&self, mut tx: Begun<'_, D>) -> Rollback {
        let found = match tx.open().has_unsent_rollback() {
            true => None,
            false => clock::within(QUICK_ROLLBACK, cleanup::ask(tx.open())).await,
        };
        if found == Some(Fate::Ended) {
            tx.left.has_ended();
        }
        if found != Some(Fate::RolledBack) {
            return Rollback::Pending(self.reply_limit());
        }
        tx.left.is_undone();
        match in_time(self.reply_limit(), D::roll_back(tx.into_open())).await {
            Ok(()) => Rollback::Done,
            Err(_) => Rollback::Spoilt,
        }
    }

    async fn commit(&self, record: &Record, mut tx: Begun<'_, D>) -> Result<LastWord, LockError> {
        // the function may have blocked its thread for longer than the lease
        shield::check(self.lock)?;
        if let Err(error) = in_time(self.reply_limit(), record.finish(tx.open())).await {
            if statements::lacks_savepoint(&error) {
                tx.left.has_ended();
            }
            let rollback = match error.code() {
                "" => Rollback::Pending(BRIEFLY),
                _ => self.roll_back(tx).await,
            };
            return Ok(LastWord::NotSent(Some(error), rollback));
        }
        shield::check(self.lock)?;
        self.shield.raise();
        tx.left.commits();
        let commits = in_time(self.reply_limit(), D::commit(tx.into_open()));
        Ok(match CommitUnderWay::during(commits).await {
            Ok(()) => LastWord::Committed,
            Err(error) => LastWord::NotConfirmed(error),
        })
    }

    async fn conclude<R>(
        &self,
        statements: &Statements,
        last_word: LastWord,
        fate: FateWatch,
        output: R,
    ) -> Result<Ended<R>, LockError> {
        let pool = &self.database.pool;
        let (cause, rollback) = match last_word {
            LastWord::Committed => return Ok(Ended::Committed(output)),
            LastWord::NotSent(cause, rollback) => (cause, rollback),
            LastWord::NotConfirmed(error) if failure::is_refusal(&error) => {
                return Err(
                    self.failed(failure::new::<D>(pool, Step::RefusedCommit, error).rolled_back())
                );
            }
            LastWord::NotConfirmed(error) => {
                let error = failure::new::<D>(pool, Step::Commit, error);
                let settles = settle(self.lock, self.database, statements, self.once.is_some());
                return match CommitUnderWay::during(settles).await {
                    Settled::Committed => Ok(Ended::Committed(output)),
                    Settled::Found(result) => Ok(Ended::Found(result)),
                    Settled::RolledBack => Err(self.failed(error.rolled_back())),
                    Settled::Unknown => {
                        Err(self.report(failure::unknown(self.spec(), error, self.once.is_some())))
                    }
                };
            }
        };
        let fate = match rollback {
            Rollback::Done | Rollback::Spoilt => Fate::RolledBack,
            Rollback::Pending(limit) => fate.within(limit).await,
        };
        match (fate, cause) {
            (Fate::Ended, _) => {
                Err(self.report(ended_by_function(&self.spec().key, self.spec().mode)))
            }
            (Fate::RolledBack, None) => Ok(Ended::RolledBack(output)),
            (Fate::Unknown, None) => Ok(Ended::Broken(output)),
            (_, Some(error)) => Err(self.failed(
                failure::of::<D>(pool, Step::Finish, error)
                    .await
                    .rolled_back(),
            )),
        }
    }

    fn first(&self) -> &Acquisition {
        &self.lock.first().acquisition
    }

    fn spec(&self) -> &CallSpec {
        &self.first().spec
    }

    fn reply_limit(&self) -> Duration {
        reply_limit(self.lock)
    }

    fn fenced(&self, place: usize) -> LockError {
        let key = self.lock.keys().nth(place).unwrap_or(self.lock.first());
        self.report(key.ended(LossReason::Fenced))
    }

    fn failed_at(&self, step: Step, error: DriverError) -> LockError {
        self.failed(failure::new::<D>(&self.database.pool, step, error))
    }

    fn failed(&self, error: BackendError) -> LockError {
        self.report(self.spec().failed(error))
    }

    fn report(&self, error: LockError) -> LockError {
        failure::report(self.first(), error)
    }
}

impl LastWord {
    fn leaves_idle(&self) -> bool {
        matches!(self, Self::Committed | Self::NotSent(_, Rollback::Done))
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
