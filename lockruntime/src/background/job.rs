//! A job that runs once in each period, across all instances.
//!
//! Each attempt takes two locks without waiting. `KEY:PERIOD` has `once`, and remembers that the
//! period is finished. `KEY` keeps two periods from overlapping. Finished periods are stored, so
//! these keys must never change.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::mem::DropGuard;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::role::Role;
use super::schedule::Schedule;
use super::stop::Stop;
use super::task::{catch_panic, is_bad_setting, report_unreached, run_in_task};
use crate::call::nesting;
use crate::error::{ConfigError, LockError};
use crate::key::{IntoKey, Key};
use crate::manager::LockManager;
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;
use crate::telemetry::{self, BackgroundEvent};
use crate::token::FencingToken;
use crate::watchdog::Work;

/// A shorter lease could end before a slow backend has granted it.
const SHORTEST_DEFAULT_LEASE: Duration = Duration::from_secs(1);

impl LockManager {
    /// Creates a job that runs once in each `period`, across all instances that share the backend.
    ///
    /// Periods count from 1970 in UTC, and can last from 1 ms to half a year. Each instance tries
    /// the current period at its start, and then ten times per period or once a minute, whichever
    /// is more often. The first run that returns `Ok` finishes the period, so a deploy, a crash or
    /// an outage only delays it, if the outage or the killed instance's lease ends within the
    /// period. See [the guide](crate::guide::background#scheduled-jobs).
    ///
    /// A run may take any time, unless you set a [`limit`](JobRequest::limit). One that outlasts
    /// both its period and the manager's [`warn_after`](crate::LockManagerBuilder::warn_after) is
    /// reported as stuck.
    ///
    /// The job locks `key` and `key:PERIOD`, so each job and each schedule needs its own key. `key`
    /// is static, because it is the label of the job's metrics.
    ///
    /// Give jobs their own prefix, such as `job:`. `PERIOD` is a number, so the job `billing` can
    /// meet a function with `once` and the key `billing:<id>`. If the function comes second, it
    /// returns [`LockError::NoResult`]. If the job does, it skips that period with a warning.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use std::time::Duration;
    ///
    /// # async fn write_report(_: lockruntime::JobRun) -> std::io::Result<()> { Ok(()) }
    /// # fn start(locks: &lockruntime::LockManager) {
    /// const HOUR: Duration = Duration::from_hours(1);
    /// // Every day at 03:00 UTC.
    /// let job = locks.every("job:report", HOUR * 24).offset(HOUR * 3);
    /// tokio::spawn(job.run(write_report));
    /// # }
    /// ```
    ///
    /// With `TestLocks`, periods follow virtual time. That starts at the machine's time, in the
    /// middle of a period, so two days touch three periods:
    ///
    #[cfg_attr(feature = "testing", doc = "```")]
    #[cfg_attr(not(feature = "testing"), doc = "```ignore")]
    /// use std::time::Duration;
    ///
    /// const DAY: Duration = Duration::from_hours(24);
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)] async fn main() {
    /// // in #[tokio::test(start_paused = true)]
    /// let process = lockruntime::testing::TestLocks::new();
    /// let (sender, runs) = std::sync::mpsc::channel();
    /// let job = process.manager().every("job:report", DAY);
    /// tokio::spawn(job.run(move |run| std::future::ready(sender.send(run.period()))));
    /// tokio::time::sleep(DAY * 2).await;
    /// assert_eq!(runs.try_iter().count(), 3);
    /// # }
    /// ```
    pub fn every(&self, key: impl IntoKey, period: Duration) -> JobRequest {
        let lock_key = key.into_key();
        JobRequest {
            locks: self.clone(),
            key: lock_key.name(),
            lock_key,
            period,
            offset: Duration::ZERO,
            lease: None,
            limit: None,
        }
    }
}

/// A scheduled job and its options, created by [`LockManager::every`].
#[derive(Clone, Debug)]
#[must_use = "a job does nothing until you call `run`, and await or spawn its future"]
pub struct JobRequest {
    locks: LockManager,
    key: &'static str,
    lock_key: Key,
    period: Duration,
    offset: Duration,
    lease: Option<Duration>,
    limit: Option<Duration>,
}

