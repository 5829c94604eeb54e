//! Jobs that run at their due times, on one of all instances.
//!
//! Each job has one stored [status](status). Its instances [poll](worker) that, and [a pure
//! function](rule::Rule::decide) says what to do. To start a run, an instance takes two locks
//! without waiting, and decides again. `KEY:PERIOD` has `once`, and remembers that the period is
//! finished. `KEY` keeps two runs from overlapping.
//!
//! ```text
//! counted --> running --> succeeded, failed, or at its limit     written by its own instance
//!    |           +------> stopped, which gives its attempt back  written by its own instance
//!    +-----------+------> interrupted                            by any, once its lock is gone
//! ```
//!
//! 1. A run only starts under `KEY`, and a scheduled one only while its period's key has no result.
//!    Releases without a status follow the same rule, so they can run beside this one.
//! 2. An attempt is counted before it starts, together with its lock's fencing token. An instance
//!    only starts once it has seen its own token there.
//! 3. Only that token ends the run. Any instance may mark it as interrupted once that token no
//!    longer holds the lock.
//! 4. Each schedule has its own place in the status, so two of them never reset each other's
//!    attempts. A calendar never makes up a time from before it was deployed.
//! 5. A slower clock doesn't start a period once a faster one has begun a later one.
//! 6. An instance that has seen a higher version of the status than the backend has writes it back.
//!
//! The loop runs in its own task, and is only dropped with its runtime, which equals a kill.

#[cfg(feature = "cron")]
mod calendar;
mod inspect;
mod keys;
#[cfg(any(feature = "cli", feature = "dashboard"))]
mod list;
mod reporter;
mod rule;
mod run;
mod schedule;
mod status;
mod store;
#[cfg(test)]
#[cfg(all(feature = "cron", feature = "testing"))]
mod tests;
mod worker;

use std::fmt::Display;
use std::marker::PhantomData;
use std::time::Duration;

use futures_util::FutureExt;

use super::role::Role;
use super::task::run_in_task;
use crate::error::ConfigError;
use crate::key::IntoKey;
use crate::manager::LockManager;
use crate::os::clock;
use crate::telemetry::{self, BackgroundEvent};
pub use inspect::{JobState, JobStatus};
use keys::JobKeys;
use rule::Rule;
pub use run::JobRun;
use schedule::Schedule;
#[cfg(feature = "cli")]
pub(crate) use status::STATUS_PREFIX;
use worker::{Function, Job};

impl LockManager {
    /// Creates a job that runs at the times of a cron `expression` in the time zone `zone`, on one
    /// of all instances that share the backend. See [the guide](crate::guide::jobs).
    ///
    /// `expression` has five fields: the minute, hour, day of the month, month and weekday. A sixth
    /// field before them is the second. `zone` is an IANA name, such as `Europe/Berlin` or `UTC`.
    /// [`run`](JobRequest::run) checks both.
    ///
    /// A new job waits for its next due time, and so does one whose schedule you have changed.
    /// After an outage, the latest missed time runs once. When the clocks change, a skipped time
    /// runs right after the gap, and a repeated time runs once.
    ///
    /// The job locks `key` and `key:NUMBER`, as [`every`](Self::every) does, so give each job its
    /// own key, with a prefix such as `job:`.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn write_report(_: lockruntime::JobRun) -> std::io::Result<()> { Ok(()) }
    /// # fn start(locks: &lockruntime::LockManager) {
    /// let job = locks.cron("job:report", "0 9 * * MON-FRI", "Europe/Berlin");
    /// tokio::spawn(job.attempts(3).run(write_report));
    /// # }
    /// ```
    #[cfg(feature = "cron")]
    pub fn cron(
        &self,
        key: impl IntoKey,
        expression: impl Into<String>,
        zone: impl Into<String>,
    ) -> JobRequest {
        let times = Times::Cron {
            expression: expression.into(),
            zone: zone.into(),
        };
        JobRequest::new(self, JobKeys::new(key.into_key()), times)
    }

