//! The data that callers and the watchdog's thread share, and the requests that both send.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;

use super::Settings;
use super::table::Table;
use super::window::Windows;
use crate::acquisition::{Acquisition, CallSpec, Input, ManagerContext};
use crate::backend::{
    AcquireRequest, AttemptEnd, Backend, CallerConnection, CallerConnections, Patience,
    WithdrawRequest,
};
use crate::os::clock::{self, Moment};
use crate::timing::Timing;
use crate::token::OwnerToken;

/// The claim timeout for callers on a runtime that has just missed another lock.
const BLOCKED_CLAIM: Duration = Duration::from_millis(50);

pub(super) struct Shared {
    pub(super) settings: Settings,
    pub(super) table: Table,
    context: Arc<ManagerContext>,
    /// Becomes true when a shutdown stops the running functions.
    pub(super) stopped: watch::Sender<bool>,
    /// Whether a call of `shutdown` has returned.
    pub(super) has_shut_down: AtomicBool,
    pub(super) has_lost_a_lock: AtomicBool,
    /// Whether the backend has answered an acquire request. Unlike `known`, this shows that a
    /// connection was ready.
    pub(super) has_connected: AtomicBool,
    pub(super) connections: Option<CallerConnections>,
    /// Each late request on a caller's connection has a clone.
    pub(super) late_direct: Arc<()>,
    /// The round trip in nanoseconds, if it is long. Otherwise 0.
    round_trip: AtomicU64,
    /// When the round trip last became longer, in nanoseconds of the boot-time clock.
    round_trip_raised: AtomicU64,
    /// Whether the storage has ever replied.
    pub(super) known: AtomicBool,
    /// Counts tickets if the locks stay in this process. Otherwise tickets are random, see [`identity`](crate::os::identity).
    tickets: Option<AtomicU64>,
    /// For the acquire requests of new calls.
    pub(super) acquiring: Windows,
    /// For acquire requests of tickets that may have the lock already. Behind thousands of new calls, that lock would be unused for long.
    pub(super) claiming: Windows,
    /// For releases, and for tickets that leave the queue.
    pub(super) releasing: Windows,
}

impl Shared {
    pub(super) fn new(settings: Settings, backend: &dyn Backend) -> Self {
        let connections = backend.caller_connections();
        // only the backends of this crate have connections for callers; another one may just have left out the capability
        // A ticket decides the jitter of its retries, which has to repeat in a test's virtual time.
        let may_count = connections.is_some() || clock::is_virtual();
        let in_memory = may_count && !backend.capabilities().across_processes;
        Self {
            connections: connections.filter(|_| settings.direct),
            late_direct: Arc::default(),
            tickets: in_memory.then(AtomicU64::default),
            context: Arc::new(ManagerContext::new(Arc::clone(&settings.observer))),
            settings,
            table: Table::default(),
            stopped: watch::Sender::new(false),
            has_shut_down: AtomicBool::new(false),
            has_lost_a_lock: AtomicBool::new(false),
            has_connected: AtomicBool::new(false),
            round_trip: AtomicU64::new(0),
            round_trip_raised: AtomicU64::new(0),
            known: AtomicBool::new(false),
            acquiring: Windows::new(),
            claiming: Windows::new(),
            releasing: Windows::new(),
        }
    }

    /// Whether the locks end with this process.
    pub(super) fn is_in_memory(&self) -> bool {
        self.tickets.is_some()
    }

    /// Whether the exit waits for this manager's releases.
    pub(super) fn waits_at_exit(&self) -> bool {
        self.settings.waits_at_exit && !self.is_in_memory()
    }

    /// Records the round trip.
    pub(super) fn set_round_trip(&self, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        if nanos > self.round_trip.load(Ordering::Relaxed) {
            (self.round_trip_raised).store(clock::now().as_nanos(), Ordering::Relaxed);
        }
        self.round_trip.store(nanos, Ordering::Relaxed);
        for windows in [&self.acquiring, &self.claiming, &self.releasing] {
            windows.set_round_trip(time);
        }
    }

    /// The current times of the protocol.
    pub(super) fn general_timing(&self) -> Timing {
        let mut timing = self.settings.timing;
        timing.round_trip = Duration::from_nanos(self.round_trip.load(Ordering::Relaxed));
        timing
    }

