//! Acquires one key, under the rules that `serve` has for a handler during a shutdown.

use super::{nesting, run_to_end};
use crate::acquisition::CallSpec;
use crate::error::LockError;
use crate::guard::{KeyHold, LockGuard};
use crate::watchdog::Watchdog;

/// Dropping the future releases the lock, or leaves the queue.
pub(super) async fn lock_key(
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
    let spec = &acquisition.spec;
    // A second manager grants its locks although the one that runs the server is shutting down.
    let refusal = (!spec.inner && run_to_end::is_too_late()).then(|| spec.shutting_down());
    let guard = LockGuard::new(KeyHold::new(acquisition, token), watchdog.clone());
    refusal.map_or(Ok(guard), Err)
}
