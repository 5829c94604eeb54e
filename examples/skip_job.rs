//! A job that every replica starts, and only one runs.
//!
//! ```text
//! cargo run -p examples --example skip_job
//! LOCK_URL=redis://127.0.0.1:6379 cargo run -p examples --example skip_job
//! ```
//!
//! Three replicas, whose clocks differ by up to 400 ms, try the current period ten times a second.
//! With `mode = "skip"`, a call does nothing while the lock is held, and with `once` it does
//! nothing if its period is done. Without `LOCK_URL`, this example runs in virtual time.

mod background;

use std::sync::mpsc::{self, Sender};
use std::time::{Duration, UNIX_EPOCH};

use lockruntime::testing::TestLocks;
use lockruntime::{LockManager, distributed_lock};
use tokio::time::{Instant, sleep};

use crate::background::{Failure, repeat};

/// This keeps the example short. A real period must be well above the lease.
const PERIOD: Duration = Duration::from_secs(1);

/// The first key remembers that a period is done. The second keeps two periods from overlapping.
#[distributed_lock(key = "job:report:<period>", mode = "skip", lease = "10s", once = PERIOD * 2)]
#[distributed_lock(key = "job:report", mode = "skip", lease = "10s", max_hold = PERIOD / 2)]
async fn report(locks: LockManager, period: u128, finished: Sender<u128>) -> Result<(), Failure> {
    for _page in 0..5 {
        // Stop between two steps, and with an `Err`: `once` would store an `Ok` as a finished job.
        if locks.is_shutting_down() {
            return Err("stopped by a shutdown".into());
        }
        sleep(Duration::from_millis(10)).await;
    }
    say(&format!("the report of period {period} is written"));
    Ok(finished.send(period)?)
}

/// The scheduler of one replica. In a real one, `clock` is `UNIX_EPOCH.elapsed()`.
async fn schedule(locks: &LockManager, clock: impl Fn() -> Duration, finished: &Sender<u128>) {
    let pause = (PERIOD / 10).min(Duration::from_secs(60));
    let attempt = |locks| {
        let period = clock().as_millis() / PERIOD.as_millis();
        report(locks, period, finished.clone())
    };
    repeat(locks.clone(), pause, attempt).await;
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let locks = match std::env::var_os("LOCK_URL").filter(|url| !url.is_empty()) {
        Some(_) => LockManager::from_env()?,
        None => {
            tokio::time::pause();
            TestLocks::new().manager().clone()
        }
    };
    let start = Instant::now();
    let unix_start = Duration::from_secs(UNIX_EPOCH.elapsed()?.as_secs());
    let ahead = |millis| move || unix_start + start.elapsed() + Duration::from_millis(millis);
    let (finished, periods) = mpsc::channel();
    let replicas = async {
        tokio::join!(
            schedule(&locks, ahead(0), &finished),
            schedule(&locks, ahead(200), &finished),
            schedule(&locks, ahead(400), &finished),
        );
        Ok::<(), Failure>(())
    };
    // In a real service, the signal is SIGTERM.
    let signal = sleep(PERIOD * 7 / 2);
    locks
        .serve(signal, Duration::from_secs(20), |_stop| replicas)
        .await?;

    let periods: Vec<u128> = periods.try_iter().collect();
    if periods.len() < 3 || !periods.is_sorted_by(|earlier, later| earlier + 1 == *later) {
        return Err(format!("each period must run once, but these ran: {periods:?}").into());
    }
    say("each period ran once");
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
fn say(line: &str) {
    println!("{line}");
}
