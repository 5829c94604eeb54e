//! What PostgreSQL's error codes mean, and what to do about them. The storage `postgres://`, `transaction` and `within` share this table.

use super::{FOR_BACKEND, MIGRATIONS};
use crate::error::BackendErrorKind as Kind;

/// The command that applies the schema. With psql's `-1`, the tables would stay locked until a
/// `COMMIT` arrives, so it lets the server commit each statement.
pub(crate) const APPLY: &str = r#"lockctl schema | psql -v ON_ERROR_STOP=1 "$DATABASE_URL""#;
/// The command that restores the schema's tables and functions.
pub(crate) const REAPPLY: &str =
    r#"lockctl schema --reapply | psql -v ON_ERROR_STOP=1 "$DATABASE_URL""#;

/// The transaction is read-only.
pub(crate) const READ_ONLY: &str = "25006";
/// An earlier statement has aborted the transaction.
#[cfg(feature = "transaction")]
pub(crate) const ABORTED: &str = "25P02";
/// The statement needs a transaction, and none is open.
#[cfg(feature = "transaction")]
pub(crate) const NO_TRANSACTION: &str = "25P01";
/// Our functions raise this if the call's transaction has ended, or its claim is gone.
#[cfg(feature = "transaction")]
pub(crate) const OTHER_TRANSACTION: &str = "2D000";
/// The server's memory is full, or its table of locks.
pub(crate) const OUT_OF_MEMORY: &str = "53200";

/// What the statement that failed was for. The advice depends on it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Task {
    LogIn,
    Migrate,
    Use,
    #[cfg(feature = "transaction")]
    Read,
}

/// An error that the server or a pooler has sent.
pub(crate) struct ServerError<'a> {
    pub(crate) code: &'a str,
    pub(crate) message: &'a str,
}

