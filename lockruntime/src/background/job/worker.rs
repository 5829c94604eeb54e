//! The loop of every job: read the status, decide, and run under the job's locks.

use std::mem::DropGuard;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::keys::JobKeys;
use super::reporter::{Reporter, RunEnd};
use super::rule::{self, Ending, Rule, Start, Step};
use super::run::{JobRun, StopReason};
use super::schedule::Period;
use super::status::{RunState, Status};
use super::store::{StatusKey, StatusStore};
use crate::background::stop::Stop;
use crate::background::task::{catch_panic, is_bad_setting, report_unreached};
use crate::call::nesting;
use crate::error::LockError;
use crate::guard::HeldLock;
use crate::key::Key;
use crate::manager::{LockManager, LockRequest};
use crate::options::Mode;
use crate::os::clock;
use crate::telemetry::CallSite;
use crate::watchdog::Work;

/// A shorter lease could end before a slow backend has granted it.
const SHORTEST_DEFAULT_LEASE: Duration = Duration::from_secs(1);
/// The time in which an instance that has won the job's lock writes its start into the status.
const START_DELAY: Duration = Duration::from_secs(1);
/// How long a run that has returned keeps its locks to write its end.
const LONGEST_END_WRITE: Duration = Duration::from_secs(1);
/// The pause before a failed write of a run's start or end is repeated.
const WRITE_PAUSE: Duration = Duration::from_millis(100);
/// How often a run's end, or its period's key, is written before the loop goes on.
const END_WRITES: usize = 3;

/// The user's function, whose error has become its text.
pub(super) type Function = Box<dyn FnMut(JobRun) -> BoxFuture<'static, Result<(), String>> + Send>;

/// All that doesn't change while a job runs.
pub(super) struct Job {
    pub(super) locks: LockManager,
    pub(super) keys: JobKeys,
    pub(super) rule: Rule,
    pub(super) lease: Option<Duration>,
    pub(super) limit: Option<Duration>,
    pub(super) stop: Stop,
    /// Reads the Unix time. Tests give each instance a clock of its own.
    pub(super) clock: fn() -> Duration,
}

/// This instance's part in one job.
struct Worker<'a> {
    job: &'a Job,
    function: Function,
    store: StatusStore,
    reporter: Reporter<'a>,
    /// This instance hasn't registered its schedule yet.
    is_new: bool,
}

/// How far an attempt has come. This outlives the locked call, which can be cancelled at any await.
#[derive(Default)]
struct Attempt {
    /// Set before the attempt is counted. The `Work` keeps a shutdown waiting for the run's end.
    claim: Option<(u64, Work)>,
    has_started: bool,
    end: Option<RunEnd>,
}

/// Why a locked call hasn't finished its period.
enum Unfinished {
    /// Another instance has the lock.
    Busy,
    /// The loop is ending, or the status no longer asks for this run.
    Withdrawn,
    /// Another function has stored its result under the period's key. That may be this job's work,
    /// from before a switch from the attribute, so the period must not run.
    Taken,
    /// The function has returned, but without a success.
    Returned,
    Panicked(String),
    Failed(LockError),
}

impl Job {
    /// Runs until a stop is requested. The error says why the job can never run.
    pub(super) async fn run(self, function: Function) -> Result<(), String> {
        if !self.locks.capabilities().once {
            return Err(
                "its backend can't store the job's status, because it doesn't support `once`; \
                 give the job a manager with another backend"
                    .to_owned(),
            );
        }
        let describe = |error: LockError| format!("{error:#}");
        let key = self.locks.resolve_key(&self.keys.job, Mode::Reject);
        let key = key.map_err(describe)?;
        // A calendar may not take its lock for weeks, so this can't wait for the first run.
        let period = self.rule.schedule.period_at((self.clock)());
        let first_lock = self.lock(&self.keys.job, period);
        first_lock.validate().map_err(describe)?;
        let mut worker = Worker {
            job: &self,
            function,
            store: StatusStore::new(StatusKey::of(&self.locks, &key), self.keys.period_template),
            reporter: Reporter::start(self.keys.name, &self.rule, (self.clock)()),
            is_new: true,
        };
        worker.repeat().await.map_err(describe)
    }

