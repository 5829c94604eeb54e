//! Decides whether a function starts, or a guard is returned. [`admit`] has the order:
//!
//! ```text
//! lock ──► make its mark safe, or look for an earlier one ──► check for a shutdown ──► note the work
//! ```
//!
//! A list of keys and a nested call get their locks in other ways, and then take the same steps.
//!
//! 1. The check for a shutdown follows every wait. A shutdown takes a call that holds its lock for
//!    a running function, so nothing else would keep it from starting too late to finish.
//! 2. No `.await` separates that check from the note, so a handler is either refused, or counts as
//!    started and gets its later locks.
//! 3. Until then the attempt hasn't begun, so its release removes its mark. The futures can thus be
//!    dropped at any point.

mod on_mark;
mod safe_mark;

pub(super) use on_mark::check_marks;
#[cfg(feature = "transaction")]
pub(crate) use safe_mark::require_safe_mark;

use super::{nesting, run_to_end};
use crate::acquisition::CallSpec;
use crate::error::LockError;
use crate::guard::{KeyHold, LockGuard};
use crate::watchdog::Watchdog;

/// Acquires one lock, whatever the call chain holds, and starts the work under it.
pub(crate) async fn admit(
    watchdog: &Watchdog,
    mut spec: Box<CallSpec>,
) -> Result<LockGuard, LockError> {
    let refuses = spec.refuses_after_interruption();
    let has_on_mark = spec.on_mark.is_some();
    let find_commit = spec.find_commit.take();
    let mut guard = lock_key(watchdog, spec).await?;
    if refuses && !safe_mark::is_safe_at_once(watchdog, &guard) {
        guard = Box::pin(safe_mark::make_safe(watchdog, guard, find_commit)).await?;
    } else if has_on_mark {
        guard = Box::pin(on_mark::check_guard(watchdog, guard)).await?;
    }
    if let Err(error) = start(watchdog, &guard) {
        // This is awaited, because a program that exits at the error would leave the mark.
        drop(Box::pin(guard.release()).await);
        return Err(error);
    }
    Ok(guard)
}

/// Dropping the future releases the lock, or leaves the queue.
pub(crate) async fn lock_key(
    watchdog: &Watchdog,
    spec: Box<CallSpec>,
) -> Result<LockGuard, LockError> {
    let (acquisition, token) = watchdog
        .acquire(
            spec,
            run_to_end::gets_later_locks,
            nesting::warn_of_deadlock,
        )
        .await?;
    let key = KeyHold::new(acquisition, token);
    Ok(LockGuard::new(key, watchdog.clone()))
}

/// The last two steps, for a call that has all its keys (invariants 1 and 2).
pub(super) fn start(watchdog: &Watchdog, guard: &LockGuard) -> Result<(), LockError> {
    let spec = guard.spec();
    if spec.inner {
        run_to_end::note_lock(watchdog);
    } else if is_closed(watchdog) || !run_to_end::try_start(watchdog) {
        return Err(spec.shutting_down());
    }
    guard.start_work();
    Ok(())
}

/// Whether the call's own manager is shutting down, and doesn't owe this handler its later locks.
fn is_closed(watchdog: &Watchdog) -> bool {
    watchdog.is_shutting_down() && !run_to_end::gets_later_locks(watchdog)
}
