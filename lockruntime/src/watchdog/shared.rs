//! The data that callers and the watchdog's thread share, and the code that performs the effects of a step.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;

use super::Settings;
use super::table::{Changed, Table};
use super::window::{Window, Windows};
use crate::acquisition::{Acquisition, CallSpec, Effects, Input, Request};
use crate::backend::{
    AcquireRequest, CallerRoute, CallerRoutes, Handoff, ReleaseRequest, WithdrawRequest,
};
use crate::clock::{self, Moment};
use crate::options::Timing;

/// The claim timeout for callers on a runtime that has just missed another lock.
const BLOCKED_CLAIM: Duration = Duration::from_millis(50);

/// What the caller of [`Shared::apply`] still has to do.
#[derive(Default)]
#[must_use = "somebody may wait for it"]
pub(super) struct Next {
    pub(super) request: Option<Request>,
    pub(super) table: Changed,
}

pub(super) struct Shared {
    pub(super) settings: Settings,
    pub(super) table: Table,
    routes: Option<CallerRoutes>,
    /// The round trip in nanoseconds, if it is long. Otherwise 0.
    round_trip: AtomicU64,
    /// Whether the storage has ever replied.
    pub(super) known: AtomicBool,
    /// For acquire requests that callers send themselves. The thread repeats them if they get no reply, so it has windows of its own.
    pub(super) direct: Arc<Window>,
    pub(super) acquiring: Windows,
    /// For releases, and for tickets that leave the queue.
    pub(super) releasing: Windows,
}

impl Shared {
    pub(super) fn new(settings: Settings, routes: Option<CallerRoutes>) -> Self {
        Self {
            settings,
            table: Table::default(),
            routes,
            round_trip: AtomicU64::new(0),
            known: AtomicBool::new(false),
            direct: Window::new(),
            acquiring: Windows::new(),
            releasing: Windows::new(),
        }
    }

    /// Records the round trip.
    pub(super) fn set_round_trip(&self, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.round_trip.store(nanos, Ordering::Relaxed);
    }

    /// The current times of the protocol.
    pub(super) fn general_timing(&self) -> Timing {
        let mut timing = self.settings.timing;
        timing.round_trip = Duration::from_nanos(self.round_trip.load(Ordering::Relaxed));
        timing
    }

    /// The times for one acquisition. If a runtime didn't poll a caller in time, the claim timeout of its other callers is shorter.
    pub(super) fn timing(&self, acquisition: &Acquisition) -> Timing {
        let mut timing = self.general_timing();
        if self.table.is_blocked(acquisition.runtime) {
            timing.claim_timeout = timing.claim_timeout.min(BLOCKED_CLAIM);
        }
        timing
    }

    /// The connection of the caller's runtime, if it has one and the call can use it.
    pub(super) fn route(&self, spec: &CallSpec) -> Option<Arc<dyn CallerRoute>> {
        let routes = self.routes.as_ref()?;
        if !spec.sharing.is_alone() || spec.once.is_some() {
            return None;
        }
        routes.0.here()
    }

    pub(super) fn acquisition(&self, spec: CallSpec, since: Moment) -> Acquisition {
        let observer = Arc::clone(&self.settings.observer);
        let runtime = Handle::try_current().ok().map(|handle| handle.id());
        Acquisition::new(spec, self.settings.process, since, runtime, observer)
    }

    /// Records that a caller is polled, so its runtime isn't blocked.
    pub(super) fn runs(&self, acquisition: &Acquisition) {
        self.table.runs(acquisition.runtime);
    }

    /// Performs the effects of a step. Returns what is left for the calling thread.
    pub(super) fn apply(
        &self,
        acquisition: &Arc<Acquisition>,
        effects: Effects,
        now: Moment,
    ) -> Next {
        effects.report(acquisition);
        let timing = &self.settings.timing;
        let table = self.table.apply(acquisition, &effects, (now, timing));
        let Effects {
            request,
            wake,
            changed,
            ..
        } = effects;
        if let Some(caller) = wake {
            caller.wake();
        }
        if changed {
            acquisition.notify();
        }
        Next { request, table }
    }

    /// The acquisition that got its lock, with the event for it.
    pub(super) fn handoff(
        &self,
        handoff: Handoff,
        whole: Option<Moment>,
    ) -> Option<(Arc<Acquisition>, Input)> {
        self.table.handoff(handoff, whole, &self.general_timing())
    }

    // --- requests

    pub(super) fn acquire_request(
        &self,
        acquisition: &Acquisition,
        timing: &Timing,
    ) -> AcquireRequest {
        let spec = &acquisition.spec;
        AcquireRequest {
            record: Arc::clone(&spec.record),
            ticket: acquisition.ticket,
            mode: spec.request_mode(),
            sharing: spec.sharing,
            once: spec.once.is_some(),
            max_waiters: spec.max_waiters,
            lease: spec.lease,
            presence: timing.presence(),
            valid: acquisition.valid(timing),
            channel: Arc::clone(&self.settings.channel),
            holder: spec.holder.clone(),
        }
    }

    pub(super) fn release_request(
        &self,
        acquisition: &Acquisition,
        keep: Option<Duration>,
        timing: &Timing,
    ) -> ReleaseRequest {
        let spec = &acquisition.spec;
        ReleaseRequest {
            record: Arc::clone(&spec.record),
            ticket: acquisition.ticket,
            sharing: spec.sharing,
            keep,
            result: spec
                .once
                .as_ref()
                .and_then(|once| once.result(clock::now())),
            timeout: timing.request(spec.lease),
        }
    }

    pub(super) fn withdraw_request(
        &self,
        acquisition: &Acquisition,
        timing: &Timing,
    ) -> WithdrawRequest {
        let spec = &acquisition.spec;
        WithdrawRequest {
            record: Arc::clone(&spec.record),
            ticket: acquisition.ticket,
            sharing: spec.sharing,
            timeout: timing.request(spec.lease),
            holder: spec.holder.clone(),
        }
    }
}
