//! The errors of tokio-postgres, with or without a pool.

use std::error::Error as _;

use tokio_postgres::Error;

use crate::error::BackendErrorKind as Kind;
use crate::transaction::DriverError;

pub(crate) fn failed(error: Error) -> DriverError {
    let told = match (error.as_db_error(), error.source()) {
        (Some(refusal), _) => DriverError::of_server(refusal.code().code(), refusal.message()),
        (None, None) => DriverError::of_client(Kind::Unreachable, error.to_string()),
        (None, Some(cause)) => {
            let is_broken = cause.is::<std::io::Error>();
            let kind = if is_broken {
                Kind::Unreachable
            } else {
                Kind::Protocol
            };
            DriverError::of_client(kind, format!("{error}: {cause}"))
        }
    };
    told.with_source(error)
}
