//! The requests of `lockctl sweep` and `lockctl doctor`.

use std::time::Duration;

use super::driver::Driver;
use super::errors::{Step, StepError};
use super::limits::in_time;
use super::sql::{self, Request};
use super::sweep::BATCH;
use super::{Database, request};
use crate::error::BackendError;

/// How long an operator waits for one request.
const TIMEOUT: Duration = Duration::from_secs(15);

impl<D: Driver> Database<D> {
    /// Deletes all expired rows, and returns their number. Each batch commits by itself, because a call waits for its key's row.
    pub(crate) async fn sweep(&self) -> Result<u64, BackendError> {
        let mut all = 0;
        loop {
            let count = self.reply(sql::sweep(BATCH)).await?;
            let count: u32 = count.parse().unwrap_or_default();
            all += u64::from(count);
            if count < BATCH {
                return Ok(all);
            }
        }
    }

    /// The text in the query's column `reply`, which is empty for `NULL`.
    pub(crate) async fn ask(&self, query: &str) -> Result<String, BackendError> {
        self.reply(Request::new(query.to_owned())).await
    }

    async fn reply(&self, request: Request) -> Result<String, BackendError> {
        match in_time(TIMEOUT, request::send::<D, String>(&self.pool, request)).await {
            Ok(reply) => Ok(reply.unwrap_or_default()),
            Err(error) => {
                Err(request::explain::<D>(&self.pool, StepError::new(Step::Upkeep, error)).await)
            }
        }
    }
}
