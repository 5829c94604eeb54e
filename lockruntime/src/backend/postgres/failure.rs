//! Errors of the driver and the server as errors of this library, with what to do about them.

use std::error::Error as _;

use tokio_postgres::error::{DbError, Severity};

use crate::error::{BackendError, BackendErrorKind as Kind};

/// Why a request has no reply.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) error: BackendError,
    /// The request may have been executed, or may still be.
    pub(super) in_doubt: bool,
}

impl Failure {
    pub(super) fn again(&self) -> Self {
        Self {
            error: self.error.again(),
            in_doubt: self.in_doubt,
        }
    }
}

impl From<Failure> for BackendError {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

/// The two ends of a connection, for errors.
#[derive(Clone)]
pub(super) struct Peer {
    pub(super) address: String,
    pub(super) role: String,
    /// The connection applies migrations, which needs other rights.
    pub(super) migrates: bool,
}

pub(super) fn at(address: &str, kind: Kind, message: &str) -> BackendError {
    BackendError::new(kind, format!("PostgreSQL at {address}: {message}"))
}

const APPLY_SCHEMA: &str = "the schema `lockruntime` is missing or too old: run `lockctl schema | psql --single-transaction \
    \"$DATABASE_URL\"`, or call `lockruntime::backend::postgres::migrate`";
const MIGRATE_AS_OWNER: &str = "as the database's owner, run `lockctl schema | psql --single-transaction \"$DATABASE_URL\"`, and give \
    this role SELECT on lockruntime.migrations";
pub(super) const USE_PRIMARY: &str = "give the address of the primary, or of all servers (postgres://host1,host2/database), and don't \
    set default_transaction_read_only for this role";
const FEWER_CONNECTIONS: &str = "raise max_connections or the role's CONNECTION LIMIT, put a pooler in front, or lower `connections` in \
    the URL";

impl Peer {
    pub(super) fn error(&self, kind: Kind, message: &str) -> BackendError {
        at(&self.address, kind, message)
    }

    /// The role as an identifier of SQL.
    fn role(&self) -> String {
        format!("\"{}\"", self.role.replace('"', "\"\""))
    }

    pub(super) fn isolation_advice(&self) -> String {
        format!(
            "locks need READ COMMITTED: give the manager a role of its own, and run: ALTER ROLE {} SET default_transaction_isolation = \
             'read committed'; then let the pooler reconnect",
            self.role()
        )
    }

    pub(super) fn failure(&self, error: &tokio_postgres::Error) -> Failure {
        let Some(refusal) = error.as_db_error() else {
            return Failure {
                error: self.of_driver(error),
                in_doubt: true,
            };
        };
        // a pooler reports a broken server connection in class 08, and a commit can fail in class 58 or XX after it has reached the log
        let rolled_back = refusal.parsed_severity() == Some(Severity::Error)
            && !matches!(class(refusal), "08" | "58" | "XX");
        let (kind, advice) = self.judge(refusal);
        let separator = if advice.is_empty() { "" } else { "; " };
        Failure {
            error: self.error(kind, &format!("{}{separator}{advice}", refusal.message())),
            in_doubt: !rolled_back,
        }
    }

    fn of_driver(&self, error: &tokio_postgres::Error) -> BackendError {
        match error.source() {
            Some(cause) if !cause.is::<std::io::Error>() => {
                self.error(Kind::Protocol, &format!("{error}: {cause}"))
            }
            Some(cause) => self.error(Kind::Unreachable, &format!("the connection broke: {cause}")),
            None => self.error(Kind::Unreachable, &error.to_string()),
        }
    }

    fn judge(&self, refusal: &DbError) -> (Kind, String) {
        let (kind, advice) = match (refusal.code().code(), class(refusal)) {
            ("42501", _) if is_login(refusal) => {
                (Kind::Permission, "grant the role CONNECT on the database")
            }
            ("42501", _) if self.migrates => (Kind::Permission, MIGRATE_AS_OWNER),
            ("42501", _) => {
                let advice = format!(
                    "as the schema's owner, run: GRANT USAGE ON SCHEMA lockruntime TO {role}; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL \
                     TABLES IN SCHEMA lockruntime TO {role}; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA lockruntime TO {role};",
                    role = self.role()
                );
                return (Kind::Permission, advice);
            }
            ("LR001", _) => return (Kind::Unsupported, self.isolation_advice()),
            ("3F000" | "42P01" | "42883", _) => (Kind::Unsupported, APPLY_SCHEMA),
            ("3D000", _) => (
                Kind::Unsupported,
                "name an existing database in the URL: postgres://user@host/database",
            ),
            ("25006", _) => (Kind::ReadOnly, USE_PRIMARY),
            ("53300", _) => (Kind::NotReady, FEWER_CONNECTIONS),
            ("53200", _) => (
                Kind::OutOfMemory,
                "check the server's memory, and max_locks_per_transaction: it must be at least 64",
            ),
            ("53100", _) => (Kind::OutOfMemory, "free some of the server's disk"),
            ("57014" | "55P03", _) => (Kind::Timeout, ""),
            ("57P03", _) | (_, "40" | "53" | "58") => (Kind::NotReady, ""),
            _ if is_refused_login(refusal) => (
                Kind::Permission,
                "check the user and the password, and the server's pg_hba.conf",
            ),
            // PgBouncer has one code for all of its errors
            ("08P01", _) if refusal.message().starts_with("no more connections") => (
                Kind::NotReady,
                "raise the pooler's max_client_conn, or lower `connections` in the URL",
            ),
            ("08P01", _) if refusal.message().starts_with("unsupported startup") => {
                (Kind::Unsupported, "remove `options` from the URL")
            }
            ("08P01", _) if refusal.message().starts_with("no such database") => {
                (Kind::Unsupported, "name a database that the pooler has")
            }
            (_, "08" | "57") => (Kind::Unreachable, ""),
            _ => (Kind::Protocol, ""),
        };
        (kind, advice.to_owned())
    }
}

fn class(refusal: &DbError) -> &str {
    refusal.code().code().get(..2).unwrap_or_default()
}

fn is_login(refusal: &DbError) -> bool {
    refusal.parsed_severity() == Some(Severity::Fatal)
}

/// Whether the server or a pooler has refused the user, the password, or a connection with or without TLS.
pub(super) fn is_refused_login(refusal: &DbError) -> bool {
    let of_pooler = [
        "authentication failed",
        "no such user",
        "login rejected",
        "SSL required",
    ];
    let says = |words: &&str| refusal.message().contains(words);
    class(refusal) == "28" || refusal.code().code() == "08P01" && of_pooler.iter().any(says)
}
