//! What a transaction that is dropped tells the calls around it. A function is dropped inside its own call chain, so they can be found.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::sync::watch;

use super::ChainEntry;
use super::callers::callers;
use crate::backend::BoxFuture;
use crate::clock;
use crate::error::{BackendError, BackendErrorKind, LockError};
use crate::guard::LockGuard;
use crate::key::LockKey;
use crate::mutex::lock;
use crate::options::Mode;

/// How long a call that was stopped waits for a [`Fate`], and how long a call that was dropped keeps its lock for one.
pub(crate) const BRIEFLY: Duration = Duration::from_secs(2);

/// What became of the transaction in which a function has run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The server hasn't said.
    Unknown,
    /// It was still open, and is rolled back.
    RolledBack,
    /// The function has ended it, so writes may have committed.
    Ended,
}

/// Tells the fate of a transaction. It is closed when the transaction's cleanup is over.
#[derive(Clone)]
pub(crate) struct FateWatch(watch::Receiver<Fate>);

impl FateWatch {
    pub(crate) fn of(fate: &watch::Sender<Fate>) -> Self {
        Self(fate.subscribe())
    }

    /// Waits for the end of the cleanup, but not for longer than `limit`.
    pub(crate) async fn within(mut self, limit: Duration) -> Fate {
        let over = async { while self.0.changed().await.is_ok() {} };
        clock::within(limit, over).await;
        *self.0.borrow()
    }

    /// The error of a call that has stopped this transaction's function with `error`.
    pub(crate) async fn explain(self, error: LockError) -> LockError {
        match (self.within(BRIEFLY).await, error.filled_key()) {
            (Fate::Ended, Some(key)) => ended_by_function(key, error.mode()),
            _ => error,
        }
    }

    fn is_harmless(&self) -> bool {
        self.0.has_changed().is_err() && *self.0.borrow() != Fate::Ended
    }
}

/// The error of a call whose function has ended its transaction.
pub(crate) fn ended_by_function(key: &LockKey, mode: Mode) -> LockError {
    let message = "the function has ended its transaction, so some of its writes may have committed without the others; check them. A \
                   function must not run COMMIT or ROLLBACK, and with sqlx it must not go on after a `begin()` that it has dropped";
    unknown(
        key,
        mode,
        BackendError::new(BackendErrorKind::Protocol, message),
    )
}

fn unknown(key: &LockKey, mode: Mode, source: BackendError) -> LockError {
    let (key, once) = (key.clone(), false);
    LockError::CommitUnknown {
        key,
        mode,
        source,
        once,
    }
}

/// What the dropped parts of one function have left.
#[derive(Default)]
pub(super) struct Aftermath {
    /// A `COMMIT` was sent, and nobody waits for its outcome.
    has_cut_commit: AtomicBool,
    /// The transactions that were dropped while their functions ran.
    dropped: Mutex<Vec<FateWatch>>,
}

impl ChainEntry {
    /// The error of the function's call, which has stopped it with `error`.
    pub(crate) fn explain(&self, mut error: LockError) -> BoxFuture<LockError> {
        let has_cut_commit = self.aftermath.has_cut_commit.load(Ordering::SeqCst);
        let dropped = std::mem::take(&mut *lock(&self.aftermath.dropped));
        Box::pin(async move {
            if let (true, Some(key)) = (has_cut_commit, error.filled_key()) {
                let message = format!("its function was stopped during a COMMIT, because {error}");
                return unknown(
                    key,
                    error.mode(),
                    BackendError::new(BackendErrorKind::Timeout, message),
                );
            }
            for fate in dropped {
                error = fate.explain(error).await;
            }
            error
        })
    }

    /// Releases the lock of a call that was dropped. The next holder must find what the cleanup of a transaction stores, so that comes
    /// first. The watchdog's thread does the waiting, because the caller's runtime may stand still.
    pub(crate) fn release(&self, guard: LockGuard) {
        let dropped = std::mem::take(&mut *lock(&self.aftermath.dropped));
        if dropped.iter().all(FateWatch::is_harmless) {
            return;
        }
        let releases = async move {
            join_all(dropped.into_iter().map(|fate| fate.within(BRIEFLY))).await;
            drop(guard);
            Ok(())
        };
        // the first poll hands it over
        drop(self.watchdog.call(|_| Box::pin(releases)).now_or_never());
    }
}

/// Tells the running functions that a transaction was dropped whose fate isn't known yet.
pub(crate) fn leave_undecided(fate: &FateWatch) {
    for function in callers() {
        let mut dropped = lock(&function.aftermath.dropped);
        dropped.retain(|earlier| !earlier.is_harmless());
        dropped.push(fate.clone());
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