    /// The presence timeout to send with a request. If the round trip becomes longer, the presence only grows one round trip later.
    ///
    /// A pause of the server looks like a long round trip until the next measurement. The server never shortens a presence. So without
    /// this delay, a process that dies after the pause would block its queues for five times the pause.
    pub(super) fn presence(&self, timing: &Timing) -> Duration {
        let raised = Moment::from_nanos(self.round_trip_raised.load(Ordering::Relaxed));
        if timing.round_trip.is_zero() || clock::now() >= raised + timing.round_trip {
            timing.presence()
        } else {
            timing.least_presence()
        }
    }

    /// The times for one acquisition. If a runtime didn't poll a caller in time, the claim timeout of its other callers is shorter.
    pub(super) fn timing(&self, acquisition: &Acquisition) -> Timing {
        let mut timing = self.general_timing();
        if self.table.is_blocked(acquisition.runtime) {
            timing.claim_timeout = timing.claim_timeout.min(BLOCKED_CLAIM);
        }
        timing
    }

    /// The connection of the caller's runtime, if it has one that takes this kind of call.
    pub(super) fn connection(&self, spec: &CallSpec) -> Option<Arc<dyn CallerConnection>> {
        let connections = self.connections.as_ref()?;
        if spec.once.is_some() && !connections.0.takes_once() {
            return None;
        }
        // While one request is late, the next ones wait in the windows and not at the server.
        let connection = connections.0.here();
        connection.filter(|_| Arc::strong_count(&self.late_direct) == 1)
    }

    pub(super) fn acquisition(&self, spec: CallSpec, since: Moment) -> Acquisition {
        let context = Arc::clone(&self.context);
        let runtime = Handle::try_current().ok().map(|handle| handle.id());
        let process = self.settings.process;
        let ticket = match &self.tickets {
            Some(count) => OwnerToken::counted(process, count.fetch_add(1, Ordering::Relaxed)),
            None => OwnerToken::new(process),
        };
        Acquisition::new(spec, ticket, since, runtime, context)
    }

    /// The next holder and its input, if the reply to a request of `holder` names one. The request
    /// was sent at `sent`.
    pub(super) fn next_holder(
        &self,
        holder: &Acquisition,
        reply: &Input,
        sent: Moment,
    ) -> Option<(Arc<Acquisition>, Input)> {
        let handoff = reply.handoff()?;
        let next = self.table.get(handoff.ticket);
        let known = next.map(|next| (next, Input::Handoff { handoff, sent }));
        // A ticket that couldn't be withdrawn lives on with the heartbeats for other calls. Nobody would use its lock for a whole lease.
        known.or_else(|| {
            let spec = CallSpec {
                once: None,
                marks: false,
                ..holder.spec.clone()
            };
            let context = Arc::clone(&self.context);
            let abandoned = Arc::new(Acquisition::new(spec, handoff.ticket, sent, None, context));
            (self.table.adopt(&abandoned)).then_some((abandoned, Input::Abandoned))
        })
    }

    // --- requests

    /// The limits of an acquire request that is sent now. The backend last served another at `served`.
    pub(super) fn patience(
        &self,
        acquisition: &Acquisition,
        served: Moment,
        (now, timing): (Moment, &Timing),
    ) -> Patience {
        // Always, because the acquisition also counts its outage from `served`.
        let patience = acquisition.patience(served, now, timing);
        if self.settings.is_patient {
            patience
        } else {
            Patience::default()
        }
    }

    /// The limits of a release or withdrawal that the watchdog sends now.
    pub(super) fn patience_to_leave(&self, acquisition: &Acquisition) -> Patience {
        if self.settings.is_patient {
            acquisition.patience_to_leave(clock::now())
        } else {
            Patience::default()
        }
    }

    pub(super) fn acquire_request(
        &self,
        acquisition: &Acquisition,
        patience: Patience,
        timing: &Timing,
    ) -> AcquireRequest {
        let spec = &acquisition.spec;
        AcquireRequest {
            record: Arc::clone(&spec.record),
            ticket: acquisition.ticket,
            mode: spec.request_mode(),
            sharing: spec.sharing,
            once: spec.once.is_some(),
            waited_as: spec.once.as_ref().and_then(|once| once.waited_as()),
            mark: acquisition.mark(),
            label: acquisition.label(),
            max_waiters: acquisition.max_waiters(),
            lease: spec.lease,
            presence_timeout: self.presence(timing),
            valid: acquisition.acquire_timeout(timing),
            channel: Arc::clone(&self.settings.channel),
            holder: spec.holder.clone(),
            patience,
            large_result: acquisition.large_result.get().copied(),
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
            unmark: acquisition.attempt_end() == Some(AttemptEnd::Failed),
            timeout: timing.request_timeout(spec.lease),
            holder: spec.holder.clone(),
            patience: self.patience_to_leave(acquisition),
        }
    }
}
