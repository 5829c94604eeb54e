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
/// A server that refuses a connection does so at once.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

impl<D: Driver> Database<D> {
    /// Deletes all expired rows, and returns their number. Each batch commits by itself, because a call waits for its key's row.
    pub(crate) async fn sweep(&self) -> Result<u64, BackendError> {
        let mut all = 0;
        loop {
            let count = self.reply(Step::Upkeep, sql::sweep(BATCH)).await?;
            let count: u32 = count.parse().unwrap_or_default();
            all += u64::from(count);
            if count < BATCH {
                return Ok(all);
            }
        }
    }

    /// The text in the query's column `reply`, which is empty for `NULL`.
    pub(crate) async fn ask(&self, query: &str) -> Result<String, BackendError> {
        self.reply(Step::Read, Request::new(query.to_owned())).await
    }

    /// Opens a connection beside the pool, to learn why the pool has none.
    pub(crate) async fn try_connect(&self) -> Result<(), BackendError> {
        let connected = in_time(CONNECT_TIMEOUT, D::connect(&self.pool)).await;
        connected.map(drop).map_err(|error| {
            StepError::new(Step::Upkeep, error).explained(D::address(&self.pool), None)
        })
    }

    async fn reply(&self, step: Step, request: Request) -> Result<String, BackendError> {
        match in_time(TIMEOUT, request::send::<D, String>(&self.pool, request)).await {
            Ok(reply) => Ok(reply.unwrap_or_default()),
            Err(error) => Err(request::explain::<D>(&self.pool, StepError::new(step, error)).await),
        }
    }
}
