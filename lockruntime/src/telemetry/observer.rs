//! Passes the events of one manager on.

use std::collections::HashMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::availability::Availability;
use super::log_limit::LogLimit;
use super::reach::Reach;
use super::{CutOff, Event, NestedWait, Subject, is_silenced, metrics, trace};
use crate::error::{BackendError, BackendErrorKind};
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;
use crate::token::OwnerToken;

/// The shortest time between two warnings about long queues.
const BETWEEN_WARNINGS: Duration = Duration::from_secs(60);

/// The application's callback for events.
pub(crate) type Hook = Arc<dyn Fn(&Event<'_>) + Send + Sync>;

/// Receives the events of one manager.
#[derive(Default)]
pub(crate) struct Observer {
    /// Where the manager stores its locks.
    pub(crate) storage: String,
    pub(crate) hook: Option<Hook>,
    /// Locks that are held, and calls that wait, for longer than this count as stuck.
    pub(crate) warn_after: Option<Duration>,
    /// Longer queues cause a warning.
    pub(crate) warn_queue: Option<u64>,
    /// The time of the last warning about a long queue.
    warned: Mutex<Option<Moment>>,
    deadlock_lines: LogLimit<[&'static str; 2]>,
    master_lines: LogLimit<String>,
    deadlock_reporters: Mutex<HashMap<[&'static str; 2], OwnerToken>>,
    dropped_lines: LogLimit<&'static str>,
    failure_lines: LogLimit<BackendErrorKind>,
    reach: Reach,
    availability: Availability,
}

impl Observer {
    pub(crate) fn new(
        storage: String,
        hook: Option<Hook>,
        warn_after: Duration,
        warn_queue: Option<u64>,
    ) -> Self {
        Self {
            storage,
            hook,
            warn_after: Some(warn_after),
            warn_queue,
            warned: Mutex::default(),
            deadlock_lines: LogLimit::default(),
            master_lines: LogLimit::default(),
            deadlock_reporters: Mutex::default(),
            dropped_lines: LogLimit::default(),
            failure_lines: LogLimit::default(),
            reach: Reach::default(),
            availability: Availability::default(),
        }
    }

    /// Whether the backend has ever reported a working connection.
    pub(crate) fn has_reached_backend(&self) -> bool {
        self.reach.includes(&self.storage)
    }

    /// The backend is a quorum, which is reached when this many of its masters are.
    #[cfg(feature = "quorum")]
    pub(super) fn expect_masters(&self, majority: usize) {
        self.reach.majority.store(majority, Ordering::Relaxed);
    }

    /// Passes on an event that the backend has reported.
    pub(crate) fn emit_backend_event(&self, event: &Event<'_>) {
        self.reach.note(&self.storage, event);
        let majority = self.reach.majority.load(Ordering::Relaxed);
        call_safely(|| self.availability.export(&self.storage, majority, event));
        self.emit(event);
    }

    /// Passes the event on.
    pub(crate) fn emit(&self, event: &Event<'_>) {
        call_safely(|| trace::event(event));
        self.emit_unlogged(event);
    }

    /// Passes the event to the metrics and the callback, for a caller that logs its own line.
    #[inline]
    pub(crate) fn emit_unlogged(&self, event: &Event<'_>) {
        call_safely(|| metrics::event(event));
        if let Some(hook) = &self.hook {
            call_safely(|| hook(event));
        }
    }

    /// Logs the line. Clients can cause any number of drops, so those are limited for each `code`.
    pub(crate) fn log_cut_off(
        &self,
        what: CutOff,
        lock: Subject<'_>,
        function: &str,
        code: &'static str,
    ) {
        if what != CutOff::Dropped || self.dropped_lines.claim_line(code) {
            call_safely(|| trace::cut_off(what, lock, function));
        }
    }

    /// Counts a call that didn't get its lock because of the backend. Every call fails in an
    /// outage, so each kind of error is logged once a minute.
    pub(crate) fn report_backend_failure(
        &self,
        lock: Subject<'_>,
        error: &BackendError,
        has_own_log: bool,
    ) {
        let kind = error.kind();
        call_safely(|| metrics::backend_failure(lock, kind));
        // Any other error is a mistake, which `CallSite` logs.
        if kind.is_transient() && !has_own_log && self.failure_lines.claim_line(kind) {
            call_safely(|| trace::backend_failure(&error.without_key()));
        }
    }

    pub(crate) fn log_result_given_up(lock: Subject<'_>) {
        call_safely(|| trace::result_given_up(lock));
    }

    pub(crate) fn log_value_given_up(lock: Subject<'_>, error: &BackendError) {
        call_safely(|| trace::value_given_up(lock, error));
    }

    /// Logs the wait unless the same code has just done so. Returns whether it has logged.
    pub(crate) fn warn_of_deadlock(&self, wait: &NestedWait<'_>) -> bool {
        let may_log = self.deadlock_lines.claim_line(wait.place);
        if may_log {
            lock(&self.deadlock_reporters).insert(wait.place, wait.ticket);
            call_safely(|| trace::possible_deadlock(wait));
        }
        may_log
    }

    /// Logs the failure of a quorum's master, unless that master has just had its line.
    pub(super) fn warn_of_master(&self, address: &str, error: &crate::error::BackendError) {
        if self.master_lines.claim_line(address.to_owned()) {
            call_safely(|| trace::master_fails(address, error));
        }
    }

    /// The ticket of the call that last logged a deadlock for this pair of functions.
    pub(crate) fn last_deadlock_reporter(&self, place: [&'static str; 2]) -> Option<OwnerToken> {
        lock(&self.deadlock_reporters).get(&place).copied()
    }

    /// Whether to warn now about a queue with this many callers before a new one.
    pub(crate) fn warns_of_queue(&self, rank: u64) -> bool {
        if self.warn_queue.is_none_or(|most| rank < most) {
            return false;
        }
        let now = clock::now();
        let mut warned = lock(&self.warned);
        let again = warned.is_none_or(|last| now.since(last) >= BETWEEN_WARNINGS);
        if again {
            *warned = Some(now);
        }
        again
    }
}

/// Calls the application's subscriber, recorder or callback, unless the exit has begun to wait. A
/// panic in them must not affect a lock.
pub(super) fn call_safely(report: impl FnOnce()) {
    if is_silenced() {
        return;
    }
    if let Err(payload) = catch_unwind(AssertUnwindSafe(report)) {
        // Dropping the payload could panic again.
        std::mem::forget(payload);
    }
}

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observer")
            .field("warn_after", &self.warn_after)
            .field("warn_queue", &self.warn_queue)
            .finish_non_exhaustive()
    }
}
