//! The loop of every leader: wait in the lock's queue, serve a term, pause, and queue again.

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::pin::pin;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use futures_util::future::{Either, select};

use super::duty::Duty;
use super::stop::Stop;
use super::task::{catch_panic, is_bad_setting, report_unreached};
use super::term::LeaderTerm;
use crate::call::nesting;
use crate::error::{LockError, LossReason};
use crate::key::Key;
use crate::manager::{LockManager, LockRequest};
use crate::os::clock;
use crate::os::mutex::lock;
use crate::telemetry::{self, BackgroundEvent};
use crate::watchdog::Work;

/// The pause before an instance queues again, which keeps a term that always fails from spinning.
const PAUSE: Duration = Duration::from_secs(1);
/// The gauge is set repeatedly, because an exporter can start late, or drop idle metrics.
const GAUGE_INTERVAL: Duration = Duration::from_secs(5);

/// This instance's part in the election for one key.
#[derive(Clone, Debug)]
pub(super) struct Election {
    pub(super) locks: LockManager,
    /// The key's name in logs and metrics.
    pub(super) key: &'static str,
    pub(super) lock_key: Key,
    pub(super) lease: Duration,
}

impl Election {
    pub(super) fn request(&self) -> LockRequest<'_> {
        let request = self.locks.lock(&self.lock_key).with_own_log();
        request.lease(self.lease).endless().without_queue_limits()
    }

    /// Exports whether this process leads.
    pub(super) fn export_gauge(&self) {
        count_terms(self.key, 0);
    }

    /// Runs until a stop is requested. The error says why this instance can never lead.
    pub(super) async fn run(self, stop: Stop, duty: impl Duty) -> Result<(), String> {
        match select(pin!(self.repeat(stop, duty)), pin!(self.refresh_gauge())).await {
            Either::Left((result, _)) => result,
            Either::Right((never, _)) => match never {},
        }
    }

    async fn refresh_gauge(&self) -> ! {
        loop {
            clock::sleep(GAUGE_INTERVAL).await;
            self.export_gauge();
        }
    }

    async fn repeat(&self, stop: Stop, mut duty: impl Duty) -> Result<(), String> {
        let mut is_outage_logged = false;
        while !stop.is_requested() {
            match self.serve_term(&stop, &mut duty).await {
                Err(error) if is_bad_setting(&error) => return Err(format!("{error:#}")),
                Err(error) if !stop.is_requested() => {
                    if !is_outage_logged {
                        let error = report_unreached(&self.locks, error);
                        telemetry::background(self.key, &BackgroundEvent::NotLocked(&error));
                    }
                    is_outage_logged = true;
                }
                Ok(()) | Err(_) => is_outage_logged = false,
            }
            stop.pause(PAUSE).await;
        }
        Ok(())
    }

    /// Waits for the lock, leads, and logs how that has ended. An error means that it hasn't led.
    async fn serve_term<D: Duty>(&self, stop: &Stop, duty: &mut D) -> Result<(), LockError> {
        let started = OnceLock::new();
        let work = self.lead(stop, duty, &started);
        let term = pin!(catch_panic(self.request().run(|| work)));
        let outcome = match select(term, pin!(stop.requested())).await {
            Either::Left((outcome, _)) => outcome,
            Either::Right(((), term)) if started.get().is_some() => term.await,
            Either::Right(_) => return Ok(()),
        };
        let error = match outcome {
            Ok(outcome) if started.get().is_none() => return outcome.map(drop),
            Ok(Ok(result)) => result.err(),
            Ok(Err(
                lost @ LockError::Lost {
                    reason: LossReason::ShutDown,
                    ..
                },
            )) => Some(format!("{lost}{}", D::SHUTDOWN_ADVICE)),
            Ok(Err(lost)) => Some(lost.to_string()),
            Err(panic) => Some(panic),
        };
        let event = match &error {
            Some(error) => BackgroundEvent::LeaderFailed {
                kind: D::KIND,
                error,
            },
            None => BackgroundEvent::SteppedDown,
        };
        telemetry::background(self.key, &event);
        Ok(())
    }

    /// Sets `started` if this instance leads. That keeps a shutdown waiting for the caller's log.
    async fn lead(
        &self,
        stop: &Stop,
        duty: &mut impl Duty,
        started: &OnceLock<Work>,
    ) -> Result<(), String> {
        // A call still gets its lock while a server drains (invariant 1).
        let Some(lock) = nesting::current().filter(|_| !stop.is_requested()) else {
            return Ok(());
        };
        started.get_or_init(|| Work::begin(self.locks.watchdog().clone()));
        telemetry::background(self.key, &BackgroundEvent::Elected(lock.fencing_token()));
        count_terms(self.key, 1);
        let _counted = DropGuard::new(self.key, |key| count_terms(key, -1));
        let stop = stop.clone();
        duty.perform(LeaderTerm { lock, stop }).await
    }
}

/// Changes the number of a key's terms in this process, and exports whether there is any. All
/// loops with that key share one gauge, so a follower mustn't overwrite it with its own state.
fn count_terms(key: &'static str, change: i32) {
    static TERMS: Mutex<BTreeMap<&str, i32>> = Mutex::new(BTreeMap::new());
    let mut terms = lock(&TERMS);
    let count = terms.entry(key).or_default();
    *count += change;
    telemetry::background(key, &BackgroundEvent::IsLeading(*count > 0));
}
