//! What a job's function gets for one run.

use std::future::pending;
use std::pin::pin;
use std::time::SystemTime;

use futures_util::future::select;
use tokio::sync::watch;

use super::rule::Start;
use crate::background::stop::Stop;
use crate::os::clock::{self, Moment};
use crate::token::FencingToken;

/// One run of a scheduled job, which [`JobRequest::run`](crate::JobRequest::run) passes to your
/// function.
///
/// It is cheap to clone, so you can pass it to a task or a thread.
#[derive(Clone, Debug)]
pub struct JobRun {
    start: Start,
    fencing_token: FencingToken,
    stop: Stop,
    limit: Option<Moment>,
    /// Why the run was first told to stop, if it was.
    told: watch::Sender<Option<StopReason>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopReason {
    /// The manager is shutting down, or the job's future was dropped.
    Shutdown,
    Limit,
    Cancelled,
}

impl JobRun {
    pub(super) fn new(
        start: Start,
        token: FencingToken,
        stop: Stop,
        limit: Option<Moment>,
    ) -> Self {
        Self {
            start,
            fencing_token: token,
            stop,
            limit,
            told: watch::Sender::default(),
        }
    }

    /// The time at which this run was due. Take a report's day or month from this, and not from the
    /// clock, because a run can be late after an outage.
    ///
    /// Every retry gets the same time. A run that was
    /// [requested](crate::LockManager::run_job_now) gets the job's latest due time.
    #[must_use]
    pub fn due(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.start.period.due
    }

    /// The number of this attempt on all instances together, starting at 1 for each due time and
    /// each request. It repeats after a run that has stopped for a shutdown.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.start.attempt
    }

    /// A number for this run's [due time](Self::due), which suits an idempotency key.
    ///
    /// With `every`, it is the Unix time less the offset, divided by the period's length. With
    /// `cron`, it is the due time in seconds since 1970.
    #[must_use]
    pub fn period(&self) -> u64 {
        self.start.period.number
    }

    /// The [fencing token](crate::FencingToken) of the job's key, which grows with every run.
    #[must_use]
    pub fn fencing_token(&self) -> FencingToken {
        self.fencing_token
    }

    /// Whether the run should return instead of starting its next step, because the manager is
    /// shutting down, the run has reached its [`limit`](crate::JobRequest::limit), or the job's
    /// future was dropped. It is also `true` once the run was cancelled, so that its blocking work
    /// can stop.
    ///
    /// **Once this has returned `true`, the run is unfinished**, even if the job returns `Ok`, and
    /// the next run does the rest. So only call it while there is work left. A run that stops for
    /// a shutdown and returns `Ok` uses no [attempt](crate::JobRequest::attempts).
    #[must_use]
    pub fn should_stop(&self) -> bool {
        if self.limit.is_some_and(|limit| clock::now() >= limit) {
            self.tell(StopReason::Limit);
        } else if self.stop.is_requested() {
            self.tell(StopReason::Shutdown);
        }
        self.told().is_some()
    }

    /// Completes when [`should_stop`](Self::should_stop) becomes `true`, or at once if it already
    /// is. **Once this has completed, the run is unfinished**, as after `should_stop`.
    ///
    /// Use it in a `select!` to end a wait. Don't race it against a write, because that cancels the
    /// write midway.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// # async fn is_export_ready() -> std::io::Result<bool> { Ok(true) }
    /// # async fn download_export() -> std::io::Result<()> { Ok(()) }
    /// async fn fetch_export(run: lockruntime::JobRun) -> std::io::Result<()> {
    ///     while !is_export_ready().await? {
    ///         tokio::select! {
    ///             () = run.stop_requested() => return Ok(()), // another instance continues
    ///             () = tokio::time::sleep(Duration::from_secs(30)) => {}
    ///         }
    ///     }
    ///     download_export().await
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. A future that is dropped before it completes changes nothing.
    pub fn stop_requested(&self) -> impl Future<Output = ()> + Send + use<> {
        let run = self.clone();
        async move {
            let mut told = run.told.subscribe();
            while !run.should_stop() {
                let limit = async {
                    match run.limit {
                        Some(limit) => clock::sleep_towards(limit).await,
                        None => pending().await,
                    }
                };
                let requested = pin!(run.stop.requested());
                select(select(requested, pin!(limit)), pin!(told.changed())).await;
            }
        }
    }

    pub(super) fn tell(&self, reason: StopReason) {
        self.told.send_if_modified(|told| {
            let is_first = told.is_none();
            told.get_or_insert(reason);
            is_first
        });
    }

    pub(super) fn told(&self) -> Option<StopReason> {
        *self.told.borrow()
    }
}
