//! Errors of the driver and the server as errors of this library, with what to do about them.

use std::error::Error as _;

use tokio_postgres::error::{DbError, Severity};

use crate::error::{BackendError, BackendErrorKind as Kind};
use crate::schema::sqlstate::{ServerError, Task, identifier};

/// Why a request has no reply.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) error: BackendError,
    /// The request may have been executed, or may still be.
    pub(super) in_doubt: bool,
}

impl Failure {
    pub(super) fn unexecuted(error: BackendError) -> Self {
        Self {
            error,
            in_doubt: false,
        }
    }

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

pub(super) const USE_PRIMARY: &str = "use the address of the primary, or list all servers \
    (postgres://host1,host2/database), and don't set default_transaction_read_only for this role";
pub(super) const ONLY_PRIMARY: &str = "if your pooler sends SELECT to replicas, as pgcat can, \
    give the manager a pool that contains only the primary";

impl Peer {
    pub(super) fn error(&self, kind: Kind, message: &str) -> BackendError {
        at(&self.address, kind, message)
    }

    pub(super) fn isolation_advice(&self) -> String {
        format!(
            "locks require READ COMMITTED: give the manager its own role, and run: ALTER ROLE {} \
             SET default_transaction_isolation = 'read committed'; then make the pooler reconnect",
            identifier(&self.role)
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
            && !matches!(of(refusal).class(), "08" | "58" | "XX");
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
            Some(cause) => self.error(
                Kind::Unreachable,
                &format!("the connection was lost: {cause}"),
            ),
            None => self.error(Kind::Unreachable, &error.to_string()),
        }
    }

    fn judge(&self, refusal: &DbError) -> (Kind, String) {
        let task = match refusal.parsed_severity() {
            Some(Severity::Fatal) => Task::LogIn,
            _ if self.migrates => Task::Migrate,
            _ => Task::Use,
        };
        // Some providers' proxies send XX000 for every outage. If an error doesn't pass, the call reports it when its wait is over.
        let unknown = if task == Task::Migrate {
            Kind::Protocol
        } else {
            Kind::NotReady
        };
        match refusal.code().code() {
            "LR001" => (Kind::Unsupported, self.isolation_advice()),
            "25006" => (Kind::ReadOnly, format!("{USE_PRIMARY}; {ONLY_PRIMARY}")),
            _ => (of(refusal).meaning(task, Some(&self.role))).unwrap_or((unknown, String::new())),
        }
    }
}

fn of(refusal: &DbError) -> ServerError<'_> {
    ServerError {
        code: refusal.code().code(),
        message: refusal.message(),
    }
}

/// Whether the server has refused to run a statement under its name. With 0A000, the schema has
/// changed the type of its rows.
pub(super) fn is_rejected_name(refusal: &DbError) -> bool {
    of(refusal).is_about_prepared_statement() || refusal.code().code() == "0A000"
}

/// Whether the server or a pooler has refused the user, the password, or a connection with or without TLS.
pub(super) fn is_refused_login(refusal: &DbError) -> bool {
    of(refusal).is_refused_login()
}
