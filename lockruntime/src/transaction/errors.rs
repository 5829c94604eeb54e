//! Errors of a driver as errors of this library, with what to do about them.

use super::driver::DriverError;
use super::outcome::{TxOutcome, ended_by_function};
use super::sql;
use crate::error::{BackendError, BackendErrorKind as Kind, LockError};
use crate::key::LockKey;
use crate::options::Mode;
use crate::schema::sqlstate::{ServerError, Task, grantee};

/// The result of a call whose function has returned. `cause` says why its transaction couldn't commit, if it should have.
pub(super) fn of_outcome(
    outcome: TxOutcome,
    cause: Option<BackendError>,
    key: &LockKey,
    mode: Mode,
    has_once: bool,
) -> Result<(), LockError> {
    let unknown = |source: BackendError, once| LockError::CommitUnknown {
        key: key.clone(),
        mode,
        source: source.about(key),
        once,
    };
    Err(match (outcome, cause) {
        // The writes may be half done, so not even `once` makes a retry succeed.
        (TxOutcome::EndedByFunction, _) => unknown(ended_by_function(), false),
        (TxOutcome::Committed, _) | (_, None) => return Ok(()),
        (TxOutcome::InDoubt, Some(cause)) => unknown(cause, has_once),
        (_, Some(cause)) => LockError::from_backend(key.clone(), mode, cause.rolled_back()),
    })
}

/// The error of a driver, and what it has interrupted.
pub(super) struct StepError {
    pub(super) step: Step,
    pub(super) error: DriverError,
}

/// What has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Connect,
    Enter,
    Evict,
    Finish,
    Commit,
    RefusedCommit,
    Migrate,
    Result,
    /// A request that only reads.
    Read,
    #[cfg_attr(
        not(all(feature = "cli", feature = "sqlx-0_9")),
        expect(dead_code, reason = "only lockctl sends such requests")
    )]
    Upkeep,
}

impl Step {
    fn text(self) -> &'static str {
        match self {
            Self::Connect => "failed to get a connection from the pool",
            Self::Enter => "failed to begin the transaction",
            Self::Evict => "failed to terminate an earlier holder's open transaction",
            Self::Finish => "failed to record the call's outcome",
            Self::Commit => "COMMIT wasn't confirmed",
            Self::RefusedCommit => "COMMIT was rejected",
            Self::Migrate => "failed to migrate the schema",
            Self::Result => "failed to access the stored result",
            Self::Read | Self::Upkeep => "a query failed",
        }
    }

    /// Whether an error that the table of codes doesn't know may pass. Proxies send such codes for an outage.
    fn may_pass(self, error: &ServerError<'_>) -> bool {
        match self {
            Self::Connect => true,
            // the function's own triggers and constraints run here, and may raise any code
            Self::Finish | Self::Commit | Self::RefusedCommit => {
                matches!(error.class(), "55" | "XX")
            }
            Self::Enter
            | Self::Evict
            | Self::Migrate
            | Self::Result
            | Self::Read
            | Self::Upkeep => error.may_be_outage(),
        }
    }
}

/// A snapshot that is too old, or a deadlock. The server has rolled back, and another attempt may succeed.
pub(crate) fn is_conflict(error: &DriverError) -> bool {
    error
        .of_the_server()
        .is_some_and(|error| error.is_conflict())
}

/// Whether this reply to the last statement before `COMMIT` shows that the connection has left the call's transaction.
pub(super) fn shows_other_transaction(error: &DriverError) -> bool {
    matches!(error.code(), sql::NO_TRANSACTION | sql::OTHER_TRANSACTION)
}

impl StepError {
    pub(super) fn new(step: Step, error: DriverError) -> Self {
        Self { step, error }
    }

    /// Some errors of `COMMIT` show that nothing was committed. Deferred constraints and triggers raise the classes 22, 23 and P0.
    /// Any other error leaves that open.
    pub(super) fn of_commit(error: DriverError) -> Self {
        let code = error.code();
        match is_conflict(&error)
            || matches!(code.get(..2), Some("22" | "23" | "P0"))
            || code == sql::OPEN_SAVEPOINT
        {
            true => Self::new(Step::RefusedCommit, error),
            false => Self::new(Step::Commit, error),
        }
    }

    /// The error for the user, with the server's address and advice. `role` is the role that lacks a right, if that is known.
    pub(super) fn explained(self, address: Option<String>, role: Option<&str>) -> BackendError {
        let Self { step, error } = self;
        let at = address.map_or(String::new(), |address| format!(" at {address}"));
        let context = format!("PostgreSQL{at}: {}", step.text());
        error.explained(&context, |error| judge(step, error, role))
    }
}

fn judge(step: Step, error: &ServerError<'_>, role: Option<&str>) -> (Kind, String) {
    let task = match step {
        Step::Connect => Task::LogIn,
        Step::Migrate => Task::Migrate,
        Step::Read => Task::Read,
        Step::Enter
        | Step::Evict
        | Step::Finish
        | Step::Commit
        | Step::RefusedCommit
        | Step::Result
        | Step::Upkeep => Task::Use,
    };
    let unknown = if step.may_pass(error) {
        Kind::NotReady
    } else {
        Kind::Protocol
    };
    let (kind, advice) = error
        .meaning(task, role)
        .unwrap_or((unknown, String::new()));
    let advice = match (step, error.code) {
        (Step::Finish, sql::ABORTED) => {
            "the function returned `Ok` after one of its statements had failed: return that error, or run the statement in a savepoint".to_owned()
        }
        (Step::RefusedCommit, sql::OPEN_SAVEPOINT) => "the function left a savepoint open; commit it or roll it back".to_owned(),
        (Step::Evict, "42501") if !error.message.contains("lockruntime") => format!(
            "use the same role in all instances of your service, or run: GRANT pg_signal_backend \
             TO {} (not enough if the other role is a superuser); to wait instead, use \
             `Database::evict(false)`",
            grantee(role)
        ),
        (_, "42501") if error.message.contains("row-level security") => {
            "as the table's owner, run: ALTER TABLE lockruntime.commits DISABLE ROW LEVEL SECURITY".to_owned()
        }
        _ => advice,
    };
    (kind, advice)
}