impl ServerError<'_> {
    /// The first two characters of the code.
    pub(crate) fn class(&self) -> &str {
        self.code.get(..2).unwrap_or_default()
    }

    /// Whether the server or a pooler has refused the user, the password, or a connection with or without TLS.
    pub(crate) fn is_refused_login(&self) -> bool {
        let of_pooler = [
            "authentication failed",
            "no such user",
            "login rejected",
            "SSL required",
        ];
        let says = |words: &&str| self.message.contains(words);
        self.class() == "28" || self.code == "08P01" && of_pooler.iter().any(says)
    }

    /// Whether the transaction was already aborted, or has lost against another one, which includes
    /// a `lock_timeout`. A healthy database sends these too.
    #[cfg(feature = "transaction")]
    pub(crate) fn is_callers_fault(&self) -> bool {
        self.is_conflict() || matches!(self.code, ABORTED | "55P03")
    }

    /// Whether the schema, a table, a column or a function doesn't exist.
    pub(crate) fn lacks_schema(&self) -> bool {
        matches!(self.code, "3F000" | "42P01" | "42703" | "42883")
    }

    /// The function that the role may not call, unless it is one of our schema's.
    fn find_denied_builtin(&self) -> Option<&str> {
        let name = self
            .message
            .strip_prefix("permission denied for function ")?;
        let definition = format!("FUNCTION lockruntime.{name}(");
        let is_ours = MIGRATIONS.iter().any(|it| it.sql.contains(&definition));
        (!is_ours).then_some(name)
    }

    /// Whether a prepared statement is missing, exists already, or is that of another client. A pooler without them causes all three.
    pub(crate) fn is_about_prepared_statement(&self) -> bool {
        matches!(self.code, "26000" | "42P05")
            || self.code == "08P01" && self.message.starts_with("bind message")
    }

    /// The error's kind, and advice, which may be empty. `None` for a code that says nothing about the library's needs: its meaning
    /// depends on whose statement has failed.
    pub(crate) fn meaning(&self, task: Task, role: Option<&str>) -> Option<(Kind, String)> {
        let role = grantee(role);
        let of_pooler = |start: &str| self.code == "08P01" && self.message.starts_with(start);
        let (kind, advice): (Kind, &str) = match (self.code, self.class()) {
            ("42501", _) if self.message.contains("row-level security") => (
                Kind::Permission,
                "the role must be able to read and write all rows in the schema `lockruntime`: \
                 disable row-level security on its tables, or add a policy with USING (true)",
            ),
            ("42501", _) => (
                Kind::Permission,
                &match task {
                    Task::LogIn => "grant the role CONNECT on the database".to_owned(),
                    Task::Migrate => format!(
                        "as the database's owner, run `{APPLY}`, and grant this role USAGE on the \
                         schema and SELECT on lockruntime.migrations"
                    ),
                    _ if self.message.contains("pg_locks") => {
                        format!("as a superuser, run: GRANT SELECT ON pg_locks TO {role};")
                    }
                    _ if let Some(function) = self.find_denied_builtin() => format!(
                        "if that function is overloaded, add the argument types that psql's \\df \
                         shows, and as a superuser in this database, run: GRANT EXECUTE ON \
                         FUNCTION {function} TO {role};"
                    ),
                    #[cfg(feature = "transaction")]
                    Task::Read => format!(
                        "as the schema's owner, run: GRANT USAGE ON SCHEMA lockruntime TO {role}; GRANT SELECT ON ALL TABLES IN SCHEMA \
                         lockruntime TO {role};"
                    ),
                    Task::Use => format!(
                        "as the schema's owner, run: GRANT USAGE ON SCHEMA lockruntime TO {role}; GRANT SELECT, INSERT, UPDATE, DELETE ON \
                         ALL TABLES IN SCHEMA lockruntime TO {role}; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA lockruntime TO {role};"
                    ),
                },
            ),
            _ if self.lacks_schema() => (
                Kind::Unsupported,
                &format!(
                    "the schema `lockruntime` is missing or too old (postgres:// needs migration \
                     {FOR_BACKEND}): as its owner, run `{APPLY}`, or call \
                     `lockruntime::transaction::migrate` or \
                     `lockruntime::backend::postgres::migrate`. If part of the schema was dropped, \
                     see `lockctl schema --help`"
                ),
            ),
            ("3D000", _) => (
                Kind::Unsupported,
                "specify an existing database in the URL: postgres://user@host/database",
            ),
            (READ_ONLY, _) => (
                Kind::ReadOnly,
                "use the address of the primary, and don't set default_transaction_read_only for \
                 this role",
            ),
            ("53300", _) => (
                Kind::NotReady,
                "raise max_connections or the role's CONNECTION LIMIT, use a connection pooler, \
                 or lower your pool's size or `connections` in the lock URL",
            ),
            (OUT_OF_MEMORY, _) => (
                Kind::OutOfMemory,
                "check the server's memory; each key takes one advisory lock, so use fewer keys in one call, or raise \
                 max_locks_per_transaction, which must be at least 64",
            ),
            ("53100", _) => (Kind::OutOfMemory, "free up disk space on the server"),
            ("57014" | "55P03", _) => (Kind::Timeout, ""),
            ("57P03", _) | (_, "40" | "53" | "58") => (Kind::NotReady, ""),
            _ if self.is_refused_login() => (
                Kind::Permission,
                "check the user and the password, and the server's pg_hba.conf",
            ),
            // PgBouncer has one code for all of its errors
            _ if of_pooler("no more connections") => (
                Kind::NotReady,
                "raise the pooler's max_client_conn, or lower your pool's size or `connections` \
                 in the lock URL",
            ),
            _ if of_pooler("unsupported startup")
                && self.message.contains("extra_float_digits") =>
            {
                (
                    Kind::Unsupported,
                    "sqlx sends this parameter: add `ignore_startup_parameters = \
                     extra_float_digits` to pgbouncer.ini, or set \
                     `PgConnectOptions::extra_float_digits(None)`",
                )
            }
            _ if of_pooler("unsupported startup") => {
                (Kind::Unsupported, "remove `options` from the URL")
            }
            _ if of_pooler("no such database") => (
                Kind::Unsupported,
                "specify a database that is configured in the pooler",
            ),
            // the server has ended the connection
            ("25P03" | "25P04", _) | (_, "08" | "57") => (Kind::Unreachable, ""),
            _ => return None,
        };
        Some((kind, advice.to_owned()))
    }
}

#[cfg(feature = "transaction")]
impl ServerError<'_> {
    /// A snapshot that is too old, or a deadlock. The server has rolled back, and another attempt may succeed.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self.code, "40001" | "40P01")
    }

    /// Whether a statement of the library that has failed with an unknown code may pass later. Proxies send such codes for an outage. The
    /// other classes blame the statement, its data or its transaction.
    pub(crate) fn may_be_outage(&self) -> bool {
        !matches!(self.class(), "0A" | "22" | "23" | "25" | "2D" | "42" | "P0")
    }

    /// Whether the server or a pooler closes the connection after this error.
    pub(crate) fn ends_connection(&self) -> bool {
        let kind = self.meaning(Task::Use, None).map(|(kind, _)| kind);
        kind == Some(Kind::Unreachable) && !self.is_about_prepared_statement()
    }
}

/// The role in a `GRANT`, or a placeholder if the role isn't known.
pub(crate) fn grantee(role: Option<&str>) -> String {
    role.map_or_else(|| "<your role>".to_owned(), identifier)
}

/// A name as an identifier of SQL.
pub(crate) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
