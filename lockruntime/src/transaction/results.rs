//! Stored results, for operators.

use std::time::Duration;

use super::statements::{self, RowId};
use super::{Database, failure};
use crate::clock;
use crate::error::{BackendError, BackendErrorKind};

/// How long an operator waits. An open transaction can have locked the row.
const TIMEOUT: Duration = Duration::from_secs(10);

impl Database {
    /// For how long the result of the lock with this full name is still kept. With `forget`, deletes the result.
    pub(crate) async fn result(
        &self,
        record: &str,
        forget: bool,
    ) -> Result<Option<Duration>, BackendError> {
        let pool = &self.pool;
        let result = statements::result(pool, RowId::of(record), forget);
        match clock::within(TIMEOUT, result).await {
            Some(Ok(result)) => Ok(result.map(|result| result.keep)),
            Some(Err(error)) => Err(failure::of(pool, "the result wasn't reached", error)),
            None => {
                let message = format!("no reply within {TIMEOUT:?}");
                Err(failure::new(pool, BackendErrorKind::Timeout, &message))
            }
        }
    }
}
