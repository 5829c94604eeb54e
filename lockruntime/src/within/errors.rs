//! Errors of a client as errors of this library, with what to do about them.

use super::DriverError;
use crate::error::{BackendError, BackendErrorKind as Kind};
use crate::schema::sqlstate::{APPLY, Task};

/// `what` says what hasn't happened.
pub(super) fn explained(what: &str, task: Task, error: DriverError) -> BackendError {
    error.explained(&format!("PostgreSQL: {what}"), |error| {
        let known = error.meaning(task, "the transaction's role");
        let (kind, usual) = known.unwrap_or((Kind::Protocol, String::new()));
        let advice = match error.code {
            "25006" => "`within` writes the key's row, so it needs a transaction that isn't read-only, on the primary",
            "25P02" => "an earlier statement of this transaction has failed: return that error, or run the statement in a savepoint",
            "40001" | "40P01" => "roll back, and repeat the whole transaction",
            "26000" | "42P05" => "if your pooler has no prepared statements, build the manager with `cache_statements(false)`",
            "3F000" | "42P01" | "42883" => &format!(
                "`within` needs the schema `lockruntime` with migration 4: as its owner, run `{APPLY}`, or call `lockruntime::within::migrate`"
            ),
            _ => &usual,
        };
        (kind, advice.to_owned())
    })
}
