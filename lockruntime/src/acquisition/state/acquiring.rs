//! The steps of `Acquiring` and `Queued`: acquire requests, their replies, and the call's limits.

use std::sync::Arc;
use std::time::Duration;

use super::{Failures, InFlight, Phase, Route, Step};
use crate::acquisition::effects::PendingEvent;
use crate::acquisition::leaving::Cleanup;
use crate::acquisition::long_wait::LongWait;
use crate::acquisition::{Request, times_out};
use crate::backend::{AcquireReply, Acquired, BackendError, BackendErrorKind, Patience};
use crate::error::LockError;
use crate::options::Mode;
use crate::os::backoff::Backoff;
use crate::os::clock::Moment;

/// The shortest pause between two requests of one ticket.
const SHORTEST_PAUSE: Duration = Duration::from_millis(5);

/// Whether a request to a healthy backend can fail like this, because it expires with its call.
fn may_come_from_expiry(kind: BackendErrorKind) -> bool {
    matches!(kind, BackendErrorKind::Timeout | BackendErrorKind::NoQuorum)
}

impl Step<'_> {
    pub(super) fn start(&mut self, last: Option<u64>) {
        // a shutdown may have ended the call already
        let Phase::Acquiring { next } = &mut self.state.phase else {
            return;
        };
        *next = self.now;
        if let Some(last) = last {
            let until = times_out(self.now, self.acquisition.direct_timeout(self.timing));
            self.send_acquire(until, last);
        }
    }

    /// The release before this call can take as long as an outage, so the call needs its timers.
    pub(super) fn gated(&mut self, longest: Duration) {
        if let Phase::Acquiring { next } = &mut self.state.phase
            && *next == Moment::END
        {
            *next = self.now + longest;
            self.state.unserved_since = self.now;
        }
    }

    pub(super) fn send_acquire(&mut self, until: Moment, last: u64) {
        self.state.unserved_since = self.state.unserved_since.min(self.now);
        self.state.acquiring = Some(InFlight {
            sent: self.now,
            until,
            last,
            // Only a request that the caller sends itself has a timer.
            route: if until < Moment::END {
                Route::Direct
            } else {
                Route::Window
            },
        });
        self.state.acquire_again = false;
        self.effects.request = Some(Request::Acquire);
    }

    /// The watchdog repeats the request that the caller has sent itself.
    pub(super) fn no_reply(&mut self, sent: Moment, is_in_doubt: bool) {
        if let Some(flight) = self.state.acquiring.take_if(|flight| flight.sent == sent) {
            self.state.stored = true;
            self.state.marked |= self.acquisition.spec.marks;
            if is_in_doubt {
                let late_at = sent + self.acquisition.acquire_timeout(self.timing);
                self.state.in_doubt.add_direct(flight.last, sent, late_at);
            }
        } else if let Phase::Leaving(leaving) = &mut self.state.phase {
            leaving.no_reply(sent, self.now);
        }
    }

    pub(super) fn untouched(&mut self, sent: Moment) {
        let flight = self.state.acquiring.take_if(|flight| flight.sent == sent);
        if flight.is_none()
            && let Phase::Leaving(leaving) = &mut self.state.phase
        {
            leaving.untouched(sent, self.now);
        }
    }

    /// `created` identifies the request, which may have waited in this process until it was `sent`.
    pub(super) fn acquire_reply(
        &mut self,
        reply: AcquireReply,
        created: Moment,
        sent: Moment,
        has_reached_backend: bool,
    ) {
        let flight = self
            .state
            .acquiring
            .take_if(|flight| flight.sent == created);
        let Some(flight) = flight else {
            // A withdrawal that is under way may have been executed before this request.
            if !matches!(&self.state.phase, Phase::Leaving(leaving) if leaving.awaits_withdrawal())
            {
                self.state.in_doubt.answered(created);
            }
            return;
        };
        let unserved_since = std::mem::replace(&mut self.state.unserved_since, Moment::END);
        let AcquireReply {
            outcome,
            last: executable_until,
            interrupted,
            header,
            was_granted,
        } = reply;
        self.state.marked |= was_granted && self.acquisition.spec.marks;
        if outcome.is_err() {
            let until = sent + self.acquisition.acquire_timeout(self.timing);
            self.state.in_doubt.add(executable_until, until);
        }
        // A request that has failed here may still reach the backend and store the ticket. Only an
        // `executable_until` of 0 rules that out.
        self.state.stored |= executable_until > 0
            || was_granted
            || matches!(outcome, Ok(Acquired::Held { .. } | Acquired::Queued { .. }));
        let waits = self.state.waits();
        match outcome {
            Err(error) if waits => {
                self.acquire_failed(error, (unserved_since, sent), has_reached_backend)
            }
            Ok(Acquired::Held { token, lease }) => {
                self.marked(interrupted, header);
                self.acquired(token, sent, lease);
            }
            Ok(Acquired::Queued { number, rank, left }) if waits => {
                self.queued(number, rank, left, sent)
            }
            Ok(Acquired::Queued { number, .. }) => self.queued_again(number),
            Err(error) => self.failed_late(&error),
            Ok(Acquired::Busy { left, waiting }) => {
                self.not_stored();
                if waits {
                    self.state.replied = true;
                    let error = self.busy(left, waiting);
                    self.refuse(error);
                }
            }
            Ok(Acquired::Done { result }) => {
                // A direct reply may be polled late, when the key's waiters have arrived after a
                // `forget` or an expiry.
                if flight.route != Route::Direct {
                    self.effects.result = Some(Arc::clone(&result));
                }
                self.already_done(result);
            }
            Ok(Acquired::SharingDiffers { present }) => {
                self.not_stored();
                if waits {
                    self.refuse(self.acquisition.spec.sharing_differs(present));
                }
            }
        }
    }

    /// The storage has refused the ticket. Only earlier requests can have left something.
    fn not_stored(&mut self) {
        self.state.stored = self.state.marked || !self.state.in_doubt.is_empty();
    }

    /// The request that found the ticket holding has set its mark (invariant 10).
    fn marked(&mut self, interrupted: bool, header: Option<Arc<[u8]>>) {
        let spec = &self.acquisition.spec;
        if let Some(once) = spec.once.as_ref().filter(|_| spec.marks) {
            self.state.marked = true;
            if self.state.waits() {
                once.granted(interrupted, header);
            }
        }
    }

    /// The function needn't run. The storage removed the ticket from the queue when it stored the result.
    pub(super) fn already_done(&mut self, result: Arc<[u8]>) {
        self.acquisition
            .context
            .record_result(result.len(), self.now);
        self.not_stored();
        if let Phase::Acquiring { .. } | Phase::Queued { .. } = self.state.phase {
            self.answer(result);
        }
    }

    /// The function needn't run (invariant 12). The storage knows nothing of that, so what it has of this ticket is withdrawn.
    pub(super) fn own_result(&mut self, result: Arc<[u8]>) {
        if self.state.waits() {
            self.answer(result);
        }
    }

    /// Ends the call with a stored result. Its ticket may still need a withdrawal, but that isn't
    /// reported, because an alert would count it as a caller that has given up.
    fn answer(&mut self, result: Arc<[u8]>) {
        self.refuse(self.acquisition.spec.already_done(result));
        if let Phase::Leaving(leaving) = &mut self.state.phase {
            leaving.reported = true;
        }
    }

    fn queued(&mut self, number: u64, rank: u64, left: Duration, sent: Moment) {
        self.state.replied = true;
        self.state.failures = None;
        self.state.reports.record_queued(self.now);
        self.joined = Some((sent, rank, left));
        if let Some(once) = &self.acquisition.spec.once {
            once.queued(number);
        }
        self.state.phase = Phase::Queued { number };
        let before = self.state.rank.replace(rank);
        if before.is_none() {
            self.state.long_wait = LongWait::start(&self.acquisition.spec, self.now);
        }
        if before != Some(rank) {
            let joined = before.is_none();
            self.effects.event = Some(PendingEvent::Waiting { rank, joined });
        }
        // the ticket has probably had the lock, and its lease was over before this request arrived
        let lost_its_place = before.is_some() && self.place_before != Some(number);
        if lost_its_place && self.acquisition.spec.lease < self.timing.round_trip {
            self.count_late_grant(sent);
        }
    }

    /// The ticket is in the queue again although it has the lock: the server lost its data, and executed a copy of the acquire request.
    /// Arrival numbers and tokens use the same counter, so a reply from before the lock was acquired has a smaller number.
    fn queued_again(&mut self, number: u64) {
        let token = match &self.state.phase {
            Phase::Granted { lease, .. } => lease.token.get(),
            Phase::Held { renewals, .. } => renewals.lease.token.get(),
            Phase::Lost { token, .. } => token.get(),
            Phase::Acquiring { .. } | Phase::Queued { .. } | Phase::Leaving(_) | Phase::Done(_) => {
                0
            }
        };
        self.state.requeued |= number > token;
        if let Phase::Leaving(leaving) = &mut self.state.phase
            && !self.acquisition.spec.has_succeeded()
        {
            leaving.cleanup = Cleanup::Withdraw;
        }
    }

    fn acquire_failed(
        &mut self,
        error: BackendError,
        (unserved_since, sent): (Moment, Moment),
        has_reached_backend: bool,
    ) {
        let spec = &self.acquisition.spec;
        let before = self.state.failures.take();
        let first = (unserved_since.min(sent), 0);
        let (since, tries) = (before.as_ref()).map_or(first, |it| (it.since, it.tries));
        let kind = error.kind();
        // A request expires with its call, so the last one's timeout mustn't hide the real cause.
        let was_cut_short = self.wait_ends() < sent + self.timing.request_timeout(spec.lease);
        if !was_cut_short || !may_come_from_expiry(kind) {
            self.state.reports.record_failure(&error);
            if self.state.is_queued() {
                self.state.reports.record_queued(self.now);
            }
        }
        let error = match before {
            Some(before) if kind == BackendErrorKind::Timeout && was_cut_short => before.error,
            _ => error,
        };
        let unbounded = self.wait().is_none();
        // if the storage has never replied, the address is probably wrong
        let misconfigured =
            kind == BackendErrorKind::Unreachable && !has_reached_backend && unbounded;
        let too_long = unbounded && self.now.since(since) >= spec.lease;
        if !kind.is_transient() || misconfigured || too_long {
            let error = spec.failed(error);
            return self.refuse(error);
        }
        let interval = self.timing.interval(spec.lease);
        let pause = if kind == BackendErrorKind::Timeout && spec.request_mode() == Mode::Queue {
            // a server that is too busy to reply doesn't get more requests because of that
            interval.saturating_sub(self.now.since(sent))
        } else {
            Backoff::new(SHORTEST_PAUSE, interval).after(tries.min(8).into())
        };
        let pause = pause.mul_f64(1.0 - self.acquisition.ticket.share() / 4.0);
        // A waiting ticket keeps its place, and a heartbeat shows whether it needs another request. That may be much later, so its failure
        // doesn't count.
        let Phase::Acquiring { next } = &mut self.state.phase else {
            return;
        };
        *next = self.now + pause.max(SHORTEST_PAUSE);
        self.state.failures = Some(Box::new(Failures {
            since,
            error,
            tries: tries.saturating_add(1),
        }));
    }

    /// For a call that stops waiting without an error of the backend. If one of its requests has
    /// failed recently, the backend is to blame all the same.
    #[cold]
    pub(super) fn report_acquire_error(&mut self) {
        if let Some(error) = self.state.reports.take_failure(self.now) {
            self.report_failure(error);
        }
    }

    fn report_failure(&mut self, error: BackendError) {
        let error = error.about(&self.acquisition.spec.key);
        (self.effects.event).get_or_insert(PendingEvent::BackendFailure(error));
    }

    /// In a steady queue, each call gets its turn just before its `wait` expires, so the failure of
    /// its request only arrives afterwards.
    #[cold]
    fn failed_late(&mut self, error: &BackendError) {
        if self.state.reports.expects_late_failure() && !may_come_from_expiry(error.kind()) {
            self.report_failure(error.again());
        }
    }

    /// How long the call waits; `None` means without a limit.
    fn wait(&self) -> Option<Duration> {
        match self.acquisition.spec.mode {
            Mode::Queue => self.acquisition.spec.wait,
            Mode::Reject | Mode::Skip => Some(Duration::ZERO),
        }
    }

    /// When the wait is over. Before the first reply the call waits for the network, not for the lock, so a short `wait` is extended.
    pub(super) fn wait_ends(&self) -> Moment {
        let Some(wait) = self.wait() else {
            return Moment::END;
        };
        let since = self.acquisition.since;
        if self.state.replied {
            return since + wait;
        }
        // while large results arrive, the storage works, and this call's reply is behind them
        let busy_until = self.acquisition.context.last_large_result();
        let silent_since = busy_until.clamp(since, since + self.acquisition.spec.lease);
        (since + wait).max(silent_since + self.timing.first_reply_timeout())
    }

    /// The limits of an acquire request that is sent now. The backend last served another at `served`.
    pub(in crate::acquisition) fn patience(&mut self, served: Moment) -> Patience {
        if let Some(flight) = &mut self.state.acquiring {
            flight.route = Route::Watchdog;
        }
        let lease = self.acquisition.spec.lease;
        let mut since = self.state.unserved_since.max(served).min(self.now);
        self.state.unserved_since = since;
        if self.wait().is_some() {
            since = self.now;
        } else if let Some(failures) = &self.state.failures {
            // The call gives up after a lease of outage, which has begun before this request.
            since = since.min(failures.since).max(served);
        }
        let timeout = self.acquisition.acquire_timeout(self.timing);
        let reply_by = (since + lease).max(self.now + timeout);
        let valid_until = reply_by.min(self.now + self.timing.validity());
        Patience {
            reply_by,
            valid_until: Some(valid_until.min(self.wait_ends())),
        }
    }

    pub(super) fn timed_out(&mut self) -> LockError {
        let spec = &self.acquisition.spec;
        let request = self.timing.request_timeout(spec.lease);
        let failures = self.state.failures.take();
        // a call that waited in the queue until the end has timed out, even if the storage failed at the last moment
        let lasts =
            |failures: &Failures| !self.state.replied || self.now.since(failures.since) >= request;
        let is_silent =
            !self.state.is_queued() && self.now.since(self.state.unserved_since) >= request;
        match failures {
            Some(failures) if lasts(&failures) => spec.failed(failures.error),
            _ if !self.state.replied || is_silent => {
                let storage = &self.acquisition.context.observer.storage;
                let message = if self.is_behind_other_requests() {
                    format!(
                        "timed out before its request was sent, behind this manager's earlier \
                         requests to the backend at {storage}"
                    )
                } else {
                    format!("timed out waiting for a reply from the backend at {storage}")
                };
                let error = BackendError::new(BackendErrorKind::Timeout, message);
                spec.failed(error)
            }
            _ => spec.wait_timed_out(self.now.since(self.acquisition.since), self.state.rank),
        }
    }

    /// Whether the call still waits in this process, for the window or at its key's gate.
    fn is_behind_other_requests(&self) -> bool {
        match self.state.acquiring {
            Some(flight) => flight.route == Route::Window,
            None => self.state.unserved_since < Moment::END && !self.state.stored,
        }
    }

    fn busy(&self, left: Option<Duration>, waiting: Option<u64>) -> LockError {
        let spec = &self.acquisition.spec;
        let (key, mode) = (spec.key.clone(), spec.mode);
        // a queue call with `wait` 0 was a single attempt
        if mode == Mode::Queue && spec.request_mode() == Mode::Reject {
            return spec.wait_timed_out(self.now.since(self.acquisition.since), None);
        }
        LockError::Busy {
            key,
            mode,
            remaining: left,
            waiting,
            inner: false,
        }
    }

    pub(super) fn refuse(&mut self, error: LockError) {
        self.state.refusal = Some(Box::new(error));
        self.wake();
        self.clean_up(Cleanup::Withdraw);
        if let Phase::Leaving(leaving) = &mut self.state.phase {
            leaving.blocks_key = true;
        }
    }
}
