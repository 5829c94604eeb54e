//! The errors of diesel as errors of lockruntime.

use diesel::result::{DatabaseErrorKind, Error};
use lockruntime::BackendErrorKind as Kind;
use lockruntime::transaction::DriverError;

pub(crate) fn failed(error: Error) -> DriverError {
    told(&error).with_source(error)
}

fn told(error: &Error) -> DriverError {
    if let Error::RollbackErrorOnCommit { commit_error, .. } = error {
        return told(commit_error);
    }
    let Error::DatabaseError(kind, details) = error else {
        return DriverError::of_client(Kind::Protocol, error.to_string());
    };
    match (details.sqlstate(), kind) {
        (Some(code), _) => DriverError::of_server(code.to_string(), details.message()),
        (None, DatabaseErrorKind::UnableToSendCommand | DatabaseErrorKind::ClosedConnection) => {
            DriverError::of_client(Kind::Unreachable, details.message())
        }
        (None, _) => DriverError::of_client(Kind::Protocol, details.message()),
    }
}
