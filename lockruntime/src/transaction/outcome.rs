//! How a transaction has ended, as far as its call knows.

use std::mem::DropGuard;
use std::sync::Arc;

use tokio::sync::watch;

use crate::backend::BoxFuture;
use crate::call::nesting::{self, DroppedWork};
use crate::error::{BackendError, BackendErrorKind as Kind};

/// What became of the writes of a transaction's function.
///
/// ```text
///         the function begins                COMMIT is sent            a reply, or settling
/// NotRun --------------------> Unconfirmed ----------------> InDoubt ----------------------> Committed, or RolledBack
///                                   |
///                                   +--> the server says: RolledBack, or EndedByFunction
/// ```
///
/// A call can end in each of these states.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum TxOutcome {
    /// The function hasn't begun, so there are no writes.
    #[default]
    NotRun,
    /// The call hasn't sent `COMMIT`, so the writes roll back. But the server hasn't confirmed that the function has left them uncommitted.
    Unconfirmed,
    /// None of the writes has committed, and none will.
    RolledBack,
    /// The function has sent `COMMIT` or `ROLLBACK` itself, so some writes may have committed without the others.
    EndedByFunction,
    /// The call has sent `COMMIT`, and doesn't know whether the server has executed it.
    InDoubt,
    /// All writes have committed.
    Committed,
}

/// The outcome of one transaction. The call, the cleanup and the locked functions around the call share it.
#[derive(Clone, Default)]
pub(crate) struct Progress(watch::Sender<State>);

#[derive(Clone, Copy, Default)]
struct State {
    outcome: TxOutcome,
    /// How many connections of the call the cleanup still has.
    cleanups: usize,
}

impl Progress {
    pub(super) fn outcome(&self) -> TxOutcome {
        self.0.borrow().outcome
    }

    pub(crate) fn has_function_begun(&self) -> bool {
        self.outcome() != TxOutcome::NotRun
    }

    /// Whether the call has sent `COMMIT`, and that hasn't turned out to have failed.
    pub(super) fn may_have_committed(&self) -> bool {
        matches!(self.outcome(), TxOutcome::InDoubt | TxOutcome::Committed)
    }

    pub(super) fn set(&self, outcome: TxOutcome) {
        self.0.send_modify(|state| state.outcome = outcome);
    }

    /// Records what the server says about an unconfirmed transaction. The first answer stands: the library ends the transaction after it,
    /// and a later answer would blame the function for that.
    pub(super) fn confirm(&self, answer: TxOutcome) {
        self.0.send_modify(|state| {
            if state.outcome == TxOutcome::Unconfirmed {
                state.outcome = answer;
            }
        });
    }

    pub(super) fn cleanup_begins(&self) {
        self.0.send_modify(|state| state.cleanups += 1);
    }

    pub(super) fn cleanup_ends(&self) {
        self.0.send_modify(|state| state.cleanups -= 1);
    }

    /// When the returned value is dropped, the locked functions around the call learn of this transaction. If one of them is stopped, its
    /// error then says whether writes may have committed. If one is dropped, it keeps its lock until the cleanup is over.
    pub(super) fn tell_callers_at_end(&self) -> impl Drop + use<> {
        DropGuard::new(self.clone(), |progress| {
            // A retry of a caller would commit these writes again, so its decline must be stored.
            if progress.outcome() == TxOutcome::Committed {
                nesting::marked_calls().for_each(|call| call.effects.count_inner());
            }
            if !progress.is_harmless() {
                nesting::leave_behind(&(Arc::new(progress) as _));
            }
        })
    }
}

impl State {
    /// Whether the cleanup may still find out something about the function, or write its claim again.
    fn needs_waiting(self) -> bool {
        use TxOutcome::{EndedByFunction, RolledBack, Unconfirmed};
        self.cleanups > 0 && matches!(self.outcome, Unconfirmed | RolledBack | EndedByFunction)
    }
}

impl DroppedWork for Progress {
    fn is_running(&self) -> bool {
        self.0.borrow().needs_waiting()
    }

    fn ended(&self) -> BoxFuture<()> {
        let mut state = self.0.subscribe();
        Box::pin(async move { drop(state.wait_for(|state| !state.needs_waiting()).await) })
    }

    fn doubt(&self) -> Option<BackendError> {
        match self.outcome() {
            TxOutcome::EndedByFunction => Some(ended_by_function()),
            TxOutcome::InDoubt => Some(stopped_during_commit()),
            TxOutcome::NotRun
            | TxOutcome::Unconfirmed
            | TxOutcome::RolledBack
            | TxOutcome::Committed => None,
        }
    }
}

pub(crate) fn ended_by_function() -> BackendError {
    let message = "the function ended its own transaction, so its writes may be partially \
                   committed; check them. A function must not run COMMIT or ROLLBACK, and with \
                   sqlx it must not continue after cancelling a `begin()`";
    BackendError::new(Kind::Protocol, message)
}

fn stopped_during_commit() -> BackendError {
    let message = "the function was stopped before the outcome of a COMMIT was known";
    BackendError::new(Kind::Timeout, message)
}
