//! `LockManager::every` in virtual time, where every moment is exact.

use std::future::{pending, ready};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use lockruntime::testing::TestLocks;
use lockruntime::{
    Attempts, JobRequest, JobRun, LockError, LockManager, OnInterrupted, distributed_lock,
};
use tests::logs;
use tests::lookups::Lookups;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use crate::serve::idle_server;

pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

const SECOND: Duration = Duration::from_secs(1);
const BUDGET: Duration = Duration::from_secs(20);
const PERIOD: Duration = Duration::from_secs(100);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// What has happened, with the second in which it did.
#[derive(Clone)]
pub(crate) struct Journal {
    start: Instant,
    lines: Arc<Mutex<Vec<(u64, String)>>>,
}

impl Journal {
    pub(crate) fn new() -> Self {
        logs::listen();
        Self {
            start: Instant::now(),
            lines: Arc::default(),
        }
    }

    /// Rounds to the nearest second, because each of tokio's timers can be a millisecond late.
    pub(crate) fn add(&self, event: &str) {
        let second = (self.start.elapsed() + SECOND / 2).as_secs();
        self.lines.lock().unwrap().push((second, event.to_owned()));
    }

    pub(crate) fn seconds_of(&self, event: &str) -> Vec<u64> {
        let lines = self.lines.lock().unwrap();
        let found = lines.iter().filter(|(_, line)| line == event);
        found.map(|(second, _)| *second).collect()
    }
}

/// Waits until a period of this length starts. Returns its number, and a journal from then on.
async fn start_period(length: Duration) -> (TestLocks, u64, Journal) {
    let process = TestLocks::new();
    let (sender, mut periods) = mpsc::unbounded_channel();
    let job = process.manager().every("clock", length).until_success();
    let clock = tokio::spawn(job.run(move |run| ready(sender.send(run.period()))));
    periods.recv().await.unwrap();
    let period = periods.recv().await.unwrap();
    clock.abort();
    (process, period, Journal::new())
}

/// The library's warnings about this key, with these words.
pub(crate) fn warnings(key: &str, words: &str) -> Vec<String> {
    let mut lines = logs::warnings_about(&[&format!("key={key}")]);
    lines.retain(|line| line.contains(words));
    lines
}

/// Spawns a job that records its start and its end, and takes this many seconds.
fn spawn_job(process: &TestLocks, key: &'static str, journal: &Journal, seconds: u32) {
    let journal = journal.clone();
    let job = process.manager().every(key, PERIOD).until_success();
    tokio::spawn(job.run(move |_| work(journal.clone(), seconds)));
}

