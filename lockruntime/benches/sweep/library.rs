//! The library's side: one annotated function for each kind of call, with default settings.

use std::time::Duration;

use lockruntime::{LockManager, distributed_lock};

use crate::call::{Call, Error, Kind, Work};

macro_rules! locked {
    ($name:ident $($effect:block)? $(, $option:ident = $value:expr)*) => {
        #[distributed_lock(key = "key:<key>", with(key = id), lease = lease, manager = locks $(, $option = $value)*)]
        async fn $name(
            locks: &LockManager,
            id: &str,
            lease: Duration,
            work: Work,
        ) -> Result<(), Error> {
            $($effect)?
            work.await
        }
    };
}

locked!(plain);
locked!(reject, mode = "reject");
locked!(wait, wait = "2s");
locked!(unrenewed, watchdog = false);
locked!(at_most_once { lockruntime::start_effect(); }, once = "24h", on_interrupted = "refuse");

pub(crate) async fn run(
    locks: &LockManager,
    key: &str,
    call: Call,
    work: Work,
) -> Result<(), Error> {
    let lease = call.lease;
    match call.kind {
        Kind::Plain => Box::pin(plain(locks, key, lease, work)).await,
        Kind::Reject => Box::pin(reject(locks, key, lease, work)).await,
        Kind::Wait => Box::pin(wait(locks, key, lease, work)).await,
        Kind::Unrenewed => Box::pin(unrenewed(locks, key, lease, work)).await,
        Kind::AtMostOnce => Box::pin(at_most_once(locks, key, lease, work)).await,
    }
}

pub(crate) async fn is_locked(locks: &LockManager, key: &str) -> Result<bool, Error> {
    Ok(locks.snapshot(&format!("key:{key}")).await?.held.is_some())
}