    /// Creates a job that runs once in each `period`, on one of all instances that share the
    /// backend. For a time of day, a weekday or a month, use `cron` instead. See
    /// [the guide](crate::guide::jobs#at-a-fixed-interval).
    ///
    /// Periods count from 1970 in UTC, and can last from 1 ms to half a year. Each instance tries
    /// the current period at its start, and then ten times per period or once a minute, whichever
    /// is more often. The first run that returns `Ok` finishes the period, so a deploy, a crash or
    /// an outage only delays it, if the job has an attempt left, and the outage or the killed
    /// instance's lease ends within the period.
    ///
    /// A run may take any time, unless you set a [`limit`](JobRequest::limit). One that outlasts
    /// both its period and the manager's [`warn_after`](crate::LockManagerBuilder::warn_after) is
    /// reported as stuck.
    ///
    /// The job locks `key` and `key:PERIOD`, so each job and each schedule needs its own key. That
    /// key is also the label of the job's metrics.
    ///
    /// Give jobs their own prefix, such as `job:`. `PERIOD` is a number, so the job `billing` can
    /// meet a function with `once` and the key `billing:<id>`. If the function comes second, it
    /// returns [`LockError::NoResult`](crate::LockError::NoResult). If the job does, it skips that
    /// period with a warning.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use std::time::Duration;
    ///
    /// # async fn refresh_rates(_: lockruntime::JobRun) -> std::io::Result<()> { Ok(()) }
    /// # fn start(locks: &lockruntime::LockManager) {
    /// let job = locks.every("job:rates", Duration::from_mins(15));
    /// tokio::spawn(job.until_success().run(refresh_rates));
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
    /// let job = process.manager().every("job:report", DAY).attempts(1);
    /// tokio::spawn(job.run(move |run| std::future::ready(sender.send(run.period()))));
    /// tokio::time::sleep(DAY * 2).await;
    /// assert_eq!(runs.try_iter().count(), 3);
    /// # }
    /// ```
    pub fn every(&self, key: impl IntoKey, period: Duration) -> JobRequest {
        JobRequest::new(self, JobKeys::new(key.into_key()), Times::Every(period))
    }
}

/// A scheduled job and its options, created by `LockManager::cron` or [`LockManager::every`].
///
/// Before you can [`run`](Self::run) it, say how often it may start for one due time, with
/// [`attempts`](Self::attempts) or [`until_success`](Self::until_success).
#[derive(Clone, Debug)]
#[must_use = "a job does nothing until you call `run`, and await or spawn its future"]
pub struct JobRequest<Choice = ()> {
    settings: Settings,
    choice: PhantomData<Choice>,
}

/// The state of a [`JobRequest`] that has said how often it may start, as in `JobRequest<Attempts>`.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Attempts;

/// Holds once a job says how often it may start.
#[diagnostic::on_unimplemented(
    message = "a job must say how often it may start for one due time",
    label = "call `.attempts(n)` or `.until_success()` before this",
    note = "`.until_success()` retries until the next due time, as jobs did before 0.7.0, so use \
            it for work that is safe to repeat",
    note = "`.attempts(3)` gives up after three starts on all instances together, and \
            `.attempts(1)` never repeats a run that has failed or was killed"
)]
pub trait StatesAttempts {}

#[diagnostic::do_not_recommend]
impl StatesAttempts for Attempts {}

#[derive(Clone, Debug)]
struct Settings {
    locks: LockManager,
    keys: JobKeys,
    times: Times,
    offset: Duration,
    max_attempts: Option<u32>,
    lease: Option<Duration>,
    limit: Option<Duration>,
}

/// A schedule as the user has given it.
#[derive(Clone, Debug)]
enum Times {
    Every(Duration),
    #[cfg(feature = "cron")]
    Cron {
        expression: String,
        zone: String,
    },
}

impl JobRequest {
    fn new(locks: &LockManager, keys: JobKeys, times: Times) -> Self {
        let settings = Settings {
            locks: locks.clone(),
            keys,
            times,
            offset: Duration::ZERO,
            max_attempts: None,
            lease: None,
            limit: None,
        };
        Self {
            settings,
            choice: PhantomData,
        }
    }
}

impl<Choice> JobRequest<Choice> {
    /// Lets the job start at most `most` times for one due time, on all instances together. After
    /// the last failure, it gives up until its next due time, or until you
    /// [request a run](LockManager::run_job_now).
    ///
    /// An attempt counts before it starts, so a kill uses one up, and so does a run that reaches
    /// its [`limit`](Self::limit). `attempts(1)` is therefore cron's "at most once". The exception
    /// is a run that returns `Ok` after [`JobRun::should_stop`] has told it of a shutdown, which
    /// uses no attempt, so that another instance does the rest.
    pub fn attempts(self, most: u32) -> JobRequest<Attempts> {
        self.with_max_attempts(Some(most))
    }

    /// Retries the job until a run succeeds, or until its next due time. That can be dozens of
    /// starts, so **the job must be idempotent**.
    pub fn until_success(self) -> JobRequest<Attempts> {
        self.with_max_attempts(None)
    }

    fn with_max_attempts(mut self, max_attempts: Option<u32>) -> JobRequest<Attempts> {
        self.settings.max_attempts = max_attempts;
        JobRequest {
            settings: self.settings,
            choice: PhantomData,
        }
    }