    /// The lock is `endless`, because `warn_after` alone would report every long run as stuck.
    fn lock(&self, key: &Key, period: Period) -> LockRequest<'_> {
        let request = self.locks.lock(key).lease(self.lease(period));
        request.endless().with_own_log()
    }

    fn lease(&self, period: Period) -> Duration {
        let longest = period.longest_lease(self.limit).max(SHORTEST_DEFAULT_LEASE);
        let default = self.locks.default_lease().min(longest);
        self.lease.unwrap_or(default)
    }

    /// Runs `work` under the job's own lock, which keeps any two runs from overlapping.
    async fn run_exclusively(
        &self,
        period: Period,
        work: impl Future<Output = Result<(), Unfinished>>,
    ) -> Result<(), Unfinished> {
        let request = self.lock(&self.keys.job, period);
        // Waiting for this release could outlast the period's lease, and lose a finished run.
        let request = request.release_in_background();
        let mut request = request.stuck_after(period.length());
        if let Some(limit) = self.limit {
            request = request.max_hold(period.add_grace(limit));
        }
        let outcome = request.run_or_skip(|| work).await?;
        outcome.unwrap_or(Err(Unfinished::Busy))
    }

    /// Runs `work` under the period's key, unless that has a result, and stores its success there.
    async fn run_once(
        &self,
        period: Period,
        work: impl Future<Output = Result<(), Unfinished>>,
    ) -> Result<(), Unfinished> {
        let request = self.lock(&self.keys.period(period.number), period);
        let once = request.once(period.ttl()).for_period();
        once.try_run(|| work).await?.map(drop)
    }

    /// Stores the key of a period that has succeeded outside its lock, if that key is missing.
    async fn store_period(&self, period: Period) {
        // Another instance only holds this key until it finds the job's own lock busy.
        for _ in 0..END_WRITES {
            let stored = Box::pin(self.run_once(period, async { Ok(()) })).await;
            if !matches!(stored, Err(Unfinished::Busy)) {
                return;
            }
            clock::sleep(WRITE_PAUSE).await;
        }
    }
}

impl From<LockError> for Unfinished {
    fn from(error: LockError) -> Self {
        if matches!(error, LockError::NoResult { .. }) {
            Self::Taken
        } else if matches!(error, LockError::Busy { .. }) {
            Self::Busy
        } else {
            Self::Failed(error)
        }
    }
}