impl JobRequest {
    /// Starts each period this much later, such as three hours for a daily job at 03:00 UTC. It
    /// must be shorter than the period. Weekly periods start on Thursday, as 1970 did.
    ///
    /// Changing the offset of a deployed job can skip a run, or add one.
    pub fn offset(mut self, offset: Duration) -> Self {
        self.offset = offset;
        self
    }

    /// Sets how long a killed instance blocks the job. It doesn't limit a run.
    ///
    /// Defaults to the manager's lease, but to at most three quarters of the period, or if you set
    /// a [`limit`](Self::limit), that limit and its grace. It isn't lowered below one second.
    /// With a shorter lease, a run only
    /// [survives shorter outages](crate::guide::choosing#the-lease).
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = Some(lease);
        self
    }

    /// Sets how long a run may take until [`JobRun::should_stop`] returns `true`. Unlimited by
    /// default, so a run that hangs blocks the job until its process ends.
    ///
    /// A run that continues is cancelled at its next `.await` after
    /// [a grace](crate::guide::settings#time-limits).
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = Some(limit);
        self
    }

    /// Calls `job` for each period that no instance has finished, until the manager shuts down.
    ///
    /// Spawn the future, or pass it to [`serve`](LockManager::serve) as a worker's server. At a
    /// shutdown, it waits for the current run, and returns `Ok`. Annotated functions in the job use
    /// this manager.
    ///
    /// An error or a panic is logged, and the job is retried. This instance's pause doubles with
    /// each failure, up to a quarter of the period, and shrinks again towards the period's end.
    ///
    /// A run that blocks its thread can't be cancelled and keeps the lock, so move such calls to
    /// `spawn_blocking`.
    ///
    /// # Examples
    ///
    /// A run's future can't borrow from `job`, so `async move |_| …` fails with an error about
    /// `FnMut` if it captures anything. Clone what the run needs in an ordinary closure instead:
    ///
    /// ```no_run
    /// # async fn purge(_: &str) -> std::io::Result<()> { Ok(()) }
    /// # fn start(locks: &lockruntime::LockManager, db: std::sync::Arc<str>) {
    /// let job = locks.every("job:purge", std::time::Duration::from_mins(1));
    /// tokio::spawn(job.run(move |_| {
    ///     let db = db.clone();
    ///     async move { purge(&db).await }
    /// }));
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// The job runs in a task of its own, so dropping the future cancels nothing. No further run
    /// starts, and [`JobRun::should_stop`] returns `true` in the current one.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the job can never run, because its key or a duration is invalid, its
    /// backend doesn't support `once`, or its manager runs another schedule or a leader with its
    /// key. This error is also logged.
    ///
    /// # Panics
    ///
    /// Panics if the tokio runtime has no timers.
    pub fn run<F, R, E>(self, job: F) -> impl Future<Output = Result<(), ConfigError>> + Send
    where
        F: FnMut(JobRun) -> R + Send + 'static,
        R: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        self.start(job)
    }

    async fn start<F, R, E>(self, job: F) -> Result<(), ConfigError>
    where
        F: FnMut(JobRun) -> R + Send + 'static,
        R: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        let Self { period, offset, .. } = self;
        // This precedes every check, so that the alert also finds a job that is refused.
        telemetry::background(self.key, &BackgroundEvent::JobScheduled(period));
        let locks = self.locks.clone();
        let role = Role::Job { period, offset };
        run_in_task(locks, role, self.key, move |stop| self.repeat(stop, job)).await
    }

    async fn repeat<F, R, E>(self, stop: Stop, mut job: F) -> Result<(), String>
    where
        F: FnMut(JobRun) -> R,
        R: Future<Output = Result<(), E>>,
        E: Display,
    {
        let mut schedule = Schedule::new(self.period, self.offset, self.limit)?;
        if !self.locks.capabilities().once {
            return Err(
                "its backend can't store the finished periods, because it doesn't support \
                 `once`; give the job a manager with another backend"
                    .to_owned(),
            );
        }
        let mut reporter = Reporter::new(self.key);
        while !stop.is_requested() {
            telemetry::background(self.key, &BackgroundEvent::JobScheduled(self.period));
            let period = schedule.period_at(read_unix_time());
            if schedule.backoff_left(period, clock::now()).is_none() {
                let mut started = None;
                let attempt = self.attempt(&schedule, period, &stop, &mut job, &mut started);
                let outcome = catch_panic(attempt).await.unwrap_or_else(Outcome::Failed);
                reporter.report(&outcome, period, &schedule);
                match outcome {
                    Outcome::Failed(_) => schedule.back_off(period, read_unix_time(), clock::now()),
                    Outcome::NotLocked(error) if is_bad_setting(&error) => {
                        return Err(format!("{error:#}"));
                    }
                    Outcome::Finished
                    | Outcome::Taken
                    | Outcome::Skipped
                    | Outcome::Stopped(_)
                    | Outcome::NotLocked(_) => {}
                }
            }
            let pause = schedule.pause(read_unix_time(), clock::now());
            stop.pause(pause).await;
        }
        Ok(())
    }

    /// Sets `started` if the job is called. That keeps a shutdown waiting for the caller's log.
    async fn attempt<R, E>(
        &self,
        schedule: &Schedule,
        period: u64,
        stop: &Stop,
        job: &mut impl FnMut(JobRun) -> R,
        started: &mut Option<Work>,
    ) -> Outcome
    where
        R: Future<Output = Result<(), E>>,
        E: Display,
    {
        let work = async || {
            // A call still gets its lock while a server drains (invariant 1).
            let Some(lock) = nesting::current().filter(|_| !stop.is_requested()) else {
                return Err(Outcome::Skipped);
            };
            *started = Some(Work::begin(self.locks.watchdog().clone()));
            let run = JobRun {
                period,
                fencing_token: lock.fencing_token(),
                stop: stop.clone(),
                limit: schedule.limit.map(|limit| clock::now() + limit),
                was_told_to_stop: Arc::default(),
            };
            // Tells the run's clones to stop if it is dropped early, as after a lost lock.
            let unfinished = DropGuard::new(&run, |run| run.was_told_to_stop.store(true, SeqCst));
            let result = job(run.clone()).await.map_err(|error| format!("{error:#}"));
            DropGuard::dismiss(unfinished);
            if run.was_told_to_stop.load(SeqCst) {
                return Err(Outcome::Stopped(StoppedRun {
                    is_at_limit: !stop.is_requested(),
                    error: result.err(),
                }));
            }
            result.map_err(Outcome::Failed)
        };
        let longest_lease = schedule.longest_lease().max(SHORTEST_DEFAULT_LEASE);
        let default_lease = self.locks.default_lease().min(longest_lease);
        let lease = self.lease.unwrap_or(default_lease);
        // Both locks are `endless`, because `warn_after` alone would report every long run as stuck.
        let exclusive = async || {
            let request = self
                .locks
                .lock(self.lock_key.clone().template(self.key))
                .lease(lease);
            // Waiting for this release could outlast the period's lease, and lose a finished run.
            let request = request.release_in_background();
            let mut request = request.with_own_log().endless().stuck_after(self.period);
            if let Some(max_hold) = schedule.max_hold() {
                request = request.max_hold(max_hold);
            }
            match request.run_or_skip(work).await {
                Ok(result) => result.unwrap_or(Err(Outcome::Skipped)),
                Err(error) => Err(Outcome::NotLocked(error)),
            }
        };
        let key = self.lock_key.with_suffix(&format!(":{period}"));
        let request = self.locks.lock(key.template(intern_template(self.key)));
        let request = request.with_own_log();
        let once = request.endless().lease(lease).once(self.period * 2);
        match once.for_period().try_run(exclusive).await {
            Ok(Ok(_)) => Outcome::Finished,
            Err(LockError::NoResult { .. }) => Outcome::Taken,
            Err(LockError::Busy { .. } | LockError::ShuttingDown { .. }) => Outcome::Skipped,
            Ok(Err(Outcome::NotLocked(error))) | Err(error) if started.is_some() => {
                Outcome::Failed(describe_cancellation(&error))
            }
            Ok(Err(outcome)) => outcome,
            Err(error) => Outcome::NotLocked(report_unreached(&self.locks, error)),
        }
    }
}

