//! The options of one call, with the manager's defaults filled in.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::backend::{BoxFuture, Holder};
use crate::error::{BackendError, LockError, LossReason};
use crate::key::LockKey;
use crate::options::{Mode, OnInterrupted, OnLost, OnMark, Sharing};
use crate::stored::{AttemptEnd, CallKind, Mismatch, OnceCall};

#[derive(Clone, Debug)]
pub(crate) struct CallSpec {
    pub(crate) key: LockKey,
    pub(crate) template: &'static str,
    /// The record's full key.
    pub(crate) record: Arc<str>,
    pub(crate) holder: Holder,
    pub(crate) mode: Mode,
    /// Who may hold the lock at the same time.
    pub(crate) sharing: Sharing,
    pub(crate) lease: Duration,
    /// Whether the lease is renewed. Otherwise its end limits how long the lock is held.
    pub(crate) watchdog: bool,
    /// Whether a function runs under the lock, which can be stopped. A guard can't stop the code around it.
    pub(crate) stoppable: bool,
    /// A nested call may run under the lock that its call chain holds. `None` if the caller has said nothing.
    pub(crate) reentrant: Option<bool>,
    /// A function that is running makes this call. A shutdown gives that function its time, so it doesn't refuse the call at once.
    pub(crate) inner: bool,
    pub(crate) on_lost: OnLost,
    /// Without `once`. `None` if the call doesn't look for a mark.
    pub(crate) on_mark: Option<OnMark>,
    pub(crate) wait: Option<Duration>,
    /// In queue mode: the longest queue that this call joins.
    pub(crate) max_waiters: Option<u32>,
    pub(crate) max_hold: Option<Duration>,
    pub(crate) min_hold: Duration,
    /// For a job's run: the least time after which it counts as stuck, although it is `endless`.
    pub(crate) stuck_after: Option<Duration>,
    /// With `once`: the result, as soon as the function has succeeded.
    pub(crate) once: Option<Arc<OnceCall>>,
    /// With `once`: the storage has a mark for this attempt, from its lock until its end.
    pub(crate) marks: bool,
    /// The function is a transaction, which looks for its result in the database first.
    pub(crate) is_transaction: bool,
    /// For a transaction that refuses. The caller takes it, so that the watchdog never owns a pool.
    pub(crate) find_commit: Option<FindCommit>,
    /// The caller logs the backend's errors itself.
    pub(crate) has_own_log: bool,
}

/// Looks whether the database has the result of a transaction.
#[derive(Clone)]
pub(crate) struct FindCommit(pub(crate) Arc<dyn Fn() -> BoxFuture<bool> + Send + Sync>);

impl fmt::Debug for FindCommit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FindCommit")
    }
}

impl CallSpec {
    /// The mode for the storage. A queue call with `wait` 0 is a single attempt, and doesn't join the queue.
    pub(crate) fn request_mode(&self) -> Mode {
        match self.mode {
            Mode::Queue if self.wait != Some(Duration::ZERO) => Mode::Queue,
            Mode::Queue | Mode::Reject | Mode::Skip => Mode::Reject,
        }
    }

    /// Whether the caller may send its first acquire request over a direct connection.
    pub(crate) fn may_acquire_directly(&self) -> bool {
        // With an arrival number, the request would have to look for a result that has expired.
        let is_usual = |once: &OnceCall| {
            let is_users = matches!(once.options.kind, CallKind::Function | CallKind::Middleware);
            self.marks && is_users && once.waited_as().is_none()
        };
        self.sharing.is_alone() && self.once.as_deref().is_none_or(is_usual)
    }

    /// Whether running work makes this call, and nothing excuses a long wait. A `wait` ends a
    /// deadlock, but its timeout doesn't name the cause.
    pub(crate) fn may_deadlock(&self) -> bool {
        // A long queue is normal for a limiter, and a list of keys couldn't replace it.
        let is_limiter = matches!(self.sharing, Sharing::Permits(_));
        self.inner && !self.holder.endless && !is_limiter
    }

    /// Whether the call counts as stuck after it has waited or held its lock for `time`.
    pub(crate) fn is_stuck(&self, time: Duration, warn_after: Duration) -> bool {
        match self.stuck_after {
            Some(least) => time >= warn_after.max(least),
            None => time >= warn_after && !self.holder.endless,
        }
    }

    /// Whether a limit can cancel the function, and that is worth a warning. Jobs and leaders are
    /// `endless`, and log their own lines.
    pub(crate) fn warns_at_limit(&self) -> bool {
        (self.max_hold.is_some() || !self.watchdog) && !self.holder.endless
    }

    /// Whether the call has `on_interrupted = "refuse"`, and so relies on its mark.
    pub(crate) fn refuses_after_interruption(&self) -> bool {
        let refuses = |call: &OnceCall| call.options.on_interrupted == Some(OnInterrupted::Refuse);
        self.once.as_deref().is_some_and(refuses)
    }

    /// Whether an interrupted attempt leaves a mark, and that is worth a warning.
    pub(crate) fn warns_of_marks(&self) -> bool {
        self.marks && !self.holder.endless
    }

