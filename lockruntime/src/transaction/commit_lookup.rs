//! Lets a call that waits for the replicas of its lock's backend find out that it will only replay.

use std::sync::Arc;

use super::{Database, Driver};
use crate::acquisition::FindCommit;

impl<D: Driver> Database<D> {
    /// An error counts as no result, because the transaction itself looks again and reports it.
    pub(crate) fn build_commit_lookup(&self, record: &Arc<str>) -> FindCommit {
        let database = self.clone();
        let record = Arc::clone(record);
        FindCommit(Arc::new(move || {
            let database = database.clone();
            let record = Arc::clone(&record);
            Box::pin(async move { matches!(database.result(&record, false).await, Ok(Some(_))) })
        }))
    }
}
