//! A job's status for people, and their requests for a run.

use std::time::{Duration, SystemTime};

use super::rule::{self, CLOCK_TOLERANCE};
use super::status::{RunState, Status, to_date};
use super::store::{StatusKey, pause_after_conflict};
use super::unix_time;
use crate::backend::RenewalState;
use crate::error::LockError;
use crate::key::{IntoKey, LockKey};
use crate::manager::LockManager;
use crate::options::Mode;

/// What a job has done, and what it will do next, as [`LockManager::job_status`] reads it.
///
/// Times are by the clock of the instance that wrote them. A status has no error's text, which
/// could hold a secret, so look for that in the log of [`host`](Self::host).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobStatus {
    /// The schedule that was deployed last, such as `0 9 * * MON-FRI in Europe/Berlin`, or
    /// `every 15m`.
    pub schedule: String,
    /// What has become of the latest run.
    pub state: JobState,
    /// The latest run has used the last attempt without a success, so the job waits for its next
    /// due time, or for a request.
    pub has_given_up: bool,
    /// A due time, a retry or a request has waited for over two minutes, and nothing is running.
    /// So probably no instance has this job any more. After a kill that no instance has noticed,
    /// only the next due time counts, so also watch for [`JobState::Interrupted`].
    pub is_overdue: bool,
    /// Somebody has [requested](LockManager::run_job_now) a run that hasn't started yet.
    pub is_requested: bool,
    /// The due time of the latest run.
    pub due: Option<SystemTime>,
    /// The number of the latest run's attempt, starting at 1.
    pub attempt: Option<u32>,
    /// The limit on attempts that the latest run had. It is `None` with `until_success`.
    pub max_attempts: Option<u32>,
    /// The host of the latest run. Like its attempt and its start, this is unknown for a period that
    /// only its key shows as finished, because a release without a status has run it.
    pub host: Option<String>,
    /// When the latest run started.
    pub started: Option<SystemTime>,
    /// When the latest run ended, if its instance could still record that.
    pub ended: Option<SystemTime>,
    /// When the last successful run ended. If that is unknown, this is its start or its due time.
    pub last_success: Option<SystemTime>,
    /// When the backoff after the latest run ends, if the job has attempts left.
    pub retry_at: Option<SystemTime>,
    /// The first due time that hasn't begun.
    pub next_due: SystemTime,
}

/// What has become of a job's latest run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobState {
    /// The job hasn't run yet.
    Waiting,
    /// The run holds the job's lock. After a kill, this lasts until a renewal is overdue.
    Running,
    /// The run still holds the job's lock, but no longer renews it. Its process is dead, paused or
    /// disconnected.
    Unresponsive,
    /// The run has returned `Ok`.
    Succeeded,
    /// The run has returned an error, has panicked, or was cancelled.
    Failed,
    /// The run has stopped at its [`limit`](crate::JobRequest::limit).
    ReachedLimit,
    /// The run has stopped for a shutdown, so another instance continues it.
    Stopped,
    /// The run's lock has ended without a word from its process, as after a kill. It may have done
    /// all, some or none of its work.
    Interrupted,
}

impl LockManager {
    /// Reads the status of the job with this key, whichever instance runs it. Returns `None` if no
    /// instance has started such a job under this manager's `app` and `environment`.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use lockruntime::{LockError, LockManager};
    ///
    /// async fn is_report_fresh(locks: &LockManager) -> Result<bool, LockError> {
    ///     let status = locks.job_status("job:report").await?;
    ///     let age = status.and_then(|status| status.last_success?.elapsed().ok());
    ///     Ok(age.is_some_and(|age| age < Duration::from_hours(25)))
    /// }
    /// # let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    /// # assert!(!runtime.block_on(is_report_fresh(&LockManager::memory())).unwrap());
    /// ```
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    ///
    /// Same as [`result`](Self::result).
    pub async fn job_status(&self, key: impl IntoKey) -> Result<Option<JobStatus>, LockError> {
        let key = self.resolve_key(&key.into_key(), Mode::Queue)?;
        self.read_job_status(&key).await
    }

    /// Asks for a run of the job with this key, which one of its instances starts within a minute.
    /// This doesn't wait for that run, so follow it with [`job_status`](Self::job_status).
    ///
    /// The run gets fresh attempts, and starts even if its [due time](crate::JobRun::due), which is
    /// the latest one, has succeeded before. Any number of requests during a run give one more run
    /// after it. If no instance is up, the request waits for one.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the run may still be requested.
    ///
    /// # Errors
    ///
    /// [`LockError::InvalidKey`] if no instance has started a job with this key. Otherwise the same
    /// as [`result`](Self::result). After an error of the backend, the run may have been requested.
    pub async fn run_job_now(&self, key: impl IntoKey) -> Result<(), LockError> {
        let key = self.resolve_key(&key.into_key(), Mode::Queue)?;
        if self.request_run(&key).await? {
            return Ok(());
        }
        let reason = "no job has this key under the manager's app and env; a job is known once an \
                      instance has started it, and `lockctl jobs` lists those";
        Err(LockError::invalid_key(key.shown(), Mode::Queue, reason))
    }

