//! Keeps a function with `on_interrupted = "refuse"` from starting on a backend that isn't known to
//! keep its result, because a retry might then find nothing to refuse.
//!
//! The check follows the lock, so that it concerns the server that has granted it. In a transaction,
//! the refusal also follows the search for its result, so a replay is never refused. The attempt
//! hasn't begun, so its release removes its mark.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};

use crate::acquisition::{Acquisition, CallSpec};
use crate::error::{BackendError, BackendErrorKind, LockError};
use crate::guard::{HeldLock, LockGuard};
use crate::options::{Mode, OnInterrupted};
use crate::os::clock;
use crate::stored::OnceCall;
use crate::timing::Timing;
use crate::watchdog::Watchdog;

pub(super) fn is_needed(spec: &CallSpec) -> bool {
    let refuses = |call: &OnceCall| call.options.on_interrupted == Some(OnInterrupted::Refuse);
    spec.once.as_deref().is_some_and(refuses)
}

pub(super) fn is_proven(watchdog: &Watchdog, guard: &LockGuard) -> bool {
    watchdog.is_durable(&guard.held_lock().first().acquisition.spec.record)
}

/// Checks the lock's server, and releases the lock if the call is refused.
pub(super) async fn admit(watchdog: &Watchdog, guard: LockGuard) -> Result<LockGuard, LockError> {
    let lock = guard.held_lock();
    let acquisition = &lock.first().acquisition;
    // With an earlier attempt's mark, the call fails as interrupted, which is more urgent.
    let found_mark = (acquisition.spec.once.as_deref()).is_some_and(OnceCall::found_mark);
    if !found_mark && let Err(problem) = check(watchdog, &guard, acquisition).await {
        acquisition.durability_problem.get_or_init(|| problem);
    }
    if !acquisition.spec.is_transaction
        && let Err(error) = require(&lock)
    {
        // This is awaited, because a program that exits at the error would leave the mark.
        drop(guard.release().await);
        return Err(error);
    }
    Ok(guard)
}

async fn check(
    watchdog: &Watchdog,
    guard: &LockGuard,
    acquisition: &Acquisition,
) -> Result<(), BackendError> {
    let spec = &acquisition.spec;
    let reply_timeout = watchdog.timing().first_reply_timeout();
    let wait = match spec.mode {
        Mode::Queue => spec.wait.unwrap_or(Duration::MAX),
        Mode::Reject | Mode::Skip => Duration::ZERO,
    };
    let waited = clock::now().since(acquisition.since);
    let left = wait.max(reply_timeout).saturating_sub(waited);
    // On a slow network, the answer takes as long as the lock's reply did, and may need a new
    // connection. A lease counts from its request, so its used part excludes the time in the queue.
    let round_trip = Timing::usable(spec.lease).saturating_sub(guard.remaining());
    let if_slow = round_trip.saturating_mul(3).min(guard.remaining());
    let longest = reply_timeout.saturating_mul(2).max(if_slow);
    // The check gets what is left of the call's wait. A call that got its lock at the last moment
    // still needs time for an answer.
    let mut limit = left.clamp(reply_timeout / 2, longest);
    if !spec.watchdog {
        // Nothing renews this lease, so most of it must be left for the function.
        limit = limit.min(guard.remaining() / 4);
    }
    let check = watchdog.check_durability(Arc::clone(&spec.record), limit);
    match select(pin!(check), pin!(guard.lost())).await {
        Either::Left((checked, _)) => checked,
        Either::Right(_) => Err(BackendError::new(
            BackendErrorKind::NotReady,
            "the lock ended before the backend had answered whether it keeps its data; try again",
        )),
    }
}

/// Fails if the call that holds `lock` must not start its function.
pub(crate) fn require(lock: &HeldLock) -> Result<(), LockError> {
    let acquisition = &lock.first().acquisition;
    if let Some(problem) = acquisition.durability_problem.get() {
        acquisition.report_backend_failure(problem);
        return Err(acquisition.spec.failed(problem.again()));
    }
    Ok(())
}