/// One run of a scheduled job, which [`JobRequest::run`] passes to your function.
#[derive(Clone, Debug)]
pub struct JobRun {
    period: u64,
    fencing_token: FencingToken,
    stop: Stop,
    limit: Option<Moment>,
    was_told_to_stop: Arc<AtomicBool>,
}

impl JobRun {
    /// The number of this run's period: the Unix time less the offset, divided by the period's
    /// length. Every retry of a period gets the same number.
    #[must_use]
    pub fn period(&self) -> u64 {
        self.period
    }

    /// The [fencing token](crate::FencingToken) of the job's key, which grows with every run.
    #[must_use]
    pub fn fencing_token(&self) -> FencingToken {
        self.fencing_token
    }

    /// Whether the run should return instead of starting its next step, because the manager is
    /// shutting down, the run has reached its [`limit`](JobRequest::limit), or the job's future was
    /// dropped. It is also `true` once the run was cancelled, so that its blocking work can stop.
    ///
    /// **Once this has returned `true`, the period stays unfinished**, even if the job returns
    /// `Ok`, and the next run does the rest. So only call it while there is work left.
    #[must_use]
    pub fn should_stop(&self) -> bool {
        let is_at_limit = self.limit.is_some_and(|limit| clock::now() >= limit);
        let should_stop = self.stop.is_requested() || is_at_limit;
        self.was_told_to_stop.fetch_or(should_stop, SeqCst) || should_stop
    }
}