    pub(crate) async fn read_job_status(
        &self,
        key: &LockKey,
    ) -> Result<Option<JobStatus>, LockError> {
        match StatusKey::of(self, key).read().await? {
            Some(stored) => self.describe_job(key, stored.status).await,
            None => Ok(None),
        }
    }

    /// Compares a run in the status with the job's lock. `None` if the status is gone by then.
    pub(super) async fn describe_job(
        &self,
        key: &LockKey,
        mut status: Status,
    ) -> Result<Option<JobStatus>, LockError> {
        let mut running_state = JobState::Interrupted;
        while let Some(token) = status.running().map(|run| run.token) {
            let held = self.read_snapshot(key.clone()).await?.held;
            if let Some(held) = held.filter(|held| Some(held.token.get()) == token) {
                running_state = match held.renewal_state() {
                    RenewalState::Overdue { .. } => JobState::Unresponsive,
                    RenewalState::Renewed | RenewalState::Unknown => JobState::Running,
                };
                break;
            }
            // The run may just have ended between the two reads.
            let Some(stored) = StatusKey::of(self, key).read().await? else {
                return Ok(None);
            };
            status = stored.status;
            if status.running().is_some_and(|run| run.token == token) {
                break;
            }
        }
        Ok(JobStatus::new(&status, running_state, unix_time()))
    }

    /// Returns `false` if the job is unknown.
    pub(crate) async fn request_run(&self, key: &LockKey) -> Result<bool, LockError> {
        let place = StatusKey::of(self, key);
        let mut conflicts = 0;
        while let Some(stored) = place.read().await? {
            let mut status = stored.status.clone();
            rule::request(&mut status, unix_time());
            if place.swap(Some(&stored), status).await?.is_some() {
                return Ok(true);
            }
            pause_after_conflict(conflicts).await;
            conflicts += 1;
        }
        Ok(false)
    }

    /// Deletes a job's status, and returns whether it had one.
    #[cfg(feature = "cli")]
    pub(crate) async fn forget_job(&self, key: &LockKey) -> Result<bool, LockError> {
        StatusKey::of(self, key).delete().await
    }
}

impl JobStatus {
    /// `running_state` is what the job's lock says about a run that has no end in the status.
    fn new(status: &Status, running_state: JobState, now: Duration) -> Option<Self> {
        let track = status.schedules.first()?;
        let run = status.run.as_ref();
        let state = run.map_or(JobState::Waiting, |run| match run.state {
            RunState::Running => running_state,
            RunState::Succeeded => JobState::Succeeded,
            RunState::Failed => JobState::Failed,
            RunState::ReachedLimit => JobState::ReachedLimit,
            RunState::Stopped => JobState::Stopped,
            RunState::Interrupted => JobState::Interrupted,
        });
        let has_failed = matches!(
            state,
            JobState::Failed | JobState::ReachedLimit | JobState::Interrupted
        );
        let has_given_up = has_failed && run.is_some_and(|run| run.is_last_attempt());
        let ended = run.and_then(|run| run.ended);
        let retry_at = run.and_then(|run| status.progress(run.period)?.retry_at);
        let retry_at = retry_at.filter(|time| !has_given_up && *time < track.next_due);
        // Without the end of the latest run, nothing says since when a request could have started.
        let is_waiting = status.has_request() && (run.is_none() || ended.is_some());
        let requested = status.requested.filter(|_| is_waiting);
        let starts = retry_at.into_iter().chain(requested);
        // A run that outlasts its period delays the next one.
        let expected = starts
            .fold(track.next_due, u64::min)
            .max(ended.unwrap_or(0));
        let expected = Duration::from_millis(expected);
        Some(Self {
            schedule: track.schedule.clone(),
            state,
            has_given_up,
            is_overdue: state != JobState::Running && now > expected + CLOCK_TOLERANCE,
            is_requested: status.has_request(),
            due: run.map(|run| to_date(run.due)),
            attempt: run.and_then(|run| run.attempt),
            max_attempts: run.and_then(|run| run.max_attempts),
            host: run.and_then(|run| run.host.clone()),
            started: run.and_then(|run| run.started).map(to_date),
            ended: ended.map(to_date),
            last_success: status.last_success.map(to_date),
            retry_at: retry_at.map(to_date),
            next_due: to_date(track.next_due),
        })
    }
}
