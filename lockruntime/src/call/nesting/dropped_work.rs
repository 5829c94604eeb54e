//! Work that goes on in the background after a part of a locked function was dropped, such as the cleanup of a transaction.
//!
//! The calls around that part need to know of it for two reasons:
//!
//! - A call that has stopped its function returns an error that invites a retry. If the work shows that something may have committed, the
//!   error must say so instead.
//! - A call that is dropped releases its lock. The next holder must find what the work still stores, so the release waits for it.
//!
//! A function is always dropped inside its own call chain, so the dropped part can find those calls.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use super::ChainEntry;
use super::callers::callers;
use crate::backend::BoxFuture;
use crate::error::{BackendError, LockError};
use crate::guard::LockGuard;
use crate::os::clock;
use crate::os::mutex::lock;

/// How long a call waits for such work at most.
pub(crate) const BRIEFLY: Duration = Duration::from_secs(2);

/// One piece of such work.
pub(crate) trait DroppedWork: Send + Sync {
    /// Whether the work may still store something, or find something out.
    fn is_running(&self) -> bool;

    /// Completes when the work no longer runs.
    fn ended(&self) -> BoxFuture<()>;

    /// Why writes of the dropped part may have committed, as far as the work knows by now.
    fn doubt(&self) -> Option<BackendError>;

    /// Whether the calls around the dropped part can forget it.
    fn is_harmless(&self) -> bool {
        !self.is_running() && self.doubt().is_none()
    }
}

/// Tells the running functions of this work.
pub(crate) fn leave_behind(work: &Arc<dyn DroppedWork>) {
    for function in callers() {
        let mut all = lock(&function.dropped_work);
        all.retain(|earlier| !earlier.is_harmless());
        all.push(Arc::clone(work));
    }
}

/// The error of a call that has stopped its function with `error`, and has left this work behind.
pub(crate) async fn explain(work: &dyn DroppedWork, error: LockError) -> LockError {
    if work.is_running() {
        clock::within(BRIEFLY, work.ended()).await;
    }
    match (work.doubt(), error.filled_key()) {
        (Some(source), Some(key)) => LockError::CommitUnknown {
            key: key.clone(),
            mode: error.mode(),
            source: source.with_source(format!("{error:#}")),
            once: false,
        },
        _ => error,
    }
}

impl ChainEntry {
    /// Waits briefly for the cleanup of the cancelled function's transactions. Returns `error`, or
    /// `CommitUnknown` if one of them may have committed.
    pub(crate) fn explain(&self, mut error: LockError) -> BoxFuture<LockError> {
        let all = std::mem::take(&mut *lock(&self.dropped_work));
        Box::pin(async move {
            for work in all {
                error = explain(&*work, error).await;
            }
            error
        })
    }

    /// Releases the lock of a call that was dropped. The watchdog's thread does the waiting, because the caller's runtime may stand still.
    pub(crate) fn release(&self, guard: LockGuard) {
        let all = std::mem::take(&mut *lock(&self.dropped_work));
        if !all.iter().any(|work| work.is_running()) {
            return;
        }
        let releases = async move {
            clock::within(BRIEFLY, join_all(all.iter().map(|work| work.ended()))).await;
            drop(guard);
            Ok(())
        };
        // the first poll hands it over
        drop(self.watchdog.call(|_| Box::pin(releases)).now_or_never());
    }
}
