//! A job that every replica starts, and only one runs in each period.
//!
//! ```text
//! cargo run -p examples --example skip_job
//! LOCK_URL='redis://127.0.0.1:6379?app=examples&env=dev' cargo run -p examples --example skip_job
//! ```
//!
//! Without `LOCK_URL`, this example runs in virtual time.

use std::sync::mpsc::{self, Sender};
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{JobRun, LockManager};
use tokio::time::sleep;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// This keeps the example short. A job that pays needs a period of a minute or more.
const PERIOD: Duration = Duration::from_secs(1);

async fn write_report(run: JobRun, finished: Sender<u64>) -> Result<(), Failure> {
    for _page in 0..5 {
        if run.should_stop() {
            // The period stays unfinished, so another replica writes its report.
            return Ok(());
        }
        sleep(Duration::from_millis(10)).await;
    }
    say(&format!("the report of period {} is written", run.period()));
    Ok(finished.send(run.period())?)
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
    let (finished, periods) = mpsc::channel();
    // A real service also installs a `tracing` subscriber, which shows the job's failures.
    let replica = || {
        let finished = finished.clone();
        // A run that ignores `should_stop` is cancelled soon after this limit.
        let job = locks.every("job:report", PERIOD);
        job.run(move |run| write_report(run, finished.clone()))
    };
    let replicas = async { tokio::try_join!(replica(), replica(), replica()).map(drop) };
    // In a real service, the signal is SIGTERM.
    let signal = sleep(PERIOD * 7 / 2);
    locks
        .serve(signal, Duration::from_secs(20), |_stop| replicas)
        .await?;

    let periods: Vec<u64> = periods.try_iter().collect();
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
