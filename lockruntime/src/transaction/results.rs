//! Reads and forgets stored results, outside of any call's transaction.

use std::time::Duration;

use super::driver::{Driver, DriverError};
use super::errors::{Step, StepError};
use super::limits::in_time;
use super::{Database, request, sql};
use crate::error::BackendError;
use crate::schema::row::RowId;
use crate::stored::StoredResult;

/// How long an operator waits. An open transaction can have locked the row.
const TIMEOUT: Duration = Duration::from_secs(10);

impl<D: Driver> Database<D> {
    /// For how long the result of the lock with this full name is still kept. With `forget`, deletes the result.
    pub(crate) async fn result(
        &self,
        record: &str,
        forget: bool,
    ) -> Result<Option<StoredResult>, BackendError> {
        match in_time(TIMEOUT, self.stored_result(record, forget)).await {
            Ok(result) => Ok(result),
            Err(error) => {
                let step = if forget { Step::Result } else { Step::Read };
                Err(request::explain::<D>(&self.pool, StepError::new(step, error)).await)
            }
        }
    }

    pub(super) async fn stored_result(
        &self,
        record: &str,
        forget: bool,
    ) -> Result<Option<StoredResult>, DriverError> {
        let result = sql::result(RowId::of(record), forget);
        let reply = request::send::<D, String>(&self.pool, result).await?;
        reply.as_deref().map(sql::read_result).transpose()
    }
}
