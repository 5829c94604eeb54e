//! A nightly job on two instances, through a failure, a deploy, and an operator's request.
//!
//! ```text
//! cargo run -p examples --features cron --example cron_job
//! ```
//!
//! This example runs in virtual time. A real instance gets its manager from
//! `LockManager::from_env`, and installs a `tracing` subscriber, which shows the job's failures.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use lockruntime::testing::TestLocks;
use lockruntime::{ConfigError, JobRun, JobState, LockManager};
use tokio::time::sleep;

type Failure = Box<dyn std::error::Error + Send + Sync>;

const JOB: &str = "job:report";
const ZONE: &str = "Europe/Berlin";
const BUDGET: Duration = Duration::from_secs(20);

/// Every instance runs this.
async fn run_job(locks: LockManager, instance: &'static str) -> Result<(), ConfigError> {
    let job = locks.cron(JOB, "30 2 * * *", ZONE).attempts(3);
    job.run(move |run| write_report(run, instance)).await
}

/// This is safe to repeat, because a retry replaces the report of its day.
async fn write_report(run: JobRun, instance: &str) -> Result<(), Failure> {
    let due = show(run.due())?;
    say(&format!(
        "{instance} starts attempt {} for {due}",
        run.attempt()
    ));
    if due.starts_with("Sat") && run.attempt() == 1 {
        say("  the printer has failed");
        return Err("no printer".into());
    }
    for _page in 0..120 {
        if run.should_stop() {
            // The run stays unfinished, so another instance writes this report.
            say("  it stops for a deploy");
            return Ok(());
        }
        sleep(Duration::from_secs(5)).await;
    }
    say("  the report is written");
    Ok(())
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Failure> {
    // On Sunday, Berlin's clocks jump from 02:00 to 03:00.
    let start: Timestamp = "2027-03-27T00:00+01:00".parse()?;
    let backend = TestLocks::starting_at(start.try_into()?);
    let operator = backend.manager();
    let first = backend.another_process();
    let second = backend.another_process();
    tokio::spawn(run_job(first.manager().clone(), "pod-1"));
    tokio::spawn(run_job(second.manager().clone(), "pod-2"));
    sleep(Duration::from_hours(12)).await;
    expect_success(operator, 2).await?;

    // A deploy replaces both instances, five minutes into Sunday's run.
    sleep(Duration::from_hours(14) + Duration::from_mins(5)).await;
    for (old, name) in [(first, "pod-3"), (second, "pod-4")] {
        old.manager().shutdown(BUDGET).await;
        tokio::spawn(run_job(backend.another_process().manager().clone(), name));
    }
    sleep(Duration::from_hours(1)).await;
    expect_success(operator, 1).await?;

    say("an operator asks for another run");
    operator.run_job_now(JOB).await?;
    sleep(Duration::from_hours(1)).await;
    expect_success(operator, 1).await
}

async fn expect_success(locks: &LockManager, attempt: u32) -> Result<(), Failure> {
    let status = locks.job_status(JOB).await?.ok_or("the job is unknown")?;
    match status.last_success {
        Some(time) if status.state == JobState::Succeeded && status.attempt == Some(attempt) => {
            let next = show(status.next_due)?;
            say(&format!(
                "status: succeeded on {}, next due on {next}",
                show(time)?
            ));
            Ok(())
        }
        Some(_) | None => Err(format!("the job hasn't succeeded: {status:?}").into()),
    }
}

fn show(time: SystemTime) -> Result<String, Failure> {
    let time = Timestamp::try_from(time)?.in_tz(ZONE)?;
    Ok(time.strftime("%a %H:%M %Z").to_string())
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
fn say(line: &str) {
    println!("{line}");
}
