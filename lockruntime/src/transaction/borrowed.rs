//! A connection from the user's pool, the transaction on it, and the three ways to end that transaction.
//!
//! The connection only returns to the pool through [`BorrowedConnection::give_back`], and only if its transaction has ended as expected.
//! In every other case, also if the call is dropped, it goes to the [`cleanup`] (invariant 9).

use std::time::Duration;

use tokio::runtime::Handle;

use super::cleanup::{self, TxInfo};
use super::driver::{Connection, Driver, DriverError};
use super::errors::{self, Step, StepError};
use super::limits::{self, in_time};
use super::outcome::{Progress, TxOutcome};
use super::sql::{self, CommitRows, TxId};
use super::turns;
use crate::call::nesting::{BRIEFLY, DroppedWork};
use crate::os::clock;

/// How long a call waits for a rollback before the cleanup takes over. The function may have left a statement that needs a cancellation.
const QUICK_ROLLBACK: Duration = Duration::from_secs(1);

/// A connection with its place in the pool.
pub(super) struct BorrowedConnection<D: Driver> {
    /// Only `None` once it is given back.
    pooled: Option<D::Pooled>,
    pool: D::Pool,
    /// The runtime of the connection. A call may be dropped outside of it.
    runtime: Handle,
    info: TxInfo,
    /// For each request.
    limit: Duration,
}

impl<D: Driver> BorrowedConnection<D> {
    pub(super) async fn acquire(
        pool: &D::Pool,
        progress: &Progress,
        limit: Duration,
    ) -> Result<Self, DriverError> {
        Ok(Self {
            pooled: Some(limits::acquire::<D>(pool, limit).await?),
            pool: pool.clone(),
            runtime: Handle::current(),
            info: TxInfo::new(progress.clone()),
            limit,
        })
    }

    pub(super) async fn begin(&mut self) -> Result<OpenTransaction<'_, D>, DriverError> {
        let pooled = self.pooled.as_mut().expect("it is there until the end");
        Ok(OpenTransaction {
            open: Some(in_time(self.limit, D::begin(pooled)).await?),
            info: &mut self.info,
            limit: self.limit,
        })
    }

    /// The connection, for requests that end their own transaction.
    pub(super) fn without_transaction(&mut self) -> (&mut dyn Connection, &mut TxInfo) {
        let pooled = self.pooled.as_mut().expect("it is there until the end");
        (pooled, &mut self.info)
    }

    /// Returns the connection to the pool if it is fit for that. Otherwise the cleanup gets it.
    pub(super) fn give_back(mut self) {
        if self.info.is_fit {
            self.pooled = None;
        }
    }

    /// Gives the connection back after the function's transaction, and records what is known of the outcome. `ended` is the result of
    /// [`OpenTransaction::commit`], or `Ok` after a rollback. Returns why the transaction couldn't commit, if it should have.
    pub(super) async fn give_back_after(
        mut self,
        mut ended: Result<(), StepError>,
    ) -> Option<StepError> {
        let (progress, mut limit) = (self.info.progress.clone(), self.limit);
        let is_commit_sent = progress.may_have_committed();
        if self.info.is_fit {
            // If the function has leaked a savepoint, the driver has ended only that savepoint, and reports a success.
            let (connection, info) = self.without_transaction();
            if let Err(error) = in_time(limit, sql::check_no_transaction(connection)).await {
                info.is_fit = false;
                if is_commit_sent {
                    ended = Err(StepError::of_commit(error));
                }
            }
        }
        self.give_back();
        match &ended {
            Ok(()) if is_commit_sent => progress.set(TxOutcome::Committed),
            Err(failed) if failed.step == Step::RefusedCommit => {
                progress.set(TxOutcome::RolledBack)
            }
            // The connection is broken, or was silent for the whole limit. The call doesn't wait that long again.
            Err(failed) if !failed.error.is_from_server() => limit = BRIEFLY,
            Ok(()) | Err(_) => {}
        }
        // The cleanup confirms the outcome, and frees the gate for the next holder.
        if !is_commit_sent {
            clock::within(limit, progress.ended()).await;
        }
        ended.err()
    }
}

