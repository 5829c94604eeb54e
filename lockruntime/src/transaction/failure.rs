//! Errors of a driver as errors of this library, with what to do about them.

use super::driver::{Cause, Driver, DriverError};
use super::requests;
use crate::acquisition::{Acquisition, CallSpec};
use crate::call::nesting::BRIEFLY;
use crate::clock;
use crate::error::{BackendError, BackendErrorKind as Kind, LockError};
use crate::schema::sqlstate::{ServerError, Task, identifier};
use crate::telemetry::Event;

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
}

impl Step {
    fn text(self) -> &'static str {
        match self {
            Self::Connect => "the pool has no connection",
            Self::Enter => "the transaction couldn't begin",
            Self::Evict => "an earlier holder's open transaction couldn't be ended",
            Self::Finish => "nothing was recorded",
            Self::Commit => "COMMIT wasn't confirmed",
            Self::RefusedCommit => "COMMIT was refused",
            Self::Migrate => "the schema wasn't migrated",
            Self::Result => "the result wasn't reached",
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
            Self::Enter | Self::Evict | Self::Migrate | Self::Result => !matches!(
                error.class(),
                "0A" | "22" | "23" | "25" | "2D" | "42" | "P0"
            ),
        }
    }
}

/// A snapshot that is too old, or a deadlock. The server has rolled back, and another attempt may succeed.
pub(super) fn is_conflict(error: &DriverError) -> bool {
    matches!(error.code(), "40001" | "40P01")
}

/// Whether this reply to `COMMIT` shows that nothing was committed. Class 23 has the deferred constraints.
pub(super) fn is_refusal(error: &DriverError) -> bool {
    is_conflict(error) || error.code().starts_with("23") || error.code() == "3B001"
}

/// Like [`new`], but asks the server for the role that lacks a right. The caller must hold no connection of the pool.
pub(super) async fn of<D: Driver>(pool: &D::Pool, step: Step, error: DriverError) -> BackendError {
    let role = match error.code() {
        "42501" => clock::within(BRIEFLY, requests::role::<D>(pool)).await,
        _ => None,
    };
    let role = role.and_then(Result::ok).flatten();
    explained(D::address(pool), step, error, role.as_deref())
}

/// The error of a request of this library.
pub(super) fn new<D: Driver>(pool: &D::Pool, step: Step, error: DriverError) -> BackendError {
    explained(D::address(pool), step, error, None)
}

fn explained(
    address: Option<String>,
    step: Step,
    error: DriverError,
    role: Option<&str>,
) -> BackendError {
    let (kind, advice) = match &error.cause {
        Cause::Client(kind) => (*kind, String::new()),
        Cause::Server(code) => {
            let message = &error.message;
            judge(
                step,
                &ServerError { code, message },
                role.unwrap_or("your pool's role"),
            )
        }
    };
    let at = address.map_or(String::new(), |address| format!(" at {address}"));
    let separator = if advice.is_empty() { "" } else { "; " };
    let message = format!(
        "PostgreSQL{at}: {}: {}{separator}{advice}",
        step.text(),
        error.message
    );
    let told = BackendError::new(kind, message);
    match error.source {
        Some(source) => told.with_source(source),
        None => told,
    }
}

fn judge(step: Step, error: &ServerError<'_>, role: &str) -> (Kind, String) {
    let task = match step {
        Step::Connect => Task::LogIn,
        Step::Migrate => Task::Migrate,
        Step::Enter
        | Step::Evict
        | Step::Finish
        | Step::Commit
        | Step::RefusedCommit
        | Step::Result => Task::Use,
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
        (Step::Finish, "25P02") => {
            "the function returned `Ok` after one of its statements had failed: return that error, or run the statement in a savepoint".to_owned()
        }
        (Step::RefusedCommit, "3B001") => "the function has left a savepoint open; commit it or roll it back".to_owned(),
        (Step::Evict, "42501") if !error.message.contains("lockruntime") => format!(
            "use one role in all replicas, or run: GRANT pg_signal_backend TO {} (not enough if the other role is a superuser); to wait \
             instead, use `Database::evict(false)`",
            identifier(role)
        ),
        (_, "42501") if error.message.contains("row-level security") => {
            "run: ALTER TABLE lockruntime.commits DISABLE ROW LEVEL SECURITY".to_owned()
        }
        _ => advice,
    };
    (kind, advice)
}

/// The error of a call that couldn't find out whether it has committed.
pub(super) fn unknown(spec: &CallSpec, source: BackendError, once: bool) -> LockError {
    let (key, mode) = (spec.key.clone(), spec.mode);
    let source = source.about(&key);
    LockError::CommitUnknown {
        key,
        mode,
        source,
        once,
    }
}

/// Emits the event of a transaction that ends with this error.
pub(super) fn report(acquisition: &Acquisition, error: LockError) -> LockError {
    let lock = acquisition.subject();
    acquisition.emit(&Event::TransactionFailed {
        lock,
        error: &error,
    });
    error
}
