//! One transaction under a held lock, from `BEGIN` until its outcome is known. The steps are those of the [algorithm](super#algorithm).

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;

use futures_util::FutureExt;

use super::borrowed::{BorrowedConnection, OpenTransaction};
use super::driver::{Driver, DriverError};
use super::errors::{self, Step, StepError};
use super::gate::{GateWait, check_held};
use super::limits::{in_time, reply_limit};
use super::outcome::{Progress, TxOutcome};
use super::settle::settle;
use super::sql::{CommitRows, Entry, SessionInfo, Statements};
use super::turns::{self, Turns};
use super::{Database, request, sweep, warnings};
use crate::acquisition::{Acquisition, CallSpec};
use crate::call::nesting;
use crate::error::{LockError, LossReason};
use crate::guard::HeldLock;
use crate::os::clock;
use crate::stored::{OnceCall, StoredResult};
use crate::telemetry::Event;

/// What the function's output asks for.
pub(super) enum Decision {
    RollBack,
    /// With `once`, together with this result.
    Commit(Option<StoredResult>),
}

/// What a call returns if it has no error.
pub(super) enum Returned<R> {
    /// The function's own output.
    Output(R),
    /// With `once`: the result that is stored for the key.
    Stored(StoredResult),
}

/// One transaction that a lock fences.
pub(super) struct FencedTransaction<'a, D: Driver> {
    pub(super) lock: &'a HeldLock,
    pub(super) database: &'a Database<D>,
    pub(super) once: Option<&'a OnceCall>,
    pub(super) progress: &'a Progress,
    /// The transaction is the whole function of a locked call, and not a part of a function or of the work under a guard.
    pub(super) is_whole_call: bool,
}

