//! Keeps the leases of a list's first keys alive until its function starts.
//!
//! A list waits for later keys, and then for its marks, while its first leases run. With
//! `watchdog = false` nobody else renews them, so the call does that until the function starts.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};

use crate::acquisition::{CallSpec, Input};
use crate::error::{BackendError, BackendErrorKind, LockError};
use crate::guard::LockGuard;
use crate::os::clock::{self, Moment};
use crate::timing::Timing;
use crate::watchdog::Watchdog;

/// The times of a call with a list, which all of its keys share.
pub(in crate::call) struct ListLeases {
    pub(in crate::call) began: Moment,
    /// The whole call's `wait`. The spec of each key only has what was left of it.
    pub(in crate::call) wait: Option<Duration>,
    lease: Duration,
    has_watchdog: bool,
    /// The call's latest own renewal, or its start. Many short waits can add up to a lease.
    renewed_at: Moment,
}

impl ListLeases {
    /// Starts the clock of a call whose first key has this spec.
    pub(in crate::call) fn start(spec: &CallSpec) -> Self {
        let began = clock::now();
        Self {
            began,
            wait: spec.wait,
            lease: spec.lease,
            has_watchdog: spec.watchdog,
            renewed_at: began,
        }
    }

    /// Renews the keys of `held` if the watchdog doesn't. This never completes, so poll it beside
    /// whatever the call waits for.
    pub(in crate::call) async fn renew<T>(&mut self, watchdog: &Watchdog, held: &[LockGuard]) -> T {
        while !self.has_watchdog && !held.is_empty() {
            let pause = (self.renewed_at + self.lease / 3).since(clock::now());
            if !pause.is_zero() {
                watchdog.sleep(pause).await;
            }
            self.renewed_at = clock::now();
            if !held.iter().all(LockGuard::is_held) {
                break;
            }
            for key in held.iter().flat_map(|guard| guard.lock().keys()) {
                watchdog.step(&key.acquisition, Input::Extended(self.lease));
            }
        }
        pending().await
    }

    /// Makes sure that the function starts with a fresh lease for each key.
    pub(super) async fn refresh(
        &self,
        watchdog: &Watchdog,
        guard: &LockGuard,
    ) -> Result<(), LockError> {
        if self.has_watchdog {
            self.confirm_old_leases(watchdog, guard).await
        } else if clock::now().since(self.began) > self.lease / 10 {
            guard.extend(self.lease).await
        } else {
            Ok(())
        }
    }

    /// Waits for a renewal if those of an earlier key have failed while the call waited for a later
    /// one (invariant 13 of `acquisition`). The call still ends with its `wait`.
    async fn confirm_old_leases(
        &self,
        watchdog: &Watchdog,
        guard: &LockGuard,
    ) -> Result<(), LockError> {
        let Self { began, lease, .. } = *self;
        let timing = watchdog.timing();
        let oldest = timing.oldest_confirmation(lease, true);
        let age = Timing::usable(lease).saturating_sub(guard.remaining());
        if age.min(clock::now().since(began)) <= oldest {
            return Ok(());
        }
        let left = self
            .wait
            .map_or(lease, |wait| (began + wait).since(clock::now()));
        let limit = watchdog.sleep(left.max(timing.first_reply_timeout()));
        match select(pin!(guard.extend(lease)), pin!(limit)).await {
            Either::Left((extended, _)) => extended,
            Either::Right(_) => {
                let message = "timed out waiting for the backend to renew one of the call's keys";
                let error = BackendError::new(BackendErrorKind::Timeout, message);
                let acquisition = &guard.lock().first().acquisition;
                acquisition.report_backend_failure(&error);
                Err(acquisition.spec.failed(error))
            }
        }
    }
}
