//! Finds the statuses of all jobs.

use std::collections::BTreeMap;

use futures_util::future::join;
use futures_util::stream::{self, StreamExt};
use tokio::sync::mpsc;

use super::inspect::JobStatus;
use super::status::{STATUS_PREFIX, Status};
use super::store::UNREADABLE;
use crate::backend::Listing;
use crate::backend::export::{Entry, Scope};
use crate::error::BackendError;
use crate::key::LockKey;
use crate::manager::LockManager;

/// How many running jobs are compared with their locks at the same time.
const CONCURRENT_READS: usize = 32;

impl LockManager {
    /// Returns the jobs in the order of their keys, and one sentence for each reason why some may
    /// be missing.
    pub(crate) async fn list_jobs(
        &self,
    ) -> Result<(Vec<(LockKey, JobStatus)>, Vec<String>), BackendError> {
        let listing = Listing::new(self.key_prefix(), &format!("{STATUS_PREFIX}*"));
        let (sender, mut pages) = mpsc::channel::<Vec<Entry>>(1);
        // A scan can find a key twice.
        let mut statuses = BTreeMap::new();
        let collect = async {
            while let Some(page) = pages.recv().await {
                for entry in page {
                    let key = entry.key.strip_prefix(STATUS_PREFIX);
                    let status = entry.to_result().and_then(|it| Status::parse(&it.text));
                    statuses.extend(key.and_then(LockKey::from_listed).map(|key| (key, status)));
                }
            }
        };
        let (exported, ()) = join(self.export(listing, Scope::Results, sender), collect).await;
        let mut gaps = exported?.gaps;
        let describe = async |(key, status): (LockKey, Option<Status>)| {
            let status = status.ok_or_else(|| format!("{key}: {UNREADABLE}"))?;
            match self.describe_job(&key, status).await {
                Ok(status) => Ok(status.map(|status| (key, status))),
                Err(error) => Err(format!("{key}: {error:#}")),
            }
        };
        let reads: Vec<_> = statuses.into_iter().map(describe).collect();
        let mut reads = stream::iter(reads).buffered(CONCURRENT_READS);
        let mut jobs = Vec::new();
        while let Some(read) = reads.next().await {
            match read {
                Ok(job) => jobs.extend(job),
                Err(gap) => gaps.push(gap),
            }
        }
        Ok((jobs, gaps))
    }
}
