//! The library's side: one annotated function for each kind of call, with default settings.

use std::time::Duration;

use lockruntime::{LockManager, distributed_lock};

use crate::call::{Call, Error, Kind, Work};

/// One argument, which a fingerprint covers, because the sweep also compiles against a release without `ignore`.
struct Job<'a> {
    id: &'a str,
    lease: Duration,
    work: Work,
}

macro_rules! locked {
    ($name:ident($job:ident) $($effect:block)? $(, $option:ident = $value:expr)*) => {
        #[distributed_lock(key = "key:<key>", with(key = $job.id), lease = $job.lease, manager = locks $(, $option = $value)*)]
        async fn $name(locks: &LockManager, $job: Job<'_>) -> Result<(), Error> {
            $($effect)?
            $job.work.await
        }
    };
}

locked!(plain(job));
locked!(reject(job), mode = "reject");
locked!(wait(job), wait = "2s");
locked!(unrenewed(job), watchdog = false);
locked!(at_most_once(job) { lockruntime::start_effect(); }, once = "forever", on_interrupted = "refuse", fingerprint = job.id);

pub(crate) async fn run(
    locks: &LockManager,
    id: &str,
    call: Call,
    work: Work,
) -> Result<(), Error> {
    let lease = call.lease;
    let job = Job { id, lease, work };
    match call.kind {
        Kind::Plain => Box::pin(plain(locks, job)).await,
        Kind::Reject => Box::pin(reject(locks, job)).await,
        Kind::Wait => Box::pin(wait(locks, job)).await,
        Kind::Unrenewed => Box::pin(unrenewed(locks, job)).await,
        Kind::AtMostOnce => Box::pin(at_most_once(locks, job)).await,
    }
}

pub(crate) async fn is_locked(locks: &LockManager, key: &str) -> Result<bool, Error> {
    // The last release only takes a reference.
    let key = lockruntime::key!("key:<key>");
    Ok(locks.snapshot(&key).await?.held.is_some())
}
