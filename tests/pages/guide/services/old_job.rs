//! The job as the guide of 0.1.5 taught it, with the test's clock. Services still have this copy.

use std::time::{Duration, UNIX_EPOCH};

use lockruntime::{LockManager, distributed_lock};

use crate::background::{period, read_offset, write_period};
use crate::ledger::Failure;
use crate::steps::seconds;

async fn repeat<F>(locks: LockManager, pause: Duration, work: impl Fn(LockManager) -> F)
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let attempts = async {
        while !locks.is_shutting_down() {
            match tokio::spawn(locks.scope(work(locks.clone()))).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => eprintln!("background work failed: {error}"),
                Err(panic) => eprintln!("background work failed: {panic}"),
            }
            tokio::time::sleep(pause).await;
        }
    };
    tokio::select! {
        () = attempts => {}
        () = locks.shutdown_requested() => {}
    }
}

#[distributed_lock(key = "job:report:<number>", mode = "skip", lease = seconds(10), once = period() * 2, on_interrupted = "run")]
#[distributed_lock(key = "job:report", mode = "skip", lease = seconds(10), max_hold = period() / 2)]
async fn report(locks: &LockManager, number: u128) -> Result<(), Failure> {
    if locks.is_shutting_down() {
        return Err("stopped by a shutdown".into());
    }
    write_period(number.try_into()?).await
}

pub(crate) async fn schedule(locks: LockManager) {
    let pause = (period() / 10).min(Duration::from_secs(60));
    let attempt = |locks: LockManager| async move {
        let number = (UNIX_EPOCH.elapsed()? - read_offset()).as_millis() / period().as_millis();
        report(&locks, number).await
    };
    repeat(locks, pause, attempt).await;
}
