//! Lets a call with `on_mark` look for the marks that `once` has left on its keys.
//!
//! 1. The lookup follows the lock, so no attempt can start meanwhile, and it doesn't matter whether
//!    a request, a handoff or an outer function has provided that lock.
//! 2. An answer only counts if the lock is still held after it. Otherwise an attempt may have
//!    started since, and `on_lost = "continue"` or a guard would go on all the same.
//! 3. With `"refuse"`, the question about a loss of data comes last. A server that has come back
//!    empty shows no mark, and an earlier question could still have reached its predecessor.
//! 4. The lookup changes no lock and no mark, so its future can be dropped at any point.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{Either, select, try_join_all};

use crate::acquisition::CallSpec;
use crate::backend::{Backend, BoxFuture};
use crate::error::{BackendError, BackendErrorKind, LockError};
use crate::guard::{HeldLock, KeyHold, LockGuard};
use crate::options::{Mode, OnMark};
use crate::os::clock::{self, Moment};
use crate::telemetry::Event;
use crate::watchdog::Watchdog;

/// How many keys of a list are read at a time, so that a long one doesn't hold up other calls.
const KEYS_AT_ONCE: usize = 64;
/// The pause after a temporary error.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// [`check_marks`] for a call with one key of its own, which it releases if it may not start.
pub(super) async fn check_guard(
    watchdog: &Watchdog,
    guard: LockGuard,
) -> Result<LockGuard, LockError> {
    let lock = guard.held_lock();
    let acquisition = &lock.first().acquisition;
    let Err(error) = check_marks(watchdog, &lock, &acquisition.spec, acquisition.since).await
    else {
        return Ok(guard);
    };
    // Otherwise a `resolve` that follows the refusal could find the key busy.
    if error.backend_failure().is_none() {
        drop(guard.release().await);
    }
    Err(error)
}

/// Fails unless the call may start under `lock`. It began to wait at `since`, and `spec` has its
/// options, because the keys of a nested call only know those of the outer one.
pub(crate) async fn check_marks(
    watchdog: &Watchdog,
    lock: &HeldLock,
    spec: &CallSpec,
    since: Moment,
) -> Result<(), LockError> {
    let lookup = Lookup {
        watchdog,
        lock,
        spec,
        until: find_end_of_wait(watchdog, spec, since),
    };
    let keys: Vec<_> = lock.keys().collect();
    let read_all = async {
        for keys in keys.chunks(KEYS_AT_ONCE) {
            try_join_all(keys.iter().map(|key| lookup.check(key))).await?;
        }
        if spec.on_mark == Some(OnMark::Refuse) {
            // Invariant 3.
            let key = lock.first();
            let record = &key.acquisition.spec.record;
            let checked = lookup.ask(record, |backend, _| backend.check_data_loss());
            checked.await.map_err(|error| lookup.fail(key, error))?;
        }
        Ok::<(), LockError>(())
    };
    if let Either::Left((checked, _)) = select(pin!(read_all), pin!(lock.lost())).await {
        checked?;
        // Invariant 2.
        if lock.is_held() {
            return Ok(());
        }
    }
    let message = "the lock ended while this call was looking for the mark of an interrupted \
                   attempt, so the function didn't start; try again";
    let error = BackendError::new(BackendErrorKind::NotReady, message);
    Err(lookup.fail(lock.first(), error))
}

/// Until when the lookup is repeated. Without a `wait`, that is a lease, as in any outage.
fn find_end_of_wait(watchdog: &Watchdog, spec: &CallSpec, since: Moment) -> Moment {
    let shortest = watchdog.timing().first_reply_timeout();
    match (spec.mode, spec.wait) {
        (Mode::Queue, Some(wait)) => since + wait.max(shortest),
        (Mode::Queue, None) => clock::now() + spec.lease.max(shortest),
        (Mode::Reject | Mode::Skip, _) => since + shortest,
    }
}

struct Lookup<'a> {
    watchdog: &'a Watchdog,
    lock: &'a HeldLock,
    spec: &'a CallSpec,
    until: Moment,
}

impl Lookup<'_> {
    async fn check(&self, key: &KeyHold) -> Result<(), LockError> {
        let is_marked = self.is_marked(key).await;
        let is_marked = is_marked.map_err(|error| self.fail(key, error))?;
        let acquisition = &key.acquisition;
        acquisition.found_mark.store(is_marked, Ordering::Relaxed);
        if !is_marked || self.spec.on_mark == Some(OnMark::Run) {
            return Ok(());
        }
        acquisition.emit(&Event::MarkFound {
            lock: acquisition.subject(),
            refused: true,
        });
        let key = acquisition.spec.key.clone();
        let mode = self.spec.mode;
        Err(match mode {
            Mode::Queue | Mode::Reject => LockError::Interrupted { key, mode },
            Mode::Skip => LockError::Busy {
                key,
                mode,
                remaining: None,
                waiting: None,
                inner: false,
            },
        })
    }

    async fn is_marked(&self, key: &KeyHold) -> Result<bool, BackendError> {
        let record = &key.acquisition.spec.record;
        let mark = self.ask(record, |backend, record| backend.mark(record));
        if mark.await?.is_none() {
            return Ok(false);
        }
        // A result settles the outcome, and `resolve` can't clear a mark beside it.
        let result = self.ask(record, |backend, record| backend.result(record, false));
        Ok(result.await?.is_none())
    }

    /// Repeats a request after a temporary error, for as long as the call may wait.
    async fn ask<T: Send + 'static>(
        &self,
        record: &Arc<str>,
        request: fn(&dyn Backend, &str) -> BoxFuture<Result<T, BackendError>>,
    ) -> Result<T, BackendError> {
        // A call that got its lock at the last moment still needs time for an answer.
        let shortest = self.watchdog.timing().first_reply_timeout() / 2;
        let mut until = self.until.max(clock::now() + shortest);
        if !self.spec.watchdog {
            // Nothing renews this lease, so most of it must be left for the function.
            until = until.min(clock::now() + self.lock.remaining() / 4);
        }
        loop {
            let limit = until.since(clock::now());
            let record = Arc::clone(record);
            let reply = self.watchdog.call(move |backend| {
                let reply = clock::within(limit, request(backend, &record));
                Box::pin(async move { reply.await.unwrap_or_else(|| Err(no_answer())) })
            });
            let error = match reply.await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let is_over = clock::now() + RETRY_PAUSE >= until || self.watchdog.is_shutting_down();
            if is_over || !error.kind().is_transient() {
                return Err(error);
            }
            self.watchdog.sleep(RETRY_PAUSE).await;
        }
    }

    fn fail(&self, key: &KeyHold, error: BackendError) -> LockError {
        key.acquisition.report_backend_failure(&error);
        LockError::from_backend(key.acquisition.spec.key.clone(), self.spec.mode, error)
    }
}

fn no_answer() -> BackendError {
    let message = "timed out looking for the mark of an interrupted attempt, so this call with \
                   `on_mark` didn't start; try again";
    BackendError::new(BackendErrorKind::Timeout, message)
}