impl Worker<'_> {
    async fn repeat(&mut self) -> Result<(), LockError> {
        let job = self.job;
        while !job.stop.is_requested() {
            self.store.expire();
            let outcome = self.take_steps().await;
            let now = (job.clock)();
            let period = job.rule.schedule.period_at(now);
            self.reporter.export(self.store.seen(), period);
            let mut is_contended = false;
            match outcome {
                Ok(was_busy) => {
                    is_contended = was_busy;
                    self.reporter.clear_outage();
                }
                Err(error) if is_bad_setting(&error) => return Err(error),
                Err(LockError::ShuttingDown { .. }) => {}
                Err(error) => {
                    let error = report_unreached(&job.locks, error);
                    // A wrong password fails the read of the status, before any lock could report it.
                    let error = CallSite::SILENT.report(error);
                    self.reporter.report_outage(&error, period);
                }
            }
            let wake_at = match self.store.seen().map(|it| job.rule.decide(it, now)) {
                Some(Step::WaitUntil(time)) => Some(time),
                Some(Step::Wait | Step::CheckRun | Step::Start(_)) | None => None,
            };
            let pause = period.pause(now, wake_at);
            let mut wake = clock::now() + pause;
            if is_contended && !self.watch_start(pause.min(START_DELAY)).await {
                // The backend may have lost that start, so its instance gets to poll first.
                let rest = period.next_due.saturating_sub((job.clock)());
                wake = clock::now() + period.polling_round().min(rest);
            }
            job.stop.pause(wake.since(clock::now())).await;
        }
        if self.store.ending.is_some() {
            // If this fails too, another instance finds the run interrupted.
            self.store.update(job.clock, |_, _| ()).await.ok();
        }
        Ok(())
    }

    /// Reads the start of another instance's run. Otherwise a snapshot from before that start would
    /// look current to this instance, which would then run the job again (invariant 6).
    /// Returns whether the status has that start.
    async fn watch_start(&mut self, delay: Duration) -> bool {
        let job = self.job;
        job.stop.pause(delay).await;
        if job.stop.is_requested() {
            return false;
        }
        self.store.expire();
        let decide = |status: &mut Status, now| job.rule.decide(status, now);
        // The next poll reports an outage.
        let step = self.store.update(job.clock, decide).await;
        step.is_ok_and(|step| !matches!(step, Step::Start(_)))
    }

    /// Does what the status asks for. Returns whether another instance was faster.
    async fn take_steps(&mut self) -> Result<bool, LockError> {
        let Job { rule, clock, .. } = self.job;
        loop {
            let is_new = self.is_new;
            let decide = |status: &mut Status, now| {
                rule.register(status, now, is_new);
                (rule.decide(status, now), now)
            };
            let (step, now) = self.store.update(*clock, decide).await?;
            self.is_new = false;
            match step {
                Step::Wait | Step::WaitUntil(_) => return Ok(false),
                Step::CheckRun if self.settle_dead_run().await? => {}
                Step::CheckRun => return Ok(false),
                Step::Start(start) => return self.attempt(start, now).await,
            }
        }
    }

    /// Ends the run in the status if it has lost its lock, and returns whether it has.
    async fn settle_dead_run(&mut self) -> Result<bool, LockError> {
        let Job { locks, keys, .. } = self.job;
        let Some(run) = self.store.seen().and_then(Status::running).cloned() else {
            return Ok(true);
        };
        let key = locks.resolve_key(&keys.job, Mode::Reject)?;
        let held = locks.read_snapshot(key).await?.held;
        if held.is_some_and(|held| Some(held.token.get()) == run.token) {
            return Ok(false);
        }
        let period_key = locks.resolve_key(&keys.period(run.period), Mode::Reject)?;
        let is_success = !run.is_requested && locks.result_ttl(period_key).await?.is_some();
        let settle = |status: &mut Status, now| (rule::settle(status, run.token, is_success), now);
        let (was_running, now) = self.store.update(self.job.clock, settle).await?;
        if was_running && !is_success {
            self.reporter.report_interruption(&run, now);
        }
        Ok(true)
    }

    /// Takes the locks, and runs the job if the status still allows that. Returns whether another
    /// instance was faster.
    async fn attempt(&mut self, start: Start, decided: Duration) -> Result<bool, LockError> {
        let job = self.job;
        let mut attempt = Attempt::default();
        // Each layer would otherwise hold several copies of the one inside, which overflows the stack
        // of a debug build.
        let exclusive = Box::pin(async {
            let outer = nesting::current();
            let work = Box::pin(self.run_locked(start, decided, outer, &mut attempt));
            job.run_exclusively(start.period, work).await
        });
        let locked = Box::pin(async {
            if start.is_requested {
                exclusive.await
            } else {
                job.run_once(start.period, exclusive).await
            }
        });
        let outcome = catch_panic(locked).await;
        let outcome = outcome.unwrap_or_else(|panic| Err(Unfinished::Panicked(panic)));
        let Some((token, _work)) = attempt.claim else {
            return self.note_refusal(start, decided, outcome).await;
        };
        if !attempt.has_started {
            // The attempt may have been counted, so this instance gives it back.
            self.note_end(start, token, &RunEnd::Stopped(None));
            self.write_end().await;
            return self.note_refusal(start, decided, outcome).await;
        }
        let is_period_missing = outcome.is_err();
        let end = attempt.end.unwrap_or_else(|| {
            let end = RunEnd::Failed(describe_cancellation(outcome));
            self.note_end(start, token, &end);
            end
        });
        self.reporter.report_run(start, &end, (job.clock)());
        if matches!(end, RunEnd::Succeeded) && is_period_missing {
            job.store_period(start.period).await;
        }
        self.write_end().await;
        Ok(false)
    }

    /// Counts the attempt, calls the function, and writes its end. `outer` is the period's lock.
    async fn run_locked(
        &mut self,
        start: Start,
        decided: Duration,
        outer: Option<HeldLock>,
        attempt: &mut Attempt,
    ) -> Result<(), Unfinished> {
        let job = self.job;
        // A call still gets its lock while a server drains.
        let Some(lock) = nesting::current().filter(|_| !job.stop.is_requested()) else {
            return Err(Unfinished::Withdrawn);
        };
        let token = lock.fencing_token();
        let limit = job.limit.map(|limit| clock::now() + limit);
        attempt.claim = Some((token.get(), Work::begin(job.locks.watchdog().clone())));
        if !self.count_attempt(start, decided, token.get()).await? || job.stop.is_requested() {
            return Err(Unfinished::Withdrawn);
        }
        attempt.has_started = true;
        self.reporter.export(self.store.seen(), start.period);
        let run = JobRun::new(start, token, job.stop.clone(), limit);
        // Tells the run's clones to stop if it is dropped early, as after a lost lock.
        let unfinished = DropGuard::new(&run, |run| run.tell(StopReason::Cancelled));
        let result = (self.function)(run.clone()).await;
        DropGuard::dismiss(unfinished);
        let end = match (run.told(), result) {
            (None, Ok(())) => RunEnd::Succeeded,
            (None, Err(error)) => RunEnd::Failed(error),
            (Some(StopReason::Limit), result) => RunEnd::ReachedLimit(result.err()),
            (Some(StopReason::Shutdown | StopReason::Cancelled), result) => {
                RunEnd::Stopped(result.err())
            }
        };
        let is_success = matches!(end, RunEnd::Succeeded);
        self.note_end(start, token.get(), &end);
        attempt.end = Some(end);
        // Without its lock, a run that has no end yet looks dead. But in a stall, this write must
        // not outlast a lease, because only the release stores the period's key.
        let remaining = lock.remaining().min(outer.unwrap_or(lock).remaining());
        let write = async {
            // A failed write is repeated after the release.
            self.store.update(job.clock, |_, _| ()).await.ok();
            if is_success && start.is_requested {
                job.store_period(start.period).await;
            }
        };
        let is_written = clock::within(LONGEST_END_WRITE.min(remaining / 2), write).await;
        if !is_success || (start.is_requested && is_written.is_none()) {
            return Err(Unfinished::Returned);
        }
        Ok(())
    }

    /// Returns whether this instance may start. If a write's reply is lost, the next read finds the
    /// token in the status (invariant 2).
    async fn count_attempt(
        &mut self,
        start: Start,
        decided: Duration,
        token: u64,
    ) -> Result<bool, LockError> {
        let job = self.job;
        let begin = |status: &mut Status, now| {
            if job.rule.decide(status, decided) == Step::Start(start) {
                job.rule
                    .begin(status, start, token, job.locks.host_name(), now);
            }
            status.running().is_some_and(|run| run.token == Some(token))
        };
        let give_up = clock::now() + job.lease(start.period);
        loop {
            match self.store.update(job.clock, begin).await {
                Err(error) if is_transient(&error) && clock::now() < give_up => {}
                outcome => return outcome,
            }
            if job.stop.is_requested() {
                return Ok(false);
            }
            clock::sleep(WRITE_PAUSE).await;
        }
    }

    /// Handles an attempt that hasn't called the function.
    async fn note_refusal(
        &mut self,
        start: Start,
        decided: Duration,
        outcome: Result<(), Unfinished>,
    ) -> Result<bool, LockError> {
        let is_success = match outcome {
            Ok(()) => true,
            Err(Unfinished::Taken) => false,
            Err(Unfinished::Busy) => return Ok(true),
            Err(Unfinished::Failed(error)) => return Err(error),
            Err(Unfinished::Withdrawn | Unfinished::Returned | Unfinished::Panicked(_)) => {
                return Ok(false);
            }
        };
        let rule = &self.job.rule;
        let skip = |status: &mut Status, now| {
            let is_unknown = rule.decide(status, decided) == Step::Start(start);
            if is_unknown {
                rule.skip(status, start.period, is_success, now);
            }
            is_unknown
        };
        if self.store.update(self.job.clock, skip).await? && !is_success {
            self.reporter.report_shared_key(start.period);
        }
        Ok(false)
    }

    /// Remembers how a run has ended. Each update of the status writes that, until one succeeds.
    fn note_end(&mut self, start: Start, token: u64, end: &RunEnd) {
        let time = (self.job.clock)();
        let period = start.period;
        let (state, delay) = match end {
            RunEnd::Succeeded => (RunState::Succeeded, None),
            RunEnd::Failed(_) => (RunState::Failed, Some(period.backoff(start.attempt, time))),
            RunEnd::ReachedLimit(_) => (RunState::ReachedLimit, Some(period.usual_pause())),
            RunEnd::Stopped(Some(_)) => (RunState::Failed, None),
            RunEnd::Stopped(None) => (RunState::Stopped, None),
        };
        self.store.ending = Some(Ending {
            token,
            state,
            time,
            retry_at: delay.map(|delay| time + delay),
        });
    }

    /// Writes the end of a run that the backend doesn't have yet. After a failure, the next poll
    /// does that, and reports the outage, but an instance that is stopping has no next poll.
    async fn write_end(&mut self) {
        for _ in 0..END_WRITES {
            if self.store.ending.is_none()
                || self.store.update(self.job.clock, |_, _| ()).await.is_ok()
            {
                return;
            }
            clock::sleep(WRITE_PAUSE).await;
        }
    }
}

fn is_transient(error: &LockError) -> bool {
    let failure = error.backend_failure();
    failure.is_some_and(|failure| failure.kind().is_transient())
}

/// Says why a function that has started hasn't returned.
fn describe_cancellation(outcome: Result<(), Unfinished>) -> String {
    match outcome {
        Err(Unfinished::Panicked(panic)) => panic,
        // The lock's own message would advise `max_hold`, which a job doesn't have.
        Err(Unfinished::Failed(LockError::HoldCapReached { cap, .. })) => format!(
            "it was cancelled after {cap:?}; check `should_stop` between its steps, or raise its \
             `limit`"
        ),
        Err(Unfinished::Failed(error)) => format!("{error:#}"),
        Ok(())
        | Err(
            Unfinished::Busy | Unfinished::Withdrawn | Unfinished::Taken | Unfinished::Returned,
        ) => "it was cancelled".to_owned(),
    }
}