pub(crate) async fn work(journal: Journal, seconds: u32) -> Result<(), Failure> {
    journal.add("start");
    sleep(SECOND * seconds).await;
    journal.add("end");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn three_instances_run_each_period_once_and_log_nothing() {
    let (process, _, journal) = start_period(PERIOD).await;
    for _ in 0..3 {
        spawn_job(&process.another_process(), "job:thrice", &journal, 25);
    }
    sleep(SECOND * 290).await;
    assert_eq!(journal.seconds_of("start"), [0, 100, 200]);
    assert_eq!(warnings("job:thrice", ""), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_daily_job_with_an_offset_runs_once_a_day_at_that_time() {
    let (process, today, journal) = start_period(DAY).await;
    assert!(today.abs_diff(UNIX_EPOCH.elapsed().unwrap().as_secs() / DAY.as_secs()) <= 1);
    let own = journal.clone();
    let job = process
        .manager()
        .every("job:daily", DAY)
        .until_success()
        .offset(DAY / 8);
    tokio::spawn(job.run(move |run| {
        own.add(&run.period().to_string());
        work(own.clone(), 90)
    }));
    sleep(DAY + DAY / 4).await;
    assert_eq!(journal.seconds_of("start"), [0, 3 * 3_600, 27 * 3_600]);
    assert_eq!(journal.seconds_of(&today.to_string()), [3 * 3_600]);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_outlasts_its_period_does_not_overlap_the_next() {
    let (process, _, journal) = start_period(PERIOD).await;
    let tokens = Arc::new(Mutex::new(Vec::new()));
    for process in [process.another_process(), process] {
        let journal = journal.clone();
        let tokens = Arc::clone(&tokens);
        let job = process
            .manager()
            .every("job:overlap", PERIOD)
            .until_success();
        tokio::spawn(job.limit(PERIOD * 2).run(move |run| {
            tokens.lock().unwrap().push(run.fencing_token());
            work(journal.clone(), 125)
        }));
    }
    sleep(SECOND * 190).await;
    assert_eq!(journal.seconds_of("start"), [0, 130]);
    assert!(tokens.lock().unwrap().is_sorted_by(|one, next| one < next));
}

#[path = "../pages/guide/code/batch.rs"]
mod batch;

mod bank {
    use crate::jobs::{Failure, Journal, PAYMENTS, work};

    /// Only one payment of each four is recorded, so the journal has a line for each step.
    pub(super) async fn transfer(id: u64, _key: &str) -> Result<(), Failure> {
        if id.is_multiple_of(4) {
            return work(PAYMENTS.get(), 9).await;
        }
        work(Journal::new(), 9).await
    }
}

tokio::task_local! {
    static PAYMENTS: Journal;
}

/// The guide's batch, with nine steps of 9 s.
async fn pay_all(run: JobRun, journal: Journal) -> Result<(), Failure> {
    let due: Vec<_> = (0..36).collect();
    PAYMENTS.scope(journal, batch::pay_all(&run, &due)).await
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_overruns_stops_between_payments_and_continues_after_the_usual_pause() {
    let (process, period, journal) = start_period(PERIOD * 2).await;
    let own = journal.clone();
    let job = process
        .manager()
        .every("job:overrun", PERIOD * 2)
        .until_success();
    let job = job.limit(SECOND * 20);
    tokio::spawn(job.run(move |run| pay_all(run, own.clone())));
    sleep(SECOND * 190).await;
    let starts = [0, 9, 18, 47, 56, 65, 94, 103, 112];
    assert_eq!(journal.seconds_of("start"), starts);
    assert_eq!(journal.seconds_of("end"), starts.map(|start| start + 9));
    assert_eq!(warnings("job:overrun", "stopped at its limit").len(), 2);
    assert_eq!(warnings("job:overrun", "").len(), 2);
    let key = format!("job:overrun:{period}");
    assert!(process.manager().result_ttl(&key).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_deploy_stops_a_batch_between_payments_and_another_instance_pays_the_rest() {
    let (first, _, journal) = start_period(PERIOD * 2).await;
    let second = first.another_process();
    for process in [&first, &second] {
        let journal = journal.clone();
        let job = process
            .manager()
            .every("job:deployed", PERIOD * 2)
            .until_success();
        tokio::spawn(job.run(move |run| pay_all(run, journal.clone())));
        sleep(SECOND).await;
    }
    let serving = first
        .manager()
        .serve(sleep(SECOND * 8), BUDGET, idle_server);
    serving.await.unwrap();
    assert_eq!(journal.seconds_of("end"), [9, 18]);
    // `main` returns now, so a later line would be lost.
    let notices = logs::notices_about("key=job:deployed");
    assert!(matches!(&notices[..], [line] if line.contains("job stopped early")));
    sleep(SECOND * 170).await;
    assert_eq!(journal.seconds_of("start").len(), 9);
    assert_eq!(journal.seconds_of("end").last(), Some(&84));
    assert_eq!(warnings("job:deployed", ""), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_keeps_failing_backs_off_until_its_period_ends() {
    let (process, period, journal) = start_period(PERIOD).await;
    let own = journal.clone();
    let job = process
        .manager()
        .every("job:failing", PERIOD)
        .until_success();
    tokio::spawn(job.run(move |_| {
        own.add("start");
        ready(Err("no printer"))
    }));
    sleep(SECOND * 135).await;
    let starts = [0, 10, 30, 55, 78, 89, 99, 100, 110, 130];
    assert_eq!(journal.seconds_of("start"), starts);
    assert_eq!(warnings("job:failing", "").len(), starts.len());
    let words = format!("period={period} error=\"no printer\"");
    assert_eq!(warnings("job:failing", &words).len(), 7);
}

#[tokio::test(start_paused = true)]
async fn an_hourly_job_runs_if_its_database_is_back_late_in_the_period() {
    for minute in [47, 53, 58] {
        let (process, period, journal) = start_period(DAY / 24).await;
        let own = journal.clone();
        let back = Instant::now() + SECOND * 60 * minute;
        let job = process
            .manager()
            .every("job:recovers", DAY / 24)
            .until_success();
        tokio::spawn(job.run(move |run| {
            let is_back = Instant::now() >= back;
            own.add(&format!("{} {is_back}", run.period()));
            ready(is_back.then_some(()).ok_or("no database"))
        }));
        sleep(DAY / 24).await;
        let runs = journal.seconds_of(&format!("{period} true"));
        assert_eq!(runs.len(), 1, "{minute}");
        process.manager().shutdown(BUDGET).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_finishes_during_a_stall_in_its_leases_last_second_is_not_repeated() {
    let (process, period, journal) = start_period(PERIOD * 6).await;
    let own = journal.clone();
    let job = process
        .manager()
        .every("job:stalled", PERIOD * 6)
        .until_success();
    tokio::spawn(job.run(move |_| work(own.clone(), 29)));
    sleep(SECOND).await;
    process.cut();
    sleep(SECOND * 31).await;
    process.heal();
    sleep(PERIOD * 5).await;
    assert_eq!(journal.seconds_of("end"), [29]);
    assert_eq!(warnings("job:stalled", "job failed"), [""; 0]);
    // An instance that doesn't read the status, such as one of 0.6.0, only sees this key.
    let key = format!("job:stalled:{period}");
    assert!(process.manager().result_ttl(&key).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_run_that_loses_its_lock_tells_its_clones_to_stop_and_one_that_returns_does_not() {
    let (process, _, journal) = start_period(DAY).await;
    let (sender, mut runs) = mpsc::unbounded_channel();
    let mut seconds = [u32::MAX].into_iter();
    let job = process.manager().every("job:clones", DAY).until_success();
    let own = journal.clone();
    tokio::spawn(job.run(move |run| {
        sender.send(run).unwrap();
        work(own.clone(), seconds.next().unwrap_or(1))
    }));
    let lost = runs.recv().await.unwrap();
    assert!(!lost.should_stop());
    process.forget("job:clones");
    sleep(PERIOD).await;
    assert!(lost.should_stop());
    assert_eq!(journal.seconds_of("end").len(), 1);
    assert!(!runs.recv().await.unwrap().should_stop());
}

#[tokio::test(start_paused = true)]
async fn a_second_schedule_or_a_leader_on_a_jobs_key_is_refused() {
    logs::listen();
    let process = TestLocks::new();
    let locks = process.manager();
    let run = |job: JobRequest<Attempts>| job.run(|_| ready(Ok::<_, Failure>(())));
    let start = async |job| {
        let task = tokio::spawn(run(job));
        sleep(SECOND).await;
        task.abort_handle()
    };
    let count = |key| warnings(key, "give each its own key").len();
    let mut firsts = Vec::new();
    for key in ["job:offsets", "job:periods", "job:led", "job:fine"] {
        firsts.push(start(locks.every(key, DAY).until_success()).await);
    }
    let _leadership = locks.leader("job:leads").campaign().unwrap();
    for job in [
        locks
            .every("job:offsets", DAY)
            .until_success()
            .offset(DAY / 3),
        locks.every("job:periods", DAY / 2).until_success(),
        locks.every("job:leads", DAY).until_success(),
    ] {
        timeout(SECOND, run(job)).await.unwrap().unwrap_err();
    }
    locks.leader("job:led").campaign().unwrap_err();
    let keys = ["job:offsets", "job:periods", "job:led", "job:leads"];
    assert_eq!(keys.map(count), [1; 4]);
    assert!(firsts.iter().all(|first| !first.is_finished()));

    start(locks.every("job:fine", DAY).until_success()).await;
    start(
        TestLocks::new()
            .manager()
            .every("job:fine", DAY / 2)
            .until_success(),
    )
    .await;
    start(locks.every("job:replaced", DAY).until_success())
        .await
        .abort();
    start(locks.every("job:replaced", DAY / 2).until_success()).await;
    assert_eq!(["job:fine", "job:replaced"].map(count), [0; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_hangs_is_cancelled_after_its_grace_and_its_period_still_finishes() {
    for (key, period, restart) in [
        ("job:hung", 100, 50 + 14 + 10),
        ("job:short", 20, 10 + 5 + 2),
    ] {
        let (process, _, journal) = start_period(SECOND * period).await;
        let own = journal.clone();
        let job = process
            .manager()
            .every(key, SECOND * period)
            .until_success();
        let job = job.limit(SECOND * period / 2);
        let mut seconds = [u32::MAX].into_iter();
        tokio::spawn(job.run(move |_| work(own.clone(), seconds.next().unwrap_or(1))));
        sleep(SECOND * (period - 1)).await;
        assert_eq!(journal.seconds_of("end"), [restart + 1]);
        assert!(matches!(&warnings(key, "")[..], [line] if line.contains("raise its `limit`")));
        let notices = logs::notices_about(&format!("key={key}"));
        assert!(!notices.concat().contains("max_hold"), "{notices:?}");
        process.manager().shutdown(BUDGET).await;
    }
}

struct PanicsOnDisplay;

impl std::fmt::Display for PanicsOnDisplay {
    fn fmt(&self, _: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        panic!("in Display")
    }
}

struct PanicsOnDrop;

impl Drop for PanicsOnDrop {
    fn drop(&mut self) {
        panic!("in Drop");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_survives_a_panic_in_its_closure_its_future_its_error_and_its_destructor() {
    let (process, _, journal) = start_period(DAY).await;
    let own = journal.clone();
    let mut count = 0;
    let job = process
        .manager()
        .every("job:panics", DAY)
        .until_success()
        .limit(SECOND);
    tokio::spawn(job.run(move |_| {
        count += 1;
        assert!(count != 1, "in the closure");
        let journal = own.clone();
        async move {
            assert!(count != 2, "in run {count}");
            if count == 3 {
                return Err(PanicsOnDisplay);
            }
            if count == 4 {
                let _local = PanicsOnDrop;
                pending::<()>().await;
            }
            journal.add("end");
            Ok(())
        }
    }));
    sleep(DAY / 24).await;
    assert_eq!(journal.seconds_of("end").len(), 1);
    for place in ["in the closure", "in run 2", "in Display", "in Drop"] {
        let words = format!("it panicked: {place}");
        assert_eq!(warnings("job:panics", &words).len(), 1, "{place}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_run_within_its_period_is_not_reported_as_stuck() {
    let (process, _, journal) = start_period(DAY).await;
    let own = journal.clone();
    let job = process.manager().every("job:long", DAY).until_success();
    tokio::spawn(job.run(move |_| work(own.clone(), 3_600)));
    sleep(SECOND * 3_601).await;
    assert_eq!(journal.seconds_of("end"), [3_600]);
    assert_eq!(warnings("job:long", ""), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn without_a_limit_a_run_is_neither_cancelled_nor_told_to_stop() {
    let (process, _, journal) = start_period(PERIOD).await;
    let own = journal.clone();
    let job = process
        .manager()
        .every("job:unlimited", PERIOD)
        .until_success();
    tokio::spawn(job.run(move |run| {
        let journal = own.clone();
        async move {
            work(journal, 250).await?;
            assert!(!run.should_stop());
            Ok::<_, Failure>(())
        }
    }));
    sleep(SECOND * 251).await;
    assert_eq!(journal.seconds_of("end"), [250]);
    assert_eq!(warnings("job:unlimited", ""), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_run_is_stuck_after_its_period_or_warn_after_whichever_is_longer() {
    for (key, period, stuck_after) in [("job:stuck-often", 100, 300), ("job:stuck-rare", 900, 900)]
    {
        let (process, _, journal) = start_period(SECOND * period).await;
        let job = process
            .manager()
            .every(key, SECOND * period)
            .until_success();
        tokio::spawn(job.run(move |_| work(journal.clone(), u32::MAX)));
        sleep(SECOND * (stuck_after - 1)).await;
        assert_eq!(warnings(key, ""), [""; 0]);
        sleep(SECOND * 100).await;
        assert!(matches!(&warnings(key, "")[..], [line] if line.contains("may be stuck")));
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_logged_once_and_delays_the_run_by_one_pause_at_most() {
    let (process, _, journal) = start_period(PERIOD * 6).await;
    let cut_off = process.another_process();
    cut_off.cut();
    let own = journal.clone();
    let job = cut_off
        .manager()
        .every("job:outage", PERIOD * 6)
        .until_success();
    tokio::spawn(job.run(move |_| work(own.clone(), 1)));
    sleep(PERIOD * 3).await;
    cut_off.heal();
    sleep(SECOND * 62).await;
    assert_eq!(journal.seconds_of("end").len(), 1);
    assert!(
        matches!(&warnings("job:outage", "")[..], [line] if line.contains("can't get its lock"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_killed_instance_does_not_cost_a_short_period_its_run() {
    let (first, _, journal) = start_period(SECOND * 20).await;
    let second = first.another_process();
    for process in [&first, &second] {
        let journal = journal.clone();
        let job = process
            .manager()
            .every("job:killed", SECOND * 20)
            .until_success();
        let seconds = if std::ptr::eq(process, &first) { 99 } else { 1 };
        tokio::spawn(job.run(move |_| work(journal.clone(), seconds)));
        sleep(SECOND / 10).await;
    }
    first.cut();
    sleep(SECOND * 19).await;
    assert_eq!(journal.seconds_of("end"), [17]);
}

#[tokio::test(start_paused = true)]
async fn dropping_the_future_lets_the_step_finish_and_starts_no_other() {
    let (process, _, journal) = start_period(PERIOD).await;
    let own = journal.clone();
    let job = process
        .manager()
        .every("job:dropped", PERIOD)
        .until_success();
    let job = job.run(move |run| pay_all(run, own.clone()));
    timeout(SECOND * 10, job).await.unwrap_err();
    sleep(PERIOD * 2).await;
    assert_eq!(journal.seconds_of("start"), [0, 9]);
    assert_eq!(journal.seconds_of("end"), [9, 18]);
}

#[tokio::test(start_paused = true)]
async fn as_a_workers_server_it_ends_when_its_run_has_finished_the_period() {
    let (process, period, journal) = start_period(PERIOD).await;
    let other = process.another_process();
    let own = journal.clone();
    let job = process
        .manager()
        .every("job:worker", PERIOD)
        .until_success();
    let worker = |_stop| job.run(move |_| work(own.clone(), 13));
    let serving = process.manager().serve(sleep(SECOND), BUDGET, worker);
    serving.await.unwrap();
    journal.add("exit");
    assert_eq!(journal.seconds_of("exit"), [13]);
    let key = format!("job:worker:{period}");
    assert!(other.manager().result_ttl(&key).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_run_that_a_shutdown_cancels_is_logged_before_serve_returns() {
    let (process, _, journal) = start_period(PERIOD).await;
    spawn_job(&process, "job:cut-off", &journal, 45);
    let serving = process.manager().serve(sleep(SECOND), BUDGET, idle_server);
    serving.await.unwrap();
    assert_eq!(warnings("job:cut-off", "job failed").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn no_run_starts_after_the_signal() {
    for delay in [Duration::ZERO, SECOND / 20] {
        let process = TestLocks::new();
        let journal = Journal::new();
        // With a delay, the signal arrives while the job's first request is on its way.
        process.slow_down(SECOND / 10);
        spawn_job(&process, "job:late", &journal, 1);
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let busy_server = async |_stop| work(Journal::new(), 4).await;
        let serving = process.manager().serve(ready(()), BUDGET, busy_server);
        serving.await.unwrap();
        assert_eq!(journal.seconds_of("start"), [0; 0]);
    }
    assert_eq!(warnings("job:late", ""), [""; 0]);
}

#[distributed_lock(key = "job:mixed:<period>", mode = "skip", once = PERIOD * 2, on_interrupted = "run", ignore(journal))]
#[distributed_lock(key = "job:mixed", mode = "skip")]
async fn report_by_attribute(period: u64, journal: &Journal) -> Result<(), LockError> {
    journal.add("attribute");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_attribute_and_every_do_not_repeat_each_others_periods() {
    let (process, period, journal) = start_period(PERIOD).await;
    let old = process.another_process();
    let attempt = |period| old.manager().scope(report_by_attribute(period, &journal));
    attempt(period).await.unwrap();
    spawn_job(&process, "job:mixed", &journal, 1);
    sleep(PERIOD + SECOND * 5).await;
    let error = attempt(period + 1).await.unwrap_err();
    assert!(matches!(error, LockError::NoResult { .. }), "{error}");
    assert_eq!(warnings("job:mixed", "").len(), 1);
    assert_eq!(journal.seconds_of("attribute"), [0]);
    assert_eq!(journal.seconds_of("start"), [100]);
}

#[tokio::test(start_paused = true)]
async fn a_period_with_a_stored_value_of_another_type_is_skipped_with_one_warning() {
    let (process, period, journal) = start_period(PERIOD).await;
    let key = format!("job:typed:{period}");
    let once = process
        .manager()
        .lock(lockruntime::raw(&key))
        .once(PERIOD * 2)
        .on_interrupted(lockruntime::OnInterrupted::Run);
    once.run(|| ready(Ok::<_, ()>(42))).await.unwrap().unwrap();
    spawn_job(&process, "job:typed", &journal, 1);
    sleep(PERIOD + SECOND).await;
    assert_eq!(journal.seconds_of("start"), [100]);
    let lines = warnings("job:typed", "");
    assert_eq!(lines.len(), 1);
    assert!(lines[0].contains(&format!("period={period}")), "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn a_call_without_the_attribute_does_not_take_a_period_for_its_result() {
    let (process, period, journal) = start_period(PERIOD).await;
    spawn_job(&process, "billing", &journal, 1);
    sleep(SECOND * 2).await;
    let key = format!("billing:{period}");
    let once = process.manager().lock(lockruntime::raw(&key)).once(DAY);
    let once = once.on_interrupted(OnInterrupted::Run);
    let error = once.run(|| ready(Ok::<_, ()>(()))).await.unwrap_err();
    assert!(error.to_string().contains("scheduled job"), "{error}");
}

#[tokio::test]
async fn a_job_that_can_never_run_returns_and_logs_an_error() {
    logs::listen();
    let locks = LockManager::memory();
    let only_within = LockManager::without_storage("billing", "test").unwrap();
    let masters = tests::masters::Masters::start(3);
    let quorum = LockManager::from_url(&masters.url()).unwrap();
    let job = |period| locks.every("job:invalid", period).until_success();
    for (job, words) in [
        (job(Duration::ZERO), "between 1 ms and half a year"),
        (job(Duration::from_micros(999)), "got 999µs"),
        (job(DAY * 183), "got 15811200s"),
        (job(Duration::MAX), "got 18446744073709551615"),
        (job(DAY).offset(DAY), "offset must be shorter"),
        (job(DAY).limit(Duration::ZERO), "limit is zero"),
        (job(DAY).lease(Duration::ZERO), "the lease must be between"),
        (locks.every("", DAY).until_success(), "invalid lock key"),
        (
            only_within.every("job:invalid", DAY).until_success(),
            "has no backend",
        ),
        (
            quorum.every("job:invalid", DAY).until_success(),
            "doesn't support `once`",
        ),
    ] {
        let job = job.run(|_| ready(Err("it has run")));
        let error = tests::timing::soon(words, job).await.unwrap_err();
        let error = error.to_string();
        assert!(error.contains(words), "{error}");
        let lines = logs::warnings_about(&[&error]);
        assert!(matches!(&lines[..], [line] if line.starts_with("ERROR")));
    }
    assert_eq!(warnings("job:invalid", "it has run"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_longest_period_and_an_endless_limit_work() {
    let process = TestLocks::new();
    let journal = Journal::new();
    let own = journal.clone();
    let job = process
        .manager()
        .every("job:long", DAY * 365 / 2)
        .until_success();
    tokio::spawn(job.limit(Duration::MAX).run(move |run| {
        assert!(!run.should_stop());
        work(own.clone(), 100)
    }));
    sleep(PERIOD * 3).await;
    assert_eq!(journal.seconds_of("end").first(), Some(&100));
}

#[test]
fn outside_a_runtime_the_error_asks_for_one() {
    use futures_util::FutureExt;

    let job = LockManager::memory()
        .every("job:no-runtime", DAY)
        .until_success();
    let outcome = job.run(|_| ready(Ok::<_, Failure>(()))).now_or_never();
    let error = outcome.unwrap().unwrap_err();
    assert!(error.to_string().contains("tokio runtime"), "{error}");
}
