//! What the end of its lock does to a transaction. A `COMMIT` that has begun goes on (invariant 5), and an earlier stop gets a true error.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};
use std::task::{Context, Poll};

use futures_util::FutureExt;

use crate::call::nesting::FateWatch;
use crate::error::LockError;
use crate::guard::{HeldLock, KeyHold};
use crate::mutex::lock;

/// How far a transaction has come.
#[derive(Default)]
pub(crate) struct Shield {
    /// Set when the function begins.
    begun: OnceLock<FateWatch>,
    commits: AtomicBool,
}

impl Shield {
    pub(super) fn begin(&self, fate: FateWatch) {
        self.begun.get_or_init(|| fate);
    }

    pub(super) fn raise(&self) {
        self.commits.store(true, Ordering::Relaxed);
    }

    fn is_raised(&self) -> bool {
        self.commits.load(Ordering::Relaxed)
    }

    /// The error of a transaction that has ended with `error`. If its function was stopped, it may have committed some writes by itself.
    pub(super) async fn explain(&self, error: LockError) -> LockError {
        match (&error, self.begun.get()) {
            (LockError::Lost { .. } | LockError::HoldCapReached { .. }, Some(fate)) => {
                fate.clone().explain(error).await
            }
            _ => error,
        }
    }

    /// The error of a locked call. If `max_hold` went into waiting for a gate or a connection, nothing is half done.
    pub(crate) fn of_call(&self, error: LockError) -> LockError {
        match (error, self.begun.get()) {
            (LockError::HoldCapReached { key, mode, cap }, None) => LockError::WaitTimedOut {
                key,
                mode,
                waited: cap,
                rank: None,
                inner: false,
            },
            (error, _) => error,
        }
    }

    pub(crate) fn keep<F>(&self, transaction: Pin<Box<F>>) -> Kept<'_, F> {
        Kept {
            shield: self,
            transaction: Mutex::new(Some(transaction)),
        }
    }

    /// Runs the transaction. Drops it if the lock ends before the `COMMIT` begins.
    pub(super) async fn while_held<T>(
        &self,
        lock: &HeldLock,
        mut transaction: Pin<Box<impl Future<Output = Result<T, LockError>>>>,
    ) -> Result<T, LockError> {
        let mut lost = pin!(lock.lost().fuse());
        poll_fn(|context| {
            if !self.is_raised() {
                // this only registers the task; the deadline decides, because after a pause the watchdog may be late
                let _woken = lost.as_mut().poll(context);
                if let Err(error) = check(lock) {
                    return Poll::Ready(Err(error));
                }
            }
            transaction.as_mut().poll(context)
        })
        .await
    }
}

/// The error of a lock that has ended.
pub(super) fn check(lock: &HeldLock) -> Result<(), LockError> {
    let ended = |key: &KeyHold| Some(key.ended(key.lost().now_or_never()?));
    lock.keys().find_map(ended).map_or(Ok(()), Err)
}

/// A transaction that a locked call polls but doesn't own. The call drops its function when its lock ends; a `COMMIT` then stays here.
pub(crate) struct Kept<'a, F> {
    shield: &'a Shield,
    transaction: Mutex<Option<Pin<Box<F>>>>,
}

impl<T, F: Future<Output = Result<T, LockError>>> Kept<'_, F> {
    /// The function for the locked call. Dropping it drops the transaction, unless its `COMMIT` has begun.
    pub(crate) fn lend(&self) -> Lent<'_, F> {
        Lent(self)
    }

    /// The outcome, after the locked call has ended with this error.
    pub(crate) async fn after(&self, error: LockError) -> Result<T, LockError> {
        let committing = lock(&self.transaction).take();
        match committing {
            Some(transaction) => transaction.await,
            None => Err(error),
        }
    }
}

/// See [`Kept::lend`].
pub(crate) struct Lent<'a, F>(&'a Kept<'a, F>);

impl<F: Future> Future for Lent<'_, F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let mut transaction = lock(&self.0.transaction);
        let transaction = transaction.as_mut().expect("only its drop takes it");
        transaction.as_mut().poll(context)
    }
}

impl<F> Drop for Lent<'_, F> {
    fn drop(&mut self) {
        if !self.0.shield.is_raised() {
            *lock(&self.0.transaction) = None;
        }
    }
}