impl<D: Driver> FencedTransaction<'_, D> {
    /// Runs `function` in the transaction. `begin` is called right before it, and may refuse. `decide` is called with its output.
    pub(super) async fn run<R>(
        &self,
        begin: impl FnOnce() -> Result<(), LockError>,
        function: impl AsyncFnOnce(&mut D::Tx<'_>) -> R,
        decide: impl FnOnce(&R) -> Decision,
    ) -> Result<Returned<R>, LockError> {
        if self.is_whole_call {
            nesting::set_preparing(true);
        }
        (self.lock.keys()).try_for_each(|key| check(&key.acquisition.spec))?;
        let steps = Box::pin(self.steps(begin, function, decide));
        // A caller's timeout can drop this call while it waits for the cleanup or the release.
        match self
            .while_held(steps)
            .await
            .inspect_err(nesting::note_error)
        {
            // The function was stopped. It may have committed some writes by itself before, and the cleanup finds that out.
            Err(error @ (LockError::Lost { .. } | LockError::HoldCapReached { .. })) => {
                Err(nesting::explain(self.progress, error).await)
            }
            returned => returned,
        }
    }

    /// Polls the steps. Drops them if the lock ends before `COMMIT` is sent (invariant 5).
    async fn while_held<T>(
        &self,
        mut steps: Pin<Box<impl Future<Output = Result<T, LockError>>>>,
    ) -> Result<T, LockError> {
        let mut lost = pin!(self.lock.lost().fuse());
        poll_fn(|context| {
            if !self.progress.may_have_committed() {
                // This only registers the task. The deadline decides, because after a pause the watchdog may be late.
                let _woken = lost.as_mut().poll(context);
                if let Err(error) = check_held(self.lock) {
                    return Poll::Ready(Err(error));
                }
            }
            steps.as_mut().poll(context)
        })
        .await
    }

    async fn steps<R>(
        &self,
        begin: impl FnOnce() -> Result<(), LockError>,
        function: impl AsyncFnOnce(&mut D::Tx<'_>) -> R,
        decide: impl FnOnce(&R) -> Decision,
    ) -> Result<Returned<R>, LockError> {
        let _tells_callers = self.progress.tell_callers_at_end();
        let _turns = Turns::wait(self.lock).await;
        let (pool, limit) = (&self.database.pool, reply_limit(self.lock));
        let statements = Statements::new(self.lock);
        let mut gate = GateWait::new(self.lock, self.database);
        loop {
            // Steps 1 and 2: enter, and write first.
            let connection = BorrowedConnection::<D>::acquire(pool, self.progress, limit).await;
            let mut connection =
                connection.map_err(|error| self.failed_at(Step::Connect, error))?;
            let tx = connection.begin().await;
            let mut tx = tx.map_err(|error| self.failed_at(Step::Enter, error))?;
            let (id, session) = match self.enter(&statements, &mut tx).await {
                Ok((Entry::Run(id), session)) => (id, session),
                entered => {
                    let entered = entered.map(|(entry, _)| entry);
                    leave(tx, entered.as_ref().err()).await;
                    connection.give_back();
                    match self.not_entered(entered, &mut gate).await? {
                        Some(result) => return Ok(Returned::Stored(result)),
                        None => continue,
                    }
                }
            };
            if let Err(refusal) = begin() {
                tx.leave().await;
                connection.give_back();
                return Err(refusal);
            }

            // Step 3: run.
            if self.is_whole_call {
                nesting::set_preparing(false);
            }
            let rows_with = |result| statements.rows(session.as_ref(), result);
            let claim = (self.once).map(|once| Some(once.kept(once.claim_text(), clock::now())));
            let output = tx.run(id, claim.map(rows_with), function).await;

            // Step 4: end the transaction.
            let (ended, unwritten) = match decide(&output) {
                Decision::RollBack => {
                    tx.roll_back().await;
                    (Ok(()), None)
                }
                Decision::Commit(result) => {
                    // the function may have blocked its thread for longer than the lease
                    check_held(self.lock)?;
                    let rows = rows_with(result);
                    match tx.write(id, &rows).await {
                        Ok(is_written) => {
                            self.check_lock_before_commit()?;
                            (tx.commit().await, (!is_written).then_some(rows))
                        }
                        Err(failed) => {
                            drop(tx);
                            (Err(failed), None)
                        }
                    }
                }
            };
            // before settling, because the pool may have no other connection
            let failed = connection.give_back_after(ended).await;

            // Step 5: settle.
            if self.progress.outcome() == TxOutcome::InDoubt
                && let Some(result) = settle(
                    self.lock,
                    self.database,
                    &statements,
                    self.progress,
                    self.once.is_some(),
                )
                .await
            {
                return Ok(Returned::Stored(result));
            }
            if self.progress.outcome() == TxOutcome::Committed {
                self.after_commit(session.as_ref(), unwritten).await;
            }
            return self
                .conclude(failed)
                .await
                .map(|()| Returned::Output(output));
        }
    }

    async fn enter(
        &self,
        statements: &Statements<'_>,
        tx: &mut OpenTransaction<'_, D>,
    ) -> Result<(Entry, Option<SessionInfo>), DriverError> {
        let waited = clock::now().since(self.first().since);
        let (once, tag) = (self.once.map(|it| (waited, it.options.keep)), tx.info.tag);
        let enters = statements.enter(tx.connection(), tag, once);
        let (entry, session) = in_time(reply_limit(self.lock), enters).await?;
        tx.info.server = sweep::server::<D>(&self.database.pool, session.as_ref());
        warnings::check(self.spec(), session.as_ref(), &tx.info.server);
        Ok((entry, session))
    }

    /// After a try in which the function can't run. Returns the stored result, or `None` when the next try is due.
    async fn not_entered(
        &self,
        entered: Result<Entry, DriverError>,
        gate: &mut GateWait<'_, D>,
    ) -> Result<Option<StoredResult>, LockError> {
        match entered {
            Ok(Entry::Run(_)) => unreachable!("the function can run"),
            Ok(Entry::Done(result)) => return Ok(Some(result)),
            Ok(Entry::Fenced(place)) => {
                let key = self.lock.keys().nth(place).unwrap_or(self.lock.first());
                return Err(self.report(key.ended(LossReason::Fenced)));
            }
            Ok(Entry::Blocked(place)) => gate.wait(place).await.map_err(|e| self.report(e))?,
            // The snapshot has missed a commit. The function hasn't run yet, so the call can begin again.
            Err(error) if errors::is_conflict(&error) => gate.pause().await,
            Err(error) => {
                let failed = StepError::new(Step::Enter, error);
                let error = request::explain::<D>(&self.database.pool, failed).await;
                return Err(self.report(self.spec().failed(error)));
            }
        }
        Ok(None)
    }

    /// Checks the lock for the last time, right before `COMMIT`. From here on, its end doesn't stop the call (invariant 5).
    fn check_lock_before_commit(&self) -> Result<(), LockError> {
        check_held(self.lock)?;
        if self.is_whole_call {
            nesting::never_stop();
        }
        Ok(())
    }

    /// `unwritten` has the rows if the function has made its transaction read-only. That transaction has committed with its claim.
    async fn after_commit(&self, session: Option<&SessionInfo>, unwritten: Option<CommitRows>) {
        let pool = &self.database.pool;
        if let Some(rows) = unwritten {
            // If this fails, the claim stays. Later calls then get no value, but the function doesn't run again.
            drop(
                in_time(
                    reply_limit(self.lock),
                    request::commit_rows::<D>(pool, &rows),
                )
                .await,
            );
        }
        sweep::start_if_due::<D>(pool, session);
    }

    /// `Ok` if the call returns the function's output.
    async fn conclude(&self, failed: Option<StepError>) -> Result<(), LockError> {
        let cause = match failed {
            Some(failed) => Some(request::explain::<D>(&self.database.pool, failed).await),
            None => None,
        };
        let (spec, outcome) = (self.spec(), self.progress.outcome());
        errors::of_outcome(outcome, cause, &spec.key, spec.mode, self.once.is_some())
            .map_err(|error| self.report(error))
    }

    fn first(&self) -> &Acquisition {
        &self.lock.first().acquisition
    }

    fn spec(&self) -> &CallSpec {
        &self.first().spec
    }

    fn failed_at(&self, step: Step, error: DriverError) -> LockError {
        let error = StepError::new(step, error).explained(D::address(&self.database.pool), None);
        self.report(self.spec().failed(error))
    }

    /// Emits the event of a transaction that ends with this error.
    fn report(&self, error: LockError) -> LockError {
        let lock = self.first().subject();
        self.first().emit(&Event::TransactionFailed {
            lock,
            error: &error,
        });
        error
    }
}

/// Ends a transaction in which the function can't run. After some errors, its connection is closed instead.
async fn leave<D: Driver>(tx: OpenTransaction<'_, D>, error: Option<&DriverError>) {
    const READ_ONLY: &str = "25006";
    // A read-only connection is closed because its host name may lead to the primary again. It stays in its transaction until then, or a
    // pooler would keep the connection to the replica.
    if error.is_none_or(|error| error.is_from_server() && error.code() != READ_ONLY) {
        tx.leave().await;
    }
}

/// Whether this call may have a transaction here.
pub(crate) fn check(spec: &CallSpec) -> Result<(), LockError> {
    turns::check_outside(&spec.key, spec.mode)?;
    if !spec.sharing.is_alone() {
        let reason = "`transaction` requires an exclusive lock; remove `permits` or `read`";
        return Err(spec.misused(reason));
    }
    Ok(())
}
