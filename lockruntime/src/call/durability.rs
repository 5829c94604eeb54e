//! Keeps a function with `on_interrupted = "refuse"` from starting on a backend that can lose its
//! result, because a retry would then find nothing to refuse.
//!
//! The refusal follows the lock, and in a transaction the search for its result, so a replay is
//! never refused. The attempt hasn't begun, so its release removes its mark.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select;

use crate::acquisition::CallSpec;
use crate::error::LockError;
use crate::guard::{HeldLock, LockGuard};
use crate::options::{Mode, OnInterrupted};
use crate::os::clock;
use crate::stored::OnceCall;
use crate::watchdog::Watchdog;

pub(super) fn is_needed(spec: &CallSpec) -> bool {
    let refuses = |call: &OnceCall| call.options.on_interrupted == OnInterrupted::Refuse;
    spec.once.as_deref().is_some_and(refuses)
}

/// Waits for the manager's check if there is one, and releases the lock if the call is refused.
pub(super) async fn admit(watchdog: &Watchdog, guard: LockGuard) -> Result<LockGuard, LockError> {
    if watchdog.start_durability_check() {
        await_check(watchdog, &guard).await;
    }
    let lock = guard.held_lock();
    if !lock.first().acquisition.spec.is_transaction
        && let Err(error) = require(&lock)
    {
        // This is awaited, because a program that exits at the error would leave the mark.
        drop(guard.release().await);
        return Err(error);
    }
    Ok(guard)
}

/// Waits no longer than the call could have waited for its lock.
async fn await_check(watchdog: &Watchdog, guard: &LockGuard) {
    let acquisition = Arc::clone(&guard.held_lock().first().acquisition);
    let spec = &acquisition.spec;
    let wait = match spec.mode {
        Mode::Queue => spec.wait.unwrap_or(Duration::MAX),
        Mode::Reject | Mode::Skip => Duration::ZERO,
    };
    let wait = wait.max(watchdog.timing().first_reply_timeout());
    let mut left = wait.saturating_sub(clock::now().since(acquisition.since));
    if !spec.watchdog {
        // Nothing renews this lease, so most of it must be left for the function.
        left = left.min(guard.remaining() / 4);
    }
    let check = pin!(watchdog.await_durability_check());
    select(
        check,
        select(pin!(watchdog.sleep(left)), pin!(guard.lost())),
    )
    .await;
}

/// Fails if the call that holds `lock` must not start its function.
pub(crate) fn require(lock: &HeldLock) -> Result<(), LockError> {
    let acquisition = &lock.first().acquisition;
    // With an earlier attempt's mark, the call fails as interrupted, which is more urgent.
    if is_needed(&acquisition.spec)
        && !acquisition
            .spec
            .once
            .as_deref()
            .is_some_and(OnceCall::found_mark)
        && let Some(watchdog) = lock.watchdog()
        && let Some(problem) = watchdog.durability_problem()
    {
        acquisition.report_backend_failure(&problem);
        return Err(acquisition.spec.failed(problem));
    }
    Ok(())
}