impl<D: Driver> Drop for BorrowedConnection<D> {
    fn drop(&mut self) {
        if let Some(pooled) = self.pooled.take() {
            let info = std::mem::replace(&mut self.info, TxInfo::new(Progress::default()));
            cleanup::start::<D>(&self.runtime, self.pool.clone(), pooled, info);
        }
    }
}

/// The driver's transaction. Dropping it sends nothing, because the cleanup first has to ask whether it is still open.
pub(super) struct OpenTransaction<'c, D: Driver> {
    /// Only `None` once the driver ends it.
    open: Option<D::Open<'c>>,
    pub(super) info: &'c mut TxInfo,
    limit: Duration,
}

impl<'c, D: Driver> OpenTransaction<'c, D> {
    pub(super) fn connection(&mut self) -> &mut D::Open<'c> {
        self.open.as_mut().expect("it is there until the end")
    }

    fn take(&mut self) -> D::Open<'c> {
        self.open.take().expect("it is there until the end")
    }

    /// Ends a transaction whose function hasn't run.
    pub(super) async fn leave(mut self) {
        self.info.is_fit = in_time(self.limit, D::leave(self.take())).await.is_ok();
    }

    /// Runs the function. `claim` is written again if the function ends this transaction (invariant 8).
    pub(super) async fn run<R>(
        &mut self,
        id: TxId,
        claim: Option<CommitRows>,
        function: impl AsyncFnOnce(&mut D::Tx<'_>) -> R,
    ) -> R {
        (self.info.id, self.info.claim) = (Some(id), claim);
        self.info.progress.set(TxOutcome::Unconfirmed);
        turns::inside(function(D::tx(self.connection()))).await
    }

    /// Rolls the function's writes back. If anything is unusual, this leaves the rest to the cleanup.
    pub(super) async fn roll_back(mut self) {
        let connection = self.open.as_mut().expect("it is there until the end");
        if connection.has_unsent_rollback() {
            return;
        }
        let asks = cleanup::ask(connection, self.info);
        let is_as_expected = clock::within(QUICK_ROLLBACK, asks).await == Some(true);
        if is_as_expected && self.info.progress.outcome() == TxOutcome::RolledBack {
            self.info.is_fit = in_time(self.limit, D::roll_back(self.take())).await.is_ok();
        }
    }

    /// Replaces the claim by these rows. Returns `false`, and writes nothing, if the function has made the transaction read-only.
    pub(super) async fn write(&mut self, id: TxId, rows: &CommitRows) -> Result<bool, StepError> {
        let written = in_time(self.limit, rows.write(self.connection(), id)).await;
        written.map_err(|error| self.cannot_commit(error))
    }

    /// For a transaction without rows: checks that it is still the same one, and that none of its statements has failed.
    pub(super) async fn check(&mut self, id: TxId) -> Result<(), StepError> {
        let checked = in_time(self.limit, sql::check_before_commit(self.connection(), id)).await;
        checked.map_err(|error| self.cannot_commit(error))
    }

    fn cannot_commit(&self, error: DriverError) -> StepError {
        // This error may have aborted a transaction that the function has begun. The cleanup would take that for an ordinary failure.
        if errors::shows_other_transaction(&error) {
            self.info.progress.confirm(TxOutcome::EndedByFunction);
        }
        StepError::new(Step::Finish, error)
    }

    /// Sends `COMMIT`.
    pub(super) async fn commit(mut self) -> Result<(), StepError> {
        self.info.progress.set(TxOutcome::InDoubt);
        let committed = in_time(self.limit, D::commit(self.take())).await;
        self.info.is_fit = committed.is_ok();
        committed.map_err(StepError::of_commit)
    }
}

impl<D: Driver> Drop for OpenTransaction<'_, D> {
    fn drop(&mut self) {
        self.open.take().into_iter().for_each(D::abandon);
    }
}
