//! Keeps a function with `on_interrupted = "refuse"` from starting before its mark is safe, because
//! a retry might then find nothing to refuse.
//!
//! ```text
//! lock ──► the server keeps its data ──► a failover would keep the mark ──► start
//!   ▲                                             │ not in time, or the lock is gone
//!   └───────── release, if the call may still wait ┘
//! ```
//!
//! 1. Both checks follow the lock, so that they concern the server that has granted it.
//! 2. A queued call takes a new ticket for each attempt. That follows a failover which has lost the
//!    lock, obeys a shutdown, and lets the key's other callers have their turns. It first waits for
//!    the old ticket's release, because it would otherwise be refused by its own mark.
//! 3. In a transaction, the refusal follows the search for its result, so a replay is never refused.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{self, Either, FutureExt, select};

use super::{find_end_of_wait, lock_key};
use crate::acquisition::{Acquisition, FindCommit};
use crate::error::{BackendError, BackendErrorKind, LockError};
use crate::guard::{HeldLock, LockGuard};
use crate::options::Mode;
use crate::os::clock::{self, Moment};
use crate::stored::OnceCall;
use crate::timing::Timing;
use crate::watchdog::Watchdog;

/// How long one ticket waits for replicas. It may have to sit out an earlier batch, and each may
/// take 2 s.
const CONFIRMATION_LIMIT: Duration = Duration::from_secs(5);
/// With less of its wait left, a new ticket would time out as if the key were busy.
const SHORTEST_RETRY: Duration = Duration::from_millis(100);
/// After this time, a transaction looks whether it needs its replicas at all.
const LOOKUP_DELAY: Duration = Duration::from_millis(250);

/// Why a function can't start under its current lock.
enum Obstacle {
    /// A new ticket may succeed.
    Passing(BackendError),
    Final(BackendError),
}

/// Whether the call has `"refuse"`, and its mark isn't known to be safe yet.
pub(super) fn must_wait(watchdog: &Watchdog, guard: &LockGuard) -> bool {
    let acquisition = &guard.lock().first().acquisition;
    acquisition.spec.refuses_after_interruption()
        && !watchdog.is_safe_at_once(&acquisition.spec.record, acquisition.since)
}

/// Waits until the call's mark is safe, and releases the lock if the call is refused.
pub(super) async fn make_safe(
    watchdog: &Watchdog,
    mut guard: LockGuard,
    find_commit: Option<FindCommit>,
) -> Result<LockGuard, LockError> {
    let since = guard.lock().first().acquisition.since;
    let until = find_end_of_wait(guard.spec(), since, guard.spec().wait);
    loop {
        let lock = guard.held_lock();
        let acquisition = &lock.first().acquisition;
        let spec = &acquisition.spec;
        // With an earlier attempt's mark, the call fails as interrupted, which is more urgent.
        if spec.once.as_deref().is_some_and(OnceCall::found_mark) {
            return Ok(guard);
        }
        let Err(obstacle) = check(watchdog, &guard, acquisition, find_commit.as_ref()).await else {
            return Ok(guard);
        };
        let may_retry = until.since(clock::now()) >= SHORTEST_RETRY;
        let problem = match obstacle {
            Obstacle::Passing(problem) if may_retry => problem,
            Obstacle::Passing(problem) | Obstacle::Final(problem) => {
                acquisition.durability_problem.get_or_init(|| problem);
                // Invariant 3.
                if !spec.is_transaction
                    && let Err(error) = require_safe_mark(&lock)
                {
                    // This is awaited, because a program that exits at the error would leave the mark.
                    drop(guard.release().await);
                    return Err(error);
                }
                return Ok(guard);
            }
        };
        // Invariant 2.
        drop(guard);
        let Some(left) = await_release(watchdog, acquisition, until).await else {
            acquisition.report_backend_failure(&problem);
            return Err(spec.failed(problem));
        };
        let mut next = Box::new(spec.clone());
        next.wait = spec.wait.map(|_| left);
        guard = lock_key(watchdog, next).await?;
    }
}

