//! `cron`, attempts, a job's status and requests for a run, in virtual time. The library's own tests
//! have the clocks, the kills and the lost data.

use std::future::ready;
use std::time::{Duration, SystemTime};

use lockruntime::testing::TestLocks;
use lockruntime::{JobRun, JobState, JobStatus, LockManager, ResultLookup, raw};
use tests::logs;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::jobs::{Failure, Journal, warnings, work};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

/// A time in March 2027 in UTC, such as `01T08:00`. That month starts on a Monday.
fn at(time: &str) -> SystemTime {
    humantime::parse_rfc3339(&format!("2027-03-{time}:00Z")).unwrap()
}

async fn status(locks: &LockManager, key: &'static str) -> JobStatus {
    locks.job_status(key).await.unwrap().unwrap()
}

async fn has_period(locks: &LockManager, key: &str, due: &str) -> bool {
    let number = at(due).duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let found = locks.result::<()>(raw(format!("{key}:{}", number.as_secs())));
    matches!(found.await.unwrap(), ResultLookup::Found(_))
}

#[tokio::test(start_paused = true)]
async fn a_run_after_an_outage_knows_when_it_was_due() {
    logs::listen();
    let process = TestLocks::starting_at(at("04T12:00"));
    let (sender, runs) = std::sync::mpsc::channel();
    let start = || {
        let sender = sender.clone();
        let locks = process.manager();
        let job = locks.cron("job:weekdays", "0 9 * * MON-FRI", "Europe/Berlin");
        let job = job.attempts(1);
        tokio::spawn(job.run(move |run| ready(sender.send(run.due()))))
    };
    let first = start();
    sleep(HOUR).await;
    first.abort();
    let notices = logs::notices_about("key=job:weekdays");
    let next = "next_due=\"2027-03-05T09:00:00+01:00\"";
    assert!(
        matches!(&notices[..], [line] if line.contains(next)),
        "{notices:?}"
    );
    // The workers are off until Monday at 07:00.
    sleep(HOUR * 89).await;
    start();
    sleep(HOUR * 3).await;
    assert_eq!(
        Vec::from_iter(runs.try_iter()),
        [at("05T08:00"), at("08T08:00")]
    );
    assert_eq!(warnings("job:weekdays", ""), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_status_follows_a_job_until_it_gives_up_and_logs_until_when() {
    logs::listen();
    let process = TestLocks::starting_at(at("01T07:00"));
    let locks = process.manager();
    assert_eq!(locks.job_status("job:digest").await.unwrap(), None);
    let error = locks.run_job_now("job:digest").await.unwrap_err();
    assert!(error.to_string().contains("no job has this key"), "{error}");
    let (sender, attempts) = std::sync::mpsc::channel();
    for _ in 0..3 {
        let sender = sender.clone();
        let instance = process.another_process();
        let job = instance
            .manager()
            .cron("job:digest", "0 9 * * *", "Europe/Berlin");
        tokio::spawn(job.attempts(2).run(move |run| {
            sender.send(run.attempt()).unwrap();
            async {
                sleep(SECOND * 10).await;
                Err("no mail server")
            }
        }));
    }
    sleep(HOUR - SECOND).await;
    let waiting = status(locks, "job:digest").await;
    assert_eq!(waiting.schedule, "0 9 * * * in Europe/Berlin");
    assert_eq!(
        (waiting.state, waiting.next_due),
        (JobState::Waiting, at("01T08:00"))
    );
    sleep(SECOND * 5).await;
    let running = status(locks, "job:digest").await;
    assert_eq!(
        (running.state, running.due),
        (JobState::Running, Some(at("01T08:00")))
    );
    assert!(running.host.is_some() && running.started >= running.due && running.ended.is_none());
    sleep(SECOND * 10).await;
    let failed = status(locks, "job:digest").await;
    assert_eq!(
        (failed.state, failed.has_given_up),
        (JobState::Failed, false)
    );
    assert_eq!(failed.retry_at, Some(failed.ended.unwrap() + MINUTE));
    sleep(HOUR).await;
    let last = status(locks, "job:digest").await;
    assert_eq!(
        (last.has_given_up, last.attempt, last.retry_at),
        (true, Some(2), None)
    );
    assert_eq!((last.last_success, last.next_due), (None, at("02T08:00")));
    assert_eq!(warnings("job:digest", "no mail server").len(), 2);
    let until = "until=\"2027-03-02T09:00:00+01:00\"";
    assert!(matches!(&warnings("job:digest", "given up")[..], [line] if line.contains(until)));

    locks.run_job_now("job:digest").await.unwrap();
    assert!(status(locks, "job:digest").await.is_requested);
    sleep(MINUTE + SECOND).await;
    assert!(!status(locks, "job:digest").await.is_requested);
    sleep(HOUR).await;
    assert_eq!(Vec::from_iter(attempts.try_iter()), [1, 2, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_requested_run_stores_a_missing_period_and_its_failure_deletes_none() {
    let process = TestLocks::starting_at(at("01T12:00"));
    let locks = process.manager();
    let mut outcomes = [Ok(()), Err("no printer"), Ok(())].into_iter();
    let job = locks.cron("job:asked", "0 9 * * *", "UTC").attempts(2);
    tokio::spawn(job.run(move |run| {
        assert_eq!(run.due(), at("01T09:00"));
        ready(outcomes.next().unwrap())
    }));
    sleep(SECOND).await;
    assert!(!has_period(locks, "job:asked", "01T09:00").await);
    for state in [JobState::Succeeded, JobState::Failed] {
        locks.run_job_now("job:asked").await.unwrap();
        sleep(MINUTE).await;
        assert_eq!(status(locks, "job:asked").await.state, state);
        assert!(has_period(locks, "job:asked", "01T09:00").await);
    }
    sleep(HOUR).await;
    let retried = status(locks, "job:asked").await;
    assert_eq!(
        (retried.state, retried.attempt),
        (JobState::Succeeded, Some(2))
    );
}

async fn wait_for_stop(run: JobRun, journal: Journal, fails: bool) -> Result<(), Failure> {
    journal.add("start");
    run.stop_requested().await;
    journal.add("told");
    if fails {
        Err("no printer".into())
    } else {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_reaches_its_limit_is_unfinished_and_uses_an_attempt() {
    let process = TestLocks::starting_at(at("01T08:59"));
    let journal = Journal::new();
    let own = journal.clone();
    let job = process.manager().cron("job:limited", "0 9 * * *", "UTC");
    let job = job.limit(SECOND * 20).attempts(2);
    tokio::spawn(job.run(move |run| wait_for_stop(run, own.clone(), false)));
    sleep(HOUR).await;
    assert_eq!(journal.seconds_of("told"), [80, 160]);
    let last = status(process.manager(), "job:limited").await;
    assert_eq!(
        (last.state, last.has_given_up),
        (JobState::ReachedLimit, true)
    );
    assert_eq!(warnings("job:limited", "given up").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_stops_for_a_shutdown_only_uses_an_attempt_if_it_fails() {
    for (fails, starts) in [(false, 3), (true, 1)] {
        let backend = TestLocks::starting_at(at("01T08:59"));
        let journal = Journal::new();
        for _ in 0..3 {
            let process = backend.another_process();
            let own = journal.clone();
            let job = process.manager().cron("job:stopped", "0 9 * * *", "UTC");
            let job = job.attempts(1);
            tokio::spawn(job.run(move |run| wait_for_stop(run, own.clone(), fails)));
            sleep(MINUTE * 2).await;
            process.manager().shutdown(SECOND * 20).await;
        }
        assert_eq!(journal.seconds_of("start").len(), starts);
        assert_eq!(journal.seconds_of("told").len(), starts);
    }
}

#[tokio::test(start_paused = true)]
async fn stop_requested_completes_for_the_clone_of_a_run_that_has_lost_its_lock() {
    let process = TestLocks::new();
    let (sender, mut runs) = mpsc::unbounded_channel();
    let job = process.manager().every("job:lost", HOUR).attempts(1);
    tokio::spawn(job.run(move |run| {
        sender.send(run).unwrap();
        work(Journal::new(), u32::MAX)
    }));
    let stop = runs.recv().await.unwrap().stop_requested();
    process.forget("job:lost");
    tokio::time::timeout(MINUTE, stop).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn no_key_of_a_user_meets_a_jobs_status() {
    let process = TestLocks::new();
    let locks = process.manager();
    let job = locks.every("job:own", HOUR).attempts(1);
    tokio::spawn(job.run(|_| ready(Ok::<_, Failure>(()))));
    sleep(SECOND).await;
    let listed = lockruntime::LockKey::from_listed("%40job:job:own").unwrap();
    let found = locks.result::<serde_json::Value>(listed).await.unwrap();
    assert!(matches!(found, ResultLookup::Found(_)));
    for text in ["%40job:job:own", "@job:job:own"] {
        let found = locks.result::<serde_json::Value>(text).await.unwrap();
        assert!(matches!(found, ResultLookup::Missing), "{text}");
    }
}

#[tokio::test]
async fn a_calendar_that_can_never_run_is_refused_at_its_start() {
    let locks = LockManager::memory();
    let job = |expression: &str, zone: &str| locks.cron("job:never", expression, zone).attempts(1);
    let yearly = || job("0 0 29 2 *", "UTC");
    for (job, words) in [
        (job("0 9 * *", "UTC"), "write the minute, hour"),
        (job("0 9 * * *", "Berlin"), "such as \"Europe/Berlin\""),
        (yearly().attempts(0), "write `attempts(1)`"),
        (yearly().offset(HOUR), "only `every` takes an offset"),
        (yearly().lease(Duration::ZERO), "the lease must be between"),
    ] {
        let job = job.run(|_| ready(Err("it has run")));
        let error = tests::timing::soon(words, job).await.unwrap_err();
        assert!(error.to_string().contains(words), "{error}");
    }
}
