//! Errors of a client as errors of this library, with what to do about them.

use super::DriverError;
use crate::error::{BackendError, BackendErrorKind as Kind};
use crate::schema::sqlstate::{ABORTED, APPLY, OUT_OF_MEMORY, READ_ONLY, Task};

/// `what` says what hasn't happened.
pub(super) fn explain_error(what: &str, task: Task, error: DriverError) -> BackendError {
    error.explained(&format!("PostgreSQL: {what}"), |error| {
        if error.is_about_prepared_statement() {
            let advice = "if your pooler doesn't support prepared statements, build the manager \
                with `cache_statements(false)`";
            return (Kind::Protocol, advice.to_owned());
        }
        let unknown = if error.may_be_outage() {
            Kind::NotReady
        } else {
            Kind::Protocol
        };
        let known = error.meaning(task, None);
        let (kind, usual) = known.unwrap_or((unknown, String::new()));
        let advice = match error.code {
            READ_ONLY => "`within` writes a row for the key, so it needs a transaction that isn't \
                read-only, on the primary",
            ABORTED => "an earlier statement in this transaction failed: return that error, or \
                        run the statement in a savepoint",
            OUT_OF_MEMORY => {
                "each key holds an advisory lock until the transaction ends, so commit in batches \
                 of a few hundred keys, or raise max_locks_per_transaction"
            }
            _ if error.is_conflict() => "roll back, and retry the whole transaction",
            _ if error.lacks_schema() => &format!(
                "`within` needs the schema `lockruntime`: add the library's file within.sql to your migrations; `lockctl schema --within` prints \
                 it. If you use the numbered migrations, apply migration 4: as the schema's owner, run `{APPLY}`"
            ),
            _ => &usual,
        };
        (kind, advice.to_owned())
    })
}

/// The client reports no open transaction after the function. sqlx also does so after a `begin()`
/// that has failed, and its `commit()` then sends nothing and says `Ok`.
pub(super) fn ended_by_client() -> BackendError {
    let message = "the function ended its own transaction, or its connection was lost, so its \
                   writes may be partially committed; check them. A function must not commit or \
                   roll back. sqlx also abandons the transaction if a `begin()` is cancelled or \
                   fails, as it does on a dead connection";
    BackendError::new(Kind::Protocol, message)
}
