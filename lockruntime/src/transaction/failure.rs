//! Errors of sqlx as errors of this library, with what to do about them.

use sqlx::PgPool;

use crate::error::{BackendError, BackendErrorKind as Kind};

/// The error's SQLSTATE. Empty if it isn't from the server.
pub(super) fn code(error: &sqlx::Error) -> String {
    let code = error.as_database_error().and_then(|error| error.code());
    code.unwrap_or_default().into_owned()
}

/// A snapshot that is too old, or a deadlock. The server has rolled back, and another attempt may succeed.
pub(super) fn is_conflict(error: &sqlx::Error) -> bool {
    matches!(&*code(error), "40001" | "40P01")
}

/// Whether this reply to `COMMIT` shows that the server has rolled back. Class 23 has the deferred constraints.
pub(super) fn is_refusal(error: &sqlx::Error) -> bool {
    is_conflict(error) || code(error).starts_with("23")
}

/// Whether `finish` found that the function has run `COMMIT` or `ROLLBACK`.
pub(super) fn was_ended(error: &sqlx::Error) -> bool {
    code(error) == "2D000"
}

/// The error of a statement of this library. `step` says what failed.
pub(super) fn of(pool: &PgPool, step: &str, error: sqlx::Error) -> BackendError {
    let advice = match &*code(&error) {
        "3F000" | "42P01" | "42883" => "the schema `lockruntime` is missing or too old: run `lockctl schema | psql -v ON_ERROR_STOP=1 \
             \"$DATABASE_URL\"`, or call `lockruntime::transaction::migrate`"
            .to_owned(),
        "42501" => format!(
            "as the schema's owner, run: GRANT USAGE ON SCHEMA lockruntime TO {role}; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES \
             IN SCHEMA lockruntime TO {role}; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA lockruntime TO {role};",
            role = role(pool)
        ),
        "25P02" => "the function returned `Ok` after one of its statements had failed: return that error, or run the statement in a \
             savepoint with `tx.begin()`"
            .to_owned(),
        "53200" => "each key takes one advisory lock: use fewer keys, or raise max_locks_per_transaction".to_owned(),
        "25006" => "connect the pool to the primary".to_owned(),
        _ => String::new(),
    };
    advised(pool, step, error, &advice)
}

/// The error of a statement after the function has ended its transaction.
pub(super) fn of_ended(pool: &PgPool, step: &str, error: sqlx::Error) -> BackendError {
    let advice = "the function must not run COMMIT, ROLLBACK or RESET ALL: return `Ok` to commit, and `Err` to roll back";
    advised(pool, step, error, advice)
}

/// The error of an eviction.
pub(super) fn of_eviction(pool: &PgPool, error: sqlx::Error) -> BackendError {
    let step = "an earlier holder's open transaction couldn't be ended";
    if code(&error) != "42501" {
        return of(pool, step, error);
    }
    let advice = format!(
        "use one role in all replicas, or run: GRANT pg_signal_backend TO {} (not enough if the other role is a superuser); to wait instead, use `Database::evict(false)`",
        role(pool)
    );
    advised(pool, step, error, &advice)
}

/// The error of a migration.
pub(super) fn of_migration(pool: &PgPool, error: sqlx::Error) -> BackendError {
    let advice = match &*code(&error) {
        "42501" => {
            "as the database's owner, run `lockctl schema | psql -v ON_ERROR_STOP=1 \"$DATABASE_URL\"`, and give this role SELECT on \
             lockruntime.migrations"
        }
        _ => "",
    };
    advised(pool, "the schema wasn't migrated", error, advice)
}

/// An error that sqlx hasn't reported.
pub(super) fn new(pool: &PgPool, kind: Kind, message: &str) -> BackendError {
    let options = pool.connect_options();
    let (host, port) = (options.get_host(), options.get_port());
    BackendError::new(kind, format!("PostgreSQL at {host}:{port}: {message}"))
}

fn advised(pool: &PgPool, step: &str, error: sqlx::Error, advice: &str) -> BackendError {
    // sqlx would add a line number of the server's source code
    let cause = (error.as_database_error())
        .map_or_else(|| error.to_string(), |error| error.message().to_owned());
    let separator = if advice.is_empty() { "" } else { "; " };
    let message = format!("{step}: {cause}{separator}{advice}");
    new(pool, kind(&error), &message).with_source(error)
}

fn kind(error: &sqlx::Error) -> Kind {
    if matches!(error, sqlx::Error::Io(_) | sqlx::Error::PoolClosed) {
        return Kind::Unreachable;
    } else if matches!(error, sqlx::Error::PoolTimedOut) {
        return Kind::Timeout;
    } else if matches!(error, sqlx::Error::Tls(_)) {
        return Kind::Tls;
    } else if is_conflict(error) {
        return Kind::NotReady;
    }
    let code = code(error);
    match (&*code, code.get(..2).unwrap_or_default()) {
        ("42501", _) | (_, "28") => Kind::Permission,
        ("3F000" | "42P01" | "42883", _) => Kind::Unsupported,
        ("25006", _) => Kind::ReadOnly,
        ("57014" | "55P03", _) => Kind::Timeout,
        ("53200", _) => Kind::OutOfMemory,
        ("57P03", _) | (_, "53" | "58") => Kind::NotReady,
        // the server has ended the connection
        ("25P03" | "25P04", _) | (_, "08" | "57") => Kind::Unreachable,
        _ => Kind::Protocol,
    }
}

/// The pool's role, as an identifier of SQL.
fn role(pool: &PgPool) -> String {
    let options = pool.connect_options();
    format!("\"{}\"", options.get_username().replace('"', "\"\""))
}
