//! Scheduled jobs, whose runs write to a journal that several processes share.

use std::fs::OpenOptions;
use std::io::Write;
use std::mem::DropGuard;
use std::time::{Duration, UNIX_EPOCH};

use lockruntime::{JobRequest, JobRun, LockManager};
use serde_json::{Value, json};

/// `schedule` is a period in milliseconds, or a cron expression in UTC with `_` for its spaces.
fn create(locks: &LockManager, key: &str, schedule: &str) -> JobRequest {
    let key: &'static str = key.to_owned().leak();
    match schedule.parse() {
        Ok(millis) => locks.every(key, Duration::from_millis(millis)),
        #[cfg(feature = "unreleased")]
        Err(_) => locks.cron(key, schedule.replace('_', " "), "UTC"),
        #[cfg(not(feature = "unreleased"))]
        Err(error) => panic!("the release has no calendar: {error}"),
    }
}

/// `work` is the time that a run takes in milliseconds, followed by `!` if it then fails. A job that
/// fails has two attempts.
fn spawn(job: JobRequest, work: &str, journal: &str) -> tokio::task::AbortHandle {
    let fails = work.ends_with('!');
    let length = Duration::from_millis(work.trim_end_matches('!').parse().expect("a number"));
    #[cfg(feature = "unreleased")]
    let job = if fails {
        job.attempts(2)
    } else {
        job.until_success()
    };
    let journal = OpenOptions::new().create(true).append(true).open(journal);
    let journal = &*Box::leak(Box::new(journal.expect("the journal opens")));
    let run = move |run: JobRun| async move {
        let write = move |event: &str| {
            let line = format!("{event} {} {}\n", run.period(), std::process::id());
            (&*journal).write_all(line.as_bytes()).expect("it has room");
        };
        write("start");
        let mut end = DropGuard::new("dropped", write);
        tokio::time::sleep(length).await;
        *end = if fails { "failed" } else { "succeeded" };
        if fails { Err("no printer") } else { Ok(()) }
    };
    tokio::spawn(job.run(run)).abort_handle()
}

/// Starts a job that runs until the process ends.
pub(crate) fn start(
    locks: &LockManager,
    key: &str,
    schedule: &str,
    work: &str,
    journal: &str,
) -> Value {
    spawn(create(locks, key, schedule), work, journal);
    json!("started")
}

/// Starts many jobs, whose periods of a minute begin now.
pub(crate) fn start_many(locks: &LockManager, count: &str, journal: &str) -> Value {
    let now = UNIX_EPOCH.elapsed().expect("it is after 1970");
    let offset = Duration::from_secs(now.as_secs() % 60);
    for number in 0..count.parse::<u32>().expect("a number") {
        let job = create(locks, &format!("job:many-{number}"), "60000");
        spawn(job.offset(offset), "0", journal);
    }
    json!("started")
}

/// Runs a job until its status has this state, and answers with that status.
#[cfg(feature = "unreleased")]
pub(crate) async fn run_until(
    locks: &LockManager,
    key: &str,
    schedule: &str,
    work: &str,
    state: &str,
) -> Value {
    let job = create(locks, key, schedule).lease(Duration::from_mins(10));
    let job = spawn(job, work, "/dev/null");
    loop {
        let status = locks.job_status(lockruntime::raw(key)).await;
        if let Some(status) = status.expect("the backend answers")
            && format!("{:?}", status.state) == state
        {
            job.abort();
            return json!(format!("{status:?}"));
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[cfg(feature = "unreleased")]
pub(crate) async fn request(locks: &LockManager, key: &str) -> Value {
    let requested = locks.run_job_now(lockruntime::raw(key)).await;
    json!(requested.is_ok())
}