    /// Starts each period of [`every`](LockManager::every) this much later, such as five minutes
    /// for an hourly job at five past. It must be shorter than the period. Weekly periods start on
    /// Thursday, as 1970 did.
    ///
    /// Changing the offset of a deployed job can skip a run, or add one.
    pub fn offset(mut self, offset: Duration) -> Self {
        self.settings.offset = offset;
        self
    }

    /// Sets how long a killed instance blocks the job. It doesn't limit a run.
    ///
    /// Defaults to the manager's lease, but to at most three quarters of the time between two due
    /// times, or if you set a [`limit`](Self::limit), that limit and its grace. It isn't lowered
    /// below one second. With a shorter lease, a run only
    /// [survives shorter outages](crate::guide::choosing#the-lease).
    pub fn lease(mut self, lease: Duration) -> Self {
        self.settings.lease = Some(lease);
        self
    }

    /// Sets how long a run may take until [`JobRun::should_stop`] returns `true`. Unlimited by
    /// default, so a run that hangs blocks the job until its process ends.
    ///
    /// A run that continues is cancelled at its next `.await` after
    /// [a grace](crate::guide::settings#time-limits).
    pub fn limit(mut self, limit: Duration) -> Self {
        self.settings.limit = Some(limit);
        self
    }

    /// Calls `job` whenever it is due, and no other instance is faster, until the manager shuts
    /// down.
    ///
    /// Spawn the future, or pass it to [`serve`](LockManager::serve) as a worker's server. At a
    /// shutdown, it waits for the current run, and returns `Ok`. Annotated functions in the job use
    /// this manager.
    ///
    /// An error or a panic is logged, and the job is retried while it has attempts left. All
    /// instances share one backoff. It starts at a minute, or at a tenth of a shorter period than
    /// ten minutes, doubles with each failure up to a quarter of the period, and shrinks again
    /// towards the next due time.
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
    /// tokio::spawn(job.until_success().run(move |_| {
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
    /// [`ConfigError`] if the job can never run, because its key, its schedule, its attempts or a
    /// duration is invalid, its backend doesn't support `once`, or its manager runs another
    /// schedule or a leader with its key. This error is also logged.
    ///
    /// # Panics
    ///
    /// Panics if the tokio runtime has no timers.
    pub fn run<F, R, E>(self, mut job: F) -> impl Future<Output = Result<(), ConfigError>> + Send
    where
        F: FnMut(JobRun) -> R + Send + 'static,
        R: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
        Choice: StatesAttempts,
    {
        let to_text = |result: Result<(), E>| result.map_err(|error| format!("{error:#}"));
        let function = Box::new(move |run| job(run).map(to_text).boxed());
        self.settings.start(function, unix_time)
    }
}

impl Settings {
    async fn start(self, function: Function, clock: fn() -> Duration) -> Result<(), ConfigError> {
        let name = self.keys.name;
        // This precedes every check, so that the alert also finds a job that is refused.
        let first_gauge = match self.times {
            Times::Every(period) => BackgroundEvent::JobScheduled(period),
            #[cfg(feature = "cron")]
            Times::Cron { .. } => {
                BackgroundEvent::JobDeadline(clock() + rule::SHORTEST_ALERT_DELAY)
            }
        };
        telemetry::background(name, &first_gauge);
        let refuse = |reason: String| Role::Job(String::new()).refuse(name, &reason);
        let rule = self.build_rule().map_err(refuse)?;
        let role = Role::Job(rule.name.clone());
        run_in_task(self.locks.clone(), role, name, move |stop| {
            let job = Job {
                locks: self.locks,
                keys: self.keys,
                rule,
                lease: self.lease,
                limit: self.limit,
                stop,
                clock,
            };
            Box::pin(job.run(function))
        })
        .await
    }

    fn build_rule(&self) -> Result<Rule, String> {
        let schedule = match &self.times {
            Times::Every(period) => Schedule::every(*period, self.offset)?,
            #[cfg(feature = "cron")]
            Times::Cron { .. } if !self.offset.is_zero() => {
                return Err("only `every` takes an offset; change the cron expression".to_owned());
            }
            #[cfg(feature = "cron")]
            Times::Cron { expression, zone } => {
                let calendar = calendar::Calendar::new(expression, zone, unix_time().as_secs())?;
                Schedule::Cron(Box::new(calendar))
            }
        };
        if self.limit == Some(Duration::ZERO) {
            return Err("its limit is zero; set the time that a run may take".to_owned());
        }
        if self.max_attempts == Some(0) {
            return Err("it has no attempts; write `attempts(1)` for a single start".to_owned());
        }
        Ok(Rule::new(schedule, self.max_attempts))
    }
}

fn unix_time() -> Duration {
    Duration::from_micros(clock::wall_micros())
}