/// Waits until the backend has confirmed that this ticket's mark is gone. Returns what is left of
/// the call's wait, or `None` if that or a shutdown has come first.
async fn await_release(
    watchdog: &Watchdog,
    acquisition: &Acquisition,
    until: Moment,
) -> Option<Duration> {
    let mut released = pin!(acquisition.changed(|| (!acquisition.is_leaving()).then_some(())));
    loop {
        // The caller's runtime may have no timer.
        let pause = watchdog.call(|_| Box::pin(clock::sleep(SHORTEST_RETRY).map(Ok)));
        let is_released = match select(released.as_mut(), pin!(pause)).await {
            Either::Left(_) => true,
            Either::Right((Ok(()), _)) if !watchdog.is_shutting_down() => false,
            Either::Right(_) => return None,
        };
        let left = until.since(clock::now());
        if left < SHORTEST_RETRY {
            return None;
        }
        if is_released {
            return Some(left);
        }
    }
}

async fn check(
    watchdog: &Watchdog,
    guard: &LockGuard,
    acquisition: &Acquisition,
    find_commit: Option<&FindCommit>,
) -> Result<(), Obstacle> {
    let spec = &acquisition.spec;
    let reply_timeout = watchdog.timing().first_reply_timeout();
    // On a slow network, the answer takes as long as the lock's reply did, and may need a new
    // connection. A lease counts from its request, so its used part excludes the time in the queue.
    let round_trip = Timing::usable(spec.lease).saturating_sub(guard.remaining());
    let if_slow = round_trip.saturating_mul(3).min(guard.remaining());
    let longest = reply_timeout.saturating_mul(2).max(if_slow);
    // Each step gets what is left of the call's wait. A call that got its lock at the last moment
    // still needs time for an answer.
    let limit_to = |shortest: Duration, longest: Duration| {
        let wait = match spec.mode {
            Mode::Queue => spec.wait.unwrap_or(Duration::MAX),
            Mode::Reject | Mode::Skip => Duration::ZERO,
        };
        let waited = clock::now().since(acquisition.since);
        let left = wait.max(reply_timeout).saturating_sub(waited);
        let limit = left.clamp(shortest, longest);
        if spec.watchdog {
            limit
        } else {
            // Nothing renews this lease, so most of it must be left for the function.
            limit.min(guard.remaining() / 4)
        }
    };
    let steps = async {
        let proof = match watchdog.find_proof(&spec.record) {
            Some(proof) => proof,
            None => {
                let limit = limit_to(reply_timeout / 2, longest);
                let checked = watchdog.check_durability(Arc::clone(&spec.record), limit);
                checked.await.map_err(Obstacle::Final)?
            }
        };
        let limit = limit_to(reply_timeout, longest.max(CONFIRMATION_LIMIT));
        let confirmed = watchdog.confirm_mark(&proof, acquisition, limit);
        confirmed.await.map_err(|error| {
            if error.kind() == BackendErrorKind::NotReplicated {
                Obstacle::Passing(error)
            } else {
                Obstacle::Final(error)
            }
        })
    };
    let not_ready = |message| BackendError::new(BackendErrorKind::NotReady, message);
    let committed = pin!(await_commit(find_commit));
    match select(pin!(steps), select(pin!(guard.lost()), committed)).await {
        Either::Left((checked, _)) => checked,
        Either::Right((Either::Left(_), _)) => Err(Obstacle::Passing(not_ready(
            "the lock ended before the backend had confirmed that it keeps this call's mark, so \
             the function didn't start; try again",
        ))),
        // The transaction replays its result, so this error only shows if that has just gone.
        Either::Right((Either::Right(_), _)) => Err(Obstacle::Final(not_ready(
            "the stored result ended while this call was waiting to read it; try again",
        ))),
    }
}

/// Completes if the call is a transaction whose result is committed. The lock keeps that from
/// changing, so one look is enough, and no connection of the pool is held after it.
async fn await_commit(find_commit: Option<&FindCommit>) {
    if let Some(find_commit) = find_commit {
        clock::sleep(LOOKUP_DELAY).await;
        if (find_commit.0)().await {
            return;
        }
    }
    future::pending().await
}

/// Fails if the call that holds `lock` must not start its function.
pub(crate) fn require_safe_mark(lock: &HeldLock) -> Result<(), LockError> {
    let acquisition = &lock.first().acquisition;
    if let Some(problem) = acquisition.durability_problem.get() {
        acquisition.report_backend_failure(problem);
        return Err(acquisition.spec.failed(problem.again()));
    }
    Ok(())
}
