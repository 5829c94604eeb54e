//! Lets a call with `on_mark` look for the marks that `once` has left on its keys.
//!
//! 1. The lookup follows the lock, so no attempt can start meanwhile, and it doesn't matter whether
//!    a request, a handoff or an outer function has provided that lock.
//! 2. An answer only counts if the lock is still held after it. Otherwise an attempt may have
//!    started since, and `on_lost = "continue"` or a guard would go on all the same.
//! 3. With `"refuse"`, the question about a loss of data comes last. A server that has come back
//!    empty shows no mark, and an earlier question could still have reached its predecessor.
//! 4. The lookup changes no lock and no mark, so its future can be dropped at any point.
//! 5. All lookups of a call have one deadline: the end of its `wait`, or a minimum that counts from
//!    its last grant.
//! 6. The backend hides the mark of the running attempt, which for a nested call is its caller's.
//!    So `"refuse"` also fails if an error of that caller would now leave a mark. Otherwise a
//!    payment that has timed out could cancel its own order.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{Either, select, try_join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::acquisition::CallSpec;
use crate::backend::{Backend, BoxFuture};
use crate::error::{BackendError, BackendErrorKind, LockError};
use crate::guard::{HeldLock, KeyHold};
use crate::options::{Mode, OnMark};
use crate::os::clock::{self, Moment};
use crate::stored::OnceCall;
use crate::telemetry::{CutOff, Event};
use crate::watchdog::Watchdog;

/// How many keys of a list are read at a time, so that a long one doesn't hold up other calls.
const KEYS_AT_ONCE: usize = 64;
/// The pause after a temporary error.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The time that the lookups for `lock` get, even if its last key was granted at the end of the
/// call's wait. It grows with the number of requests that follow each other (invariant 5).
pub(super) fn find_earliest_deadline(watchdog: &Watchdog, lock: &HeldLock) -> Moment {
    // One more request reads the result beside a mark, or asks about a loss of data.
    let requests = lock.keys().count().div_ceil(KEYS_AT_ONCE) + 1;
    let each = watchdog.timing().first_reply_timeout() / 2;
    clock::now() + each.saturating_mul(u32::try_from(requests).unwrap_or(u32::MAX))
}

/// Fails unless the backend shows by `until` that the call may start under `lock`. `spec` has the
/// call's options, because the keys of a nested call only know those of the outer one.
pub(super) async fn check_marks(
    watchdog: &Watchdog,
    lock: &HeldLock,
    spec: &CallSpec,
    until: Moment,
) -> Result<(), LockError> {
    let lookup = Lookup {
        watchdog,
        spec,
        until,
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
            let checks = watchdog.checks_data_loss(record);
            if checks.map_err(|error| lookup.fail(key, error))? {
                let checked = lookup.ask(record, |backend, _| backend.check_data_loss());
                checked.await.map_err(|error| lookup.fail(key, error))?;
            }
        }
        Ok::<(), LockError>(())
    };
    // `HeldLock::lost` would poll every key of a list after each answer.
    let mut losses: FuturesUnordered<_> = lock.keys().map(KeyHold::lost).collect();
    if let Either::Left((checked, _)) = select(pin!(read_all), losses.next()).await {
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

/// Fails if a caller's attempt on one of the keys may have done its work (invariant 6).
pub(super) fn check_callers(lock: &HeldLock, spec: &CallSpec) -> Result<(), LockError> {
    for key in lock.keys() {
        let holder = &key.acquisition.spec;
        if holder.marks
            && holder
                .once
                .as_deref()
                .is_some_and(OnceCall::would_leave_mark)
        {
            key.acquisition.log_cut_off(CutOff::RefusedInAttempt, spec);
            return Err(refuse(key, spec.mode, true));
        }
    }
    Ok(())
}

fn refuse(key: &KeyHold, mode: Mode, nested: bool) -> LockError {
    let key = key.acquisition.spec.key.clone();
    match mode {
        Mode::Queue | Mode::Reject => LockError::Interrupted { key, mode, nested },
        Mode::Skip => LockError::Busy {
            key,
            mode,
            remaining: None,
            waiting: None,
            inner: false,
        },
    }
}

struct Lookup<'a> {
    watchdog: &'a Watchdog,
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
        Err(refuse(key, self.spec.mode, false))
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

    /// Repeats a request after a temporary error, until the deadline of all lookups.
    async fn ask<T: Send + 'static>(
        &self,
        record: &Arc<str>,
        request: fn(&dyn Backend, &str) -> BoxFuture<Result<T, BackendError>>,
    ) -> Result<T, BackendError> {
        loop {
            let limit = self.until.since(clock::now());
            let record = Arc::clone(record);
            let reply = self.watchdog.call(move |backend| {
                let reply = clock::within(limit, request(backend, &record));
                Box::pin(async move { reply.await.unwrap_or_else(|| Err(no_answer())) })
            });
            let error = match reply.await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let is_over =
                clock::now() + RETRY_PAUSE >= self.until || self.watchdog.is_shutting_down();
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