/// How one attempt has ended.
enum Outcome {
    /// The period is finished, by this run or by an earlier one.
    Finished,
    /// Another function has stored its result under the period's key. That may be this job's work,
    /// from before a switch from the attribute, so the period must not run.
    Taken,
    /// The job wasn't called, because another instance is running it or the loop is ending.
    Skipped,
    /// The job wasn't called, because its locks failed.
    NotLocked(LockError),
    Stopped(StoppedRun),
    Failed(String),
}

/// A run that has returned after [`JobRun::should_stop`] told it to.
struct StoppedRun {
    is_at_limit: bool,
    error: Option<String>,
}

/// Turns the outcomes of a job's attempts into its logs and metrics.
struct Reporter {
    key: &'static str,
    /// The period of the previous attempt, if its locks failed. An outage is only logged once.
    not_locked_in: Option<u64>,
    /// The latest period whose key had another function's result. That is only logged once.
    taken_in: Option<u64>,
}

impl Reporter {
    fn new(key: &'static str) -> Self {
        Self {
            key,
            not_locked_in: None,
            taken_in: None,
        }
    }

    fn report(&mut self, outcome: &Outcome, period: u64, schedule: &Schedule) {
        let is_logged = self.not_locked_in.take() == Some(period);
        let event = match outcome {
            Outcome::Skipped => return,
            Outcome::Finished => BackgroundEvent::PeriodFinished(schedule.start_of(period)),
            Outcome::Taken => {
                if self.taken_in.replace(period) != Some(period) {
                    telemetry::background(self.key, &BackgroundEvent::KeyShared { period });
                }
                BackgroundEvent::PeriodFinished(schedule.start_of(period))
            }
            Outcome::Failed(error) => BackgroundEvent::JobFailed { period, error },
            Outcome::Stopped(run) => BackgroundEvent::JobStopped {
                period,
                is_at_limit: run.is_at_limit,
                error: run.error.as_deref(),
            },
            Outcome::NotLocked(error) => {
                self.not_locked_in = Some(period);
                if is_logged || is_bad_setting(error) {
                    return;
                }
                BackgroundEvent::NotLocked(error)
            }
        };
        telemetry::background(self.key, &event);
    }
}

/// The lock's own message would advise `max_hold`, which a job doesn't have.
fn describe_cancellation(error: &LockError) -> String {
    if let LockError::HoldCapReached { cap, .. } = error {
        return format!(
            "it was cancelled after {cap:?}; check `should_stop` between its steps, or raise its \
             `limit`"
        );
    }
    format!("{error:#}")
}

fn read_unix_time() -> Duration {
    Duration::from_micros(clock::wall_micros())
}

/// Returns the template of a job's periods. Templates are static, so each is leaked once.
fn intern_template(key: &'static str) -> &'static str {
    static TEMPLATES: Mutex<BTreeMap<&str, &str>> = Mutex::new(BTreeMap::new());
    let leak = || &*format!("{key}:<period>").leak();
    lock(&TEMPLATES).entry(key).or_insert_with(leak)
}
