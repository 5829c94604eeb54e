//! The workloads, which are the same for all contenders. The peers' program includes this module too.

mod alone;
mod burst;
mod endings;
mod job;
mod many;
mod samples;
mod serve;
mod turns;

use std::sync::Arc;

pub(crate) use endings::{GuardLock, Plan, run as end};
pub(crate) use job::{Answer, Ending, Entry, Job, Work, now, url};
pub(crate) use samples::{Samples, count, micros};
pub(crate) use serve::{Program, serve};

/// A lock implementation to measure.
pub(crate) trait Locks: Send + Sync + 'static {
    /// Acquires the lock, calls `entered` and then `leaving`, and releases the lock.
    fn locked(
        &self,
        key: &str,
        entered: impl FnOnce() + Send,
        leaving: impl FnOnce() + Send,
    ) -> impl Future<Output = ()> + Send;
}

/// Runs one measurement window.
pub(crate) async fn run<L: Locks>(locks: Arc<L>, job: &Job) -> Answer {
    match job.work {
        Work::Alone => alone::run(locks, job).await,
        Work::Many => many::run(locks, job).await,
        Work::Burst => burst::run(locks, job).await,
        Work::Turns => turns::run(locks, job).await,
        Work::End(_) => Answer::default(),
    }
}
