//! Stored results, for operators.

use std::time::Duration;

use super::Database;
use super::connection::in_time;
use super::driver::Driver;
use super::failure::{self, Step};
use super::requests;
use super::statements::RowId;
use crate::error::BackendError;

/// How long an operator waits. An open transaction can have locked the row.
const TIMEOUT: Duration = Duration::from_secs(10);

impl<D: Driver> Database<D> {
    /// For how long the result of the lock with this full name is still kept. With `forget`, deletes the result.
    pub(crate) async fn result(
        &self,
        record: &str,
        forget: bool,
    ) -> Result<Option<Duration>, BackendError> {
        let result = requests::result::<D>(&self.pool, RowId::of(record), forget);
        match in_time(TIMEOUT, result).await {
            Ok(result) => Ok(result.map(|result| result.keep)),
            Err(error) => Err(failure::of::<D>(&self.pool, Step::Result, error).await),
        }
    }
}
