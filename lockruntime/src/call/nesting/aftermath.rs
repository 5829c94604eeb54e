//! What a transaction that is dropped tells the calls around it. A function is dropped inside its own call chain, so they can be found.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;

use super::callers::callers;
use super::{ChainEntry, innermost};
use crate::backend::BoxFuture;
use crate::error::{BackendError, BackendErrorKind, LockError};
use crate::guard::LockGuard;
use crate::mutex::lock;

/// What the dropped parts of one function have left.
#[derive(Default)]
pub(super) struct Aftermath {
    /// A `COMMIT` was sent, and nobody waits for its outcome.
    has_cut_commit: AtomicBool,
    before_release: Mutex<Option<BoxFuture<()>>>,
}

impl ChainEntry {
    /// The error of the function's call, which has stopped it with `error`.
    pub(crate) fn explain(&self, error: LockError) -> LockError {
        let has_cut_commit = self.aftermath.has_cut_commit.load(Ordering::SeqCst);
        let Some(key) = error.filled_key().filter(|_| has_cut_commit) else {
            return error;
        };
        let message = format!("its function was stopped during a COMMIT, because {error}");
        LockError::CommitUnknown {
            key: key.clone(),
            mode: error.mode(),
            source: BackendError::new(BackendErrorKind::Timeout, message),
            once: false,
        }
    }

    /// Releases the lock of a call that was dropped. The watchdog's thread does the waiting, because the caller's runtime may stand still.
    pub(crate) fn release(&self, guard: LockGuard) {
        let Some(first) = lock(&self.aftermath.before_release).take() else {
            return;
        };
        let releases = async move {
            first.await;
            drop(guard);
            Ok(())
        };
        // the first poll hands it over
        drop(self.watchdog.call(|_| Box::pin(releases)).now_or_never());
    }
}

/// If the running function's call is dropped, it keeps its lock until `first` is over, which must be soon.
pub(crate) fn release_after(first: BoxFuture<()>) {
    if let Some(function) = innermost() {
        *lock(&function.aftermath.before_release) = Some(first);
    }
}

/// Tells the functions around it if it is dropped.
pub(crate) struct CommitUnderWay;

impl CommitUnderWay {
    /// Runs a future that ends when the outcome of a `COMMIT` is known, or is given up.
    pub(crate) async fn during<F: Future>(future: F) -> F::Output {
        let under_way = Self;
        let output = future.await;
        std::mem::forget(under_way);
        output
    }
}

impl Drop for CommitUnderWay {
    fn drop(&mut self) {
        for function in callers() {
            (function.aftermath.has_cut_commit).store(true, Ordering::SeqCst);
        }
    }
}