    /// Names the calling code for the log's limits. A name that is given at run time may differ
    /// for each call, so it would defeat them.
    pub(crate) fn identify_code(&self) -> &'static str {
        match self.holder.name_of {
            Cow::Borrowed(function) => function,
            Cow::Owned(_) => self.template,
        }
    }

    /// Whether this is the lock of `IdempotencyKeys`.
    pub(crate) fn is_middleware(&self) -> bool {
        self.once.as_ref().is_some_and(|once| once.is_middleware())
    }

    /// Whether the acquisition must know when the work under the lock starts.
    pub(crate) fn counts_work(&self) -> bool {
        self.max_hold.is_some() || !self.min_hold.is_zero() || !self.watchdog
    }

    /// Whether the function runs on after this loss. `max_hold` and a shutdown always stop it.
    pub(crate) fn runs_on(&self, reason: LossReason) -> bool {
        match reason {
            LossReason::LeaseOver | LossReason::Taken | LossReason::WatchdogEnded => {
                self.on_lost == OnLost::Continue
            }
            LossReason::CapReached
            | LossReason::ShutDown
            | LossReason::Released
            | LossReason::Fenced => false,
        }
    }

    /// The error of a call whose storage has failed.
    pub(crate) fn failed(&self, error: BackendError) -> LockError {
        LockError::from_backend(self.key.clone(), self.mode, error)
    }

    /// The error of a call whose `wait` is over.
    pub(crate) fn wait_timed_out(&self, waited: Duration, rank: Option<u64>) -> LockError {
        let (key, mode) = (self.key.clone(), self.mode);
        LockError::WaitTimedOut {
            key,
            mode,
            waited,
            rank,
            inner: false,
        }
    }

    /// The error of a call whose manager shuts down.
    pub(crate) fn shutting_down(&self) -> LockError {
        let (key, mode) = (self.key.clone(), self.mode);
        LockError::ShuttingDown {
            key,
            mode,
            inner: false,
        }
    }

    /// The error of a call whose lock ended for this reason.
    pub(crate) fn ended(&self, reason: LossReason) -> LockError {
        let (key, mode) = (self.key.clone(), self.mode);
        if reason != LossReason::CapReached {
            return LockError::Lost { key, mode, reason };
        }
        let lease = (!self.watchdog).then_some(self.lease);
        let caps = [self.max_hold, lease].into_iter().flatten();
        let cap = caps.min().unwrap_or(self.lease);
        LockError::HoldCapReached { key, mode, cap }
    }

    /// The error of a call that would share the lock in another way than its holders do.
    pub(crate) fn sharing_differs(&self, present: Sharing) -> LockError {
        LockError::PermitsDiffer {
            key: self.key.clone(),
            mode: self.mode,
            requested: self.sharing,
            present,
        }
    }

    /// The error of a call that would wait for its own call chain, which holds the lock.
    pub(crate) fn self_deadlock(&self, held: Sharing) -> LockError {
        LockError::SelfDeadlock {
            key: self.key.clone(),
            mode: self.mode,
            held,
            requested: self.sharing,
            in_transaction: false,
        }
    }

    /// Whether this call has `once`, and its function has succeeded.
    pub(crate) fn has_succeeded(&self) -> bool {
        (self.once.as_ref()).is_some_and(|once| once.end() == AttemptEnd::Succeeded)
    }

    /// The error of a call with `once` for which the storage has this result.
    pub(crate) fn already_done(&self, result: Arc<[u8]>) -> LockError {
        let (key, mode) = (self.key.clone(), self.mode);
        if let Some(once) = &self.once
            && once.is_job_mixed_up(&result)
        {
            let reason = "a scheduled job stores its periods under `KEY:NUMBER`, and shares this \
                          key with a function that has `once`; give jobs their own prefix, such \
                          as `job:`";
            return LockError::NoResult {
                key,
                mode,
                reason: reason.to_owned(),
                claimed: false,
            };
        }
        match self.once.as_ref().map(|once| once.value_of(result)) {
            Some(Ok(value)) => LockError::AlreadyDone { key, mode, value },
            Some(Err(Mismatch::Function(function))) => {
                let reason = format!(
                    "it was stored by {function}, and each function with `once` needs its own key \
                     (if you renamed the function, see `result_name` in `guide::key_changes`)"
                );
                LockError::NoResult {
                    key,
                    mode,
                    reason,
                    claimed: false,
                }
            }
            Some(Err(Mismatch::UnknownRequest)) => LockError::unknown_request(key, mode),
            Some(Err(Mismatch::Claim)) => {
                let reason =
                    "an earlier call committed without a result, so its outcome is unknown"
                        .to_owned();
                LockError::NoResult {
                    key,
                    mode,
                    reason,
                    claimed: true,
                }
            }
            Some(Err(Mismatch::Fingerprint)) | None => LockError::OtherRequest {
                key,
                mode,
                interrupted: false,
            },
        }
    }

    /// The error of a call with `once` that has no lock of its own.
    pub(crate) fn not_once(&self, reason: &str) -> LockError {
        self.misused(&format!(
            "`once` requires its own exclusive lock on a single key, but {reason}"
        ))
    }

    /// The error of a call with a mistake in the program, which no other input would avoid.
    pub(crate) fn misused(&self, reason: &str) -> LockError {
        LockError::Misuse {
            key: self.key.clone(),
            mode: self.mode,
            reason: reason.to_owned(),
        }
    }

    /// Whether this call may run under a lock that its call chain holds with the sharing `outer`.
    pub(crate) fn nests_in(&self, outer: Sharing) -> Result<(), LockError> {
        if self.once.is_some() {
            return Err(self.not_once("an outer function already holds this key"));
        }
        if self.reentrant == Some(false) {
            Err(self.self_deadlock(outer))
        } else if outer.is_alone() || self.sharing.shares_with(outer) {
            Ok(())
        } else if self.sharing.is_alone() {
            // it would wait for the end of its own call chain
            Err(self.self_deadlock(outer))
        } else {
            Err(self.sharing_differs(outer))
        }
    }
}
