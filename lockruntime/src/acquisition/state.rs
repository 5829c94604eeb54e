//! The state of an acquisition, and its steps. There is no I/O here: a step gets the time, and returns what to do.
//!
//! This is one long file on purpose, because each phase must handle every input.

use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use super::delivery::Delivery;
use super::effects::PendingEvent;
use super::in_doubt::InDoubt;
use super::leaving::{Cleanup, Leaving};
use super::renewals::{Extensions, Renewals};
use super::{
    AcquirePoll, Acquisition, CallSpec, Effects, Input, QueueChange, ReleaseOutcome, Request,
};
use crate::acquisition::lease::Lease;
use crate::backend::{
    AcquireReply, Acquired, BackendError, BackendErrorKind, Handoff, Patience, Released, Renewed,
    Withdrawn,
};
use crate::backoff::Backoff;
use crate::clock::Moment;
use crate::error::{LockError, LossReason};
use crate::options::Mode;
use crate::stored::{AttemptEnd, LARGE_RESULT};
use crate::timing::{LONGEST_VALIDITY, Timing};
use crate::token::FencingToken;

/// The shortest pause between two requests of one ticket.
const SHORTEST_PAUSE: Duration = Duration::from_millis(5);
/// A call gives up after it got its lock too late this often. Otherwise it would keep the lock from all others, and never use it.
const MOST_LATE_GRANTS: u8 = 5;
/// How often a call asks again because its confirmation is old (invariant 13). If they are all old,
/// the backend is always that slow, and another request wouldn't help.
const MOST_OLD_CONFIRMATIONS: u8 = 3;

#[derive(Debug)]
enum Phase {
    /// The ticket has no known place in the queue. The next request is due at `next`.
    Acquiring {
        next: Moment,
    },
    /// The ticket waits under this number.
    Queued {
        number: u64,
    },
    /// The ticket has the lock. If its caller isn't polled until `claim`, the lock is released.
    Granted {
        lease: Lease,
        /// From then on, too little of the lease is left to start the function.
        start_by: Moment,
        claim: Moment,
    },
    /// The caller holds the lock. `stop`: the function has to stop, but may block while it is dropped, and the lock is renewed until then.
    Held {
        renewals: Renewals,
        stop: Option<LossReason>,
    },
    /// The lock was lost, or reached its limit. The caller hasn't left yet.
    Lost {
        token: FencingToken,
        reason: LossReason,
    },
    /// The caller has left, and its ticket or lock is being released.
    Leaving(Leaving),
    Done(ReleaseOutcome),
}

/// An acquire request without a reply.
#[derive(Clone, Copy, Debug)]
struct InFlight {
    sent: Moment,
    /// When a request of the caller is late. The watchdog's own requests need no timer here.
    until: Moment,
    /// Until when the server may execute it, by its own clock.
    last: u64,
}

/// Requests that failed in a row.
#[derive(Debug)]
struct Failures {
    since: Moment,
    error: BackendError,
    tries: u8,
}

#[derive(Debug)]
pub(super) struct State {
    phase: Phase,
    /// The request without a reply. There is at most one.
    acquiring: Option<InFlight>,
    /// Since when the call needs a reply, and the backend hasn't served anybody. `END` after a reply.
    unserved_since: Moment,
    in_doubt: InDoubt,
    /// The server may have stored this ticket.
    stored: bool,
    /// The ticket has a mark, or has had the lock without one. Even if it is refused later, it has to be withdrawn.
    marked: bool,
    /// A message arrived during a request: the ticket may have the lock, so send another request after the reply.
    acquire_again: bool,
    /// The storage has replied to this call.
    replied: bool,
    failures: Option<Box<Failures>>,
    /// How often the lock came with too little of its lease left.
    late_grants: u8,
    /// How often enough was left, but the confirmation was old.
    old_confirmations: u8,
    rank: Option<u64>,
    /// The ticket's number in the table of queues.
    listed: Option<u64>,
    /// The server has added the ticket to the queue again, after it had the lock.
    requeued: bool,
    /// The error for the caller when it is polled next.
    refusal: Option<Box<LockError>>,
    missed: bool,
    /// The waker of the call's task.
    caller: Option<Waker>,
    /// When the current timer is due. Timers that were replaced are ignored.
    pub(super) timer: Moment,
    /// When the lock was acquired, and when the work under it started. Zero before that.
    held_since: Moment,
    works_since: Moment,
    /// Until when a renewal may have made the lock last. After an extension that is more than a lease away.
    renewed_until: Moment,
    release_error: Option<Box<BackendError>>,
    /// Calls for the same key wait until this one has released its lock (invariant 9).
    blocks_key: bool,
    shutting_down: bool,
    reported_stuck: (bool, bool),
}

impl State {
    /// The state before [`Input::Started`].
    pub(super) fn new() -> Self {
        Self {
            phase: Phase::Acquiring { next: Moment::END },
            acquiring: None,
            unserved_since: Moment::END,
            in_doubt: InDoubt::default(),
            stored: false,
            marked: false,
            acquire_again: false,
            replied: false,
            failures: None,
            late_grants: 0,
            old_confirmations: 0,
            rank: None,
            listed: None,
            requeued: false,
            refusal: None,
            missed: false,
            caller: None,
            timer: Moment::END,
            held_since: Moment::ZERO,
            works_since: Moment::ZERO,
            renewed_until: Moment::ZERO,
            release_error: None,
            blocks_key: false,
            shutting_down: false,
            reported_stuck: (false, false),
        }
    }

    pub(super) fn register(&mut self, waker: &Waker) {
        match &mut self.caller {
            Some(known) if known.will_wake(waker) => {}
            caller => *caller = Some(waker.clone()),
        }
    }

    /// Why the lock isn't held, if its deadline is over or it was never held.
    pub(super) fn loss(&self, spec: &CallSpec, now: Moment) -> LossReason {
        match &self.phase {
            Phase::Held { stop, renewals } => {
                stop.unwrap_or_else(|| self.over(spec, renewals, now))
            }
            Phase::Lost { reason, .. } => *reason,
            Phase::Acquiring { .. }
            | Phase::Queued { .. }
            | Phase::Granted { .. }
            | Phase::Leaving(_)
            | Phase::Done(_) => LossReason::Released,
        }
    }

    /// Why the deadline is over: a limit, or a lost lease.
    fn over(&self, spec: &CallSpec, renewals: &Renewals, now: Moment) -> LossReason {
        let capped = self.cap(spec) <= now;
        // with several keys, a lease can end while the call waits for the next key; that is a loss, not a limit
        let unrenewed =
            !spec.watchdog && renewals.is_whole(spec.lease) && self.works_since > Moment::ZERO;
        if capped || unrenewed {
            LossReason::CapReached
        } else {
            LossReason::LeaseOver
        }
    }

    /// When `max_hold` is over.
    fn cap(&self, spec: &CallSpec) -> Moment {
        match spec.max_hold {
            Some(most) if self.works_since > Moment::ZERO => self.works_since + most,
            _ => Moment::END,
        }
    }

    /// Whether the call still needs the lock.
    pub(super) fn waits(&self) -> bool {
        matches!(self.phase, Phase::Acquiring { .. } | Phase::Queued { .. })
    }

    pub(super) fn is_queued(&self) -> bool {
        matches!(self.phase, Phase::Queued { .. })
    }

    pub(super) fn may_have_lock(&self) -> bool {
        self.stored
    }

    pub(super) fn was_queued(&self) -> bool {
        self.rank.is_some()
    }

    pub(super) fn was_held(&self) -> bool {
        self.held_since > Moment::ZERO
    }

    /// With `once`: how this ticket's attempt has ended. A ticket whose caller wasn't polled in time has made none, even if the next ticket
    /// of its call has.
    pub(super) fn attempt_end(&self, spec: &CallSpec) -> Option<AttemptEnd> {
        let once = spec.once.as_ref()?;
        Some(if self.was_held() {
            once.end()
        } else {
            AttemptEnd::Failed
        })
    }

    pub(super) fn is_kept(&self) -> bool {
        matches!(&self.phase, Phase::Leaving(leaving) if leaving.keeps())
    }

    /// When the function ended, if the storage hasn't confirmed its result yet.
    pub(super) fn delivers_since(&self) -> Option<Moment> {
        let Phase::Leaving(leaving) = &self.phase else {
            return None;
        };
        (leaving.delivery.as_ref()).map(|_| self.held_since + leaving.held)
    }

    /// Whether the release goes without the value, because the storage doesn't take it.
    pub(super) fn omits_value(&self) -> bool {
        let omits =
            |leaving: &Leaving| leaving.delivery.as_ref().is_some_and(Delivery::omits_value);
        matches!(&self.phase, Phase::Leaving(leaving) if omits(leaving))
    }

    pub(super) fn extensions(&self) -> Option<Extensions> {
        let Phase::Held { renewals, .. } = &self.phase else {
            return None;
        };
        Some(renewals.extensions)
    }

    pub(super) fn outcome(&self) -> Option<ReleaseOutcome> {
        match &self.phase {
            Phase::Leaving(leaving) => leaving.outcome,
            Phase::Done(outcome) => Some(*outcome),
            Phase::Acquiring { .. }
            | Phase::Queued { .. }
            | Phase::Granted { .. }
            | Phase::Held { .. }
            | Phase::Lost { .. } => None,
        }
    }

    pub(super) fn release_error(&self) -> Option<&BackendError> {
        self.release_error.as_deref()
    }

    /// Whether the request that was sent at `sent` still has no reply.
    pub(super) fn awaits(&self, sent: Moment) -> bool {
        self.acquiring.is_some_and(|flight| flight.sent == sent)
            || matches!(&self.phase, Phase::Leaving(leaving) if leaving.awaits(sent))
    }
}

/// One step: its input, the state, and the effects.
pub(super) struct Step<'a> {
    acquisition: &'a Acquisition,
    state: &'a mut State,
    now: Moment,
    timing: &'a Timing,
    effects: Effects,
    /// If the ticket has joined a queue: when the request was sent, its rank, and the rest of the holder's lease.
    joined: Option<(Moment, u64, Duration)>,
}

impl<'a> Step<'a> {
    pub(super) fn new(
        acquisition: &'a Acquisition,
        state: &'a mut State,
        now: Moment,
        timing: &'a Timing,
    ) -> Self {
        Self {
            acquisition,
            state,
            now,
            timing,
            effects: Effects::default(),
            joined: None,
        }
    }

    pub(super) fn take(&mut self, input: Input) {
        let now = self.now;
        match input {
            Input::Started { last } => self.start(last),
            Input::AcquireReply {
                reply,
                step,
                sent,
                backlog,
                known,
            } => {
                // waiting for its turn at a storage that works isn't a part of the call's failures
                if let Some(failures) = &mut self.state.failures {
                    failures.since = failures.since + backlog;
                }
                self.acquire_reply(reply, step, sent, known);
            }
            Input::Gated => self.gated(),
            Input::NoReply { sent, is_in_doubt } => self.no_reply(sent, is_in_doubt),
            Input::Handoff { handoff, sent } => self.handoff(handoff, sent),
            Input::HandoffMessage(handoff) => self.ask_after(handoff),
            Input::AlreadyDone { result } => self.already_done(result),
            Input::OwnResult { result } => self.own_result(result),
            Input::NotQueued => {
                if let Phase::Queued { .. } = self.state.phase {
                    self.state.phase = Phase::Acquiring { next: now };
                }
            }
            Input::Timer { due } => {
                // this timer was replaced by an earlier one
                if due != self.state.timer {
                    return;
                }
                self.state.timer = Moment::END;
            }
            Input::WorkStarts => {
                self.state.works_since = now;
                if self.acquisition.is_held(now) {
                    let deadline = self
                        .acquisition
                        .deadline()
                        .min(self.state.cap(&self.acquisition.spec));
                    self.acquisition.set_deadline(deadline);
                }
            }
            Input::Extended(length) => {
                if let Phase::Held { renewals, .. } = &mut self.state.phase {
                    renewals.extend(length);
                }
            }
            Input::RenewReply { reply, sent } => self.renew_reply(reply, sent),
            Input::Left { awaited, direct } => {
                self.leave(awaited);
                return self.advance(direct);
            }
            Input::Abandoned => {
                self.state.stored = true;
                self.leave(false);
            }
            Input::ReleaseReply(reply) => self.release_reply(reply),
            Input::WithdrawReply(reply) => self.withdraw_reply(reply),
            Input::Reconnected => match &mut self.state.phase {
                Phase::Acquiring { next } if *next < Moment::END => *next = now,
                Phase::Held { renewals, .. } => renewals.verify(now),
                Phase::Leaving(leaving) => leaving.hurry(now),
                Phase::Granted { .. } => self.state.phase = Phase::Acquiring { next: now },
                // the watchdog also sends a heartbeat for its queue
                Phase::Acquiring { .. }
                | Phase::Queued { .. }
                | Phase::Lost { .. }
                | Phase::Done(_) => {}
            },
            Input::ShuttingDown => self.shut_down(),
            Input::FunctionsStop if self.state.waits() => {
                self.refuse(self.acquisition.spec.shutting_down());
            }
            Input::FunctionsStop => self.stop_function(LossReason::ShutDown),
            Input::StuckCheck { warn_after } => return self.check_stuck(warn_after),
            Input::WatchdogEnded => return self.watchdog_ended(),
        }
        self.advance(false);
    }

    pub(super) fn end(mut self) -> Effects {
        let number = match self.state.phase {
            Phase::Queued { number } => Some(number),
            Phase::Acquiring { .. }
            | Phase::Granted { .. }
            | Phase::Held { .. }
            | Phase::Lost { .. }
            | Phase::Leaving(_)
            | Phase::Done(_) => None,
        };
        let before = std::mem::replace(&mut self.state.listed, number);
        self.effects.queue = match (number, self.joined) {
            (Some(number), Some((sent, rank, left))) => Some(QueueChange::Joined {
                number,
                before,
                rank,
                sent,
                left,
            }),
            _ if before != number => before.map(|number| QueueChange::Left { number }),
            _ => None,
        };
        let due = self.due();
        if due < self.state.timer {
            self.state.timer = due;
            self.effects.timer = Some(due);
        }
        self.effects
    }

    // --- the caller

    pub(super) fn poll_acquire(&mut self, waker: &Waker) -> Poll<AcquirePoll> {
        // don't wake the task that is being polled
        self.effects.wake = None;
        if let Phase::Granted {
            lease, start_by, ..
        } = self.state.phase
        {
            if self.now < start_by {
                return Poll::Ready(AcquirePoll::Held(self.hold(lease)));
            }
            // The caller is polled too late for this confirmation.
            if self.now < self.wait_ends() {
                self.granted_late(lease);
                self.advance(false);
            } else {
                self.miss();
            }
        }
        if let Some(error) = self.state.refusal.take() {
            return Poll::Ready(AcquirePoll::Refused(*error));
        }
        if self.state.missed {
            return Poll::Ready(AcquirePoll::Missed);
        }
        self.state.register(waker);
        Poll::Pending
    }

    /// The caller wasn't polled in time (invariant 4). The lock goes to the next ticket.
    fn miss(&mut self) {
        self.state.missed = true;
        self.effects.missed = true;
        self.clean_up(Cleanup::Release);
        if let Phase::Leaving(leaving) = &mut self.state.phase {
            (leaving.unused, leaving.reported) = (true, true);
            // the caller tries again, and must not find its own lock
            self.block_key(true);
        }
        self.advance(false);
    }

    fn hold(&mut self, lease: Lease) -> FencingToken {
        let spec = &self.acquisition.spec;
        self.state.held_since = self.now;
        self.acquisition.set_deadline(lease.deadline());
        self.state.phase = Phase::Held {
            renewals: Renewals::new(lease, spec.lease, spec.watchdog),
            stop: None,
        };
        self.advance(false);
        lease.token
    }

    // --- acquiring

    fn start(&mut self, last: Option<u64>) {
        // a shutdown may have ended the call already
        let Phase::Acquiring { next } = &mut self.state.phase else {
            return;
        };
        *next = self.now;
        if let Some(last) = last {
            let until = super::times_out(self.now, self.acquisition.acquire_timeout(self.timing));
            self.send_acquire(until, last);
        }
    }

    /// The release before this call can take as long as an outage, so the call needs its timers.
    fn gated(&mut self) {
        if let Phase::Acquiring { next } = &mut self.state.phase
            && *next == Moment::END
        {
            *next = self.now + self.acquisition.spec.lease;
            self.state.unserved_since = self.now;
        }
    }

    fn send_acquire(&mut self, until: Moment, last: u64) {
        self.state.unserved_since = self.state.unserved_since.min(self.now);
        self.state.acquiring = Some(InFlight {
            sent: self.now,
            until,
            last,
        });
        self.state.acquire_again = false;
        self.effects.request = Some(Request::Acquire);
    }

    /// The watchdog repeats the request that the caller has sent itself.
    fn no_reply(&mut self, sent: Moment, is_in_doubt: bool) {
        if let Some(flight) = self.state.acquiring.take_if(|flight| flight.sent == sent) {
            self.state.stored = true;
            if is_in_doubt {
                let timed_out = sent + self.acquisition.acquire_timeout(self.timing);
                self.state.in_doubt.add_direct(flight.last, sent, timed_out);
            }
        } else if let Phase::Leaving(leaving) = &mut self.state.phase {
            leaving.no_reply(sent, self.now);
        }
    }

    fn acquire_reply(&mut self, reply: AcquireReply, step: Moment, sent: Moment, known: bool) {
        let flight = self.state.acquiring.take_if(|flight| flight.sent == step);
        if flight.is_none() {
            // A withdrawal that is under way may have been executed before this request.
            if !matches!(&self.state.phase, Phase::Leaving(leaving) if leaving.awaits_withdrawal())
            {
                self.state.in_doubt.answered(step);
            }
            return;
        }
        let unserved_since = std::mem::replace(&mut self.state.unserved_since, Moment::END);
        let AcquireReply {
            outcome,
            last,
            interrupted,
        } = reply;
        if outcome.is_err() {
            let until = sent + self.acquisition.acquire_timeout(self.timing);
            self.state.in_doubt.add(last, until);
        }
        self.state.stored |=
            last > 0 || matches!(outcome, Ok(Acquired::Held { .. } | Acquired::Queued { .. }));
        let waits = self.state.waits();
        match outcome {
            Err(error) if waits => self.acquire_failed(error, (unserved_since, sent), known),
            Ok(Acquired::Held { token, lease }) => {
                self.marked(interrupted);
                self.acquired(token, sent, lease);
            }
            Ok(Acquired::Queued { number, rank, left }) if waits => {
                self.queued(number, rank, left, sent)
            }
            Ok(Acquired::Queued { number, .. }) => self.queued_again(number),
            Err(_) => {}
            Ok(Acquired::Busy { left, waiting }) => {
                self.not_stored();
                if waits {
                    self.state.replied = true;
                    let error = self.busy(left, waiting);
                    self.refuse(error);
                }
            }
            Ok(Acquired::Done { result }) => {
                self.effects.result = Some(Arc::clone(&result));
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
    fn marked(&mut self, interrupted: bool) {
        let spec = &self.acquisition.spec;
        if let Some(once) = spec.once.as_ref().filter(|_| spec.marks) {
            self.state.marked = true;
            if self.state.waits() {
                once.granted(interrupted);
            }
        }
    }

    /// The function needn't run. The storage removed the ticket from the queue when it stored the result.
    fn already_done(&mut self, result: Arc<[u8]>) {
        (self.acquisition.observer).result_arrived(result.len(), self.now);
        self.not_stored();
        if let Phase::Acquiring { .. } | Phase::Queued { .. } = self.state.phase {
            self.refuse(self.acquisition.spec.already_done(result));
        }
    }

    /// The function needn't run (invariant 12). The storage knows nothing of that, so what it has of this ticket is withdrawn.
    fn own_result(&mut self, result: Arc<[u8]>) {
        if self.state.waits() {
            self.refuse(self.acquisition.spec.already_done(result));
        }
    }

    fn acquired(&mut self, token: FencingToken, sent: Moment, length: Duration) {
        let new = Lease {
            token,
            from: sent,
            length,
        };
        let latest = self.start_by(new);
        match &mut self.state.phase {
            Phase::Acquiring { .. } | Phase::Queued { .. } => self.grant(new, latest),
            Phase::Granted {
                lease, start_by, ..
            } if token >= lease.token => (*lease, *start_by) = (new, latest),
            Phase::Held { renewals, .. } if token == renewals.lease.token => {
                renewals.lease.renewed(sent, length);
                self.raise_deadline();
            }
            // the server lost its data, and a copy of the request acquired the lock again
            Phase::Held { renewals, .. } if token > renewals.lease.token => {
                self.lose(LossReason::Taken);
            }
            Phase::Granted { .. }
            | Phase::Held { .. }
            | Phase::Lost { .. }
            | Phase::Leaving(_)
            | Phase::Done(_) => {}
        }
    }

    /// Until when the function may start under this lease (invariant 13).
    fn start_by(&self, lease: Lease) -> Moment {
        if self.state.old_confirmations >= MOST_OLD_CONFIRMATIONS {
            return lease.start_by();
        }
        let spec = &self.acquisition.spec;
        let oldest = self.timing.oldest_confirmation(spec.lease, spec.watchdog);
        lease.start_by().min(lease.from + oldest)
    }

    fn grant(&mut self, lease: Lease, start_by: Moment) {
        if self.now >= start_by {
            return self.granted_late(lease);
        }
        let claim = (self.now + self.timing.claim_timeout).min(lease.deadline());
        self.state.phase = Phase::Granted {
            lease,
            start_by,
            claim,
        };
        self.state.failures = None;
        self.state.acquire_again = false;
        self.wake();
    }

    /// Too little of the lease is left to start the function. Another acquire request sets the full lease.
    fn granted_late(&mut self, lease: Lease) {
        self.state.phase = Phase::Acquiring { next: self.now };
        if self.now < lease.start_by() {
            self.state.old_confirmations = self.state.old_confirmations.saturating_add(1);
        } else {
            self.count_late_grant(lease.from);
        }
    }

    /// Ends the call if its lock came too late too often. `sent`: the request from which the lease counts.
    fn count_late_grant(&mut self, sent: Moment) {
        self.state.late_grants += 1;
        if self.state.late_grants == MOST_LATE_GRANTS {
            let spec = &self.acquisition.spec;
            let message = format!(
                "a lease of {} ms is too short, because acquiring the lock took {} ms; use a \
                 longer lease",
                spec.lease.as_millis(),
                self.now.since(sent.max(self.acquisition.since)).as_millis()
            );
            self.refuse(spec.failed(BackendError::new(BackendErrorKind::Timeout, message)));
        }
    }

    fn queued(&mut self, number: u64, rank: u64, left: Duration, sent: Moment) {
        self.state.replied = true;
        self.state.failures = None;
        self.joined = Some((sent, rank, left));
        if let Some(once) = &self.acquisition.spec.once {
            once.queued(number);
        }
        self.state.phase = Phase::Queued { number };
        let before = self.state.rank.replace(rank);
        if before != Some(rank) {
            let joined = before.is_none();
            self.effects.event = Some(PendingEvent::Waiting { rank, joined });
        }
        // the ticket has probably had the lock, and its lease was over before this request arrived
        let lost_its_place = before.is_some() && self.state.listed != Some(number);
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

    /// A request of this manager, sent at `from`, has handed the lock to this ticket.
    fn handoff(&mut self, handoff: Handoff, from: Moment) {
        let spec = &self.acquisition.spec;
        // Invariants 3 and 10.
        let is_ours =
            matches!(self.state.phase, Phase::Queued { number } if number == handoff.number);
        if !is_ours || handoff.token.get() == 0 || spec.marks {
            return self.ask_after(handoff);
        }
        let lease = Lease {
            token: handoff.token,
            from,
            length: spec.lease,
        };
        let mut start_by = self.start_by(lease);
        if !spec.watchdog {
            // There is no renewal, and the function may need its whole lease.
            start_by = start_by.min(from + spec.lease / 10);
        }
        self.grant(lease, start_by);
    }

    /// The ticket may have the lock. An acquire request finds out, and sets the whole lease.
    fn ask_after(&mut self, handoff: Handoff) {
        if self.state.waits() {
            self.state.marked |= self.acquisition.spec.marks && handoff.token.get() > 0;
            self.state.acquire_again = true;
        }
    }

    fn acquire_failed(
        &mut self,
        error: BackendError,
        (unserved_since, sent): (Moment, Moment),
        known: bool,
    ) {
        let spec = &self.acquisition.spec;
        let before = self.state.failures.take();
        let first = (unserved_since.min(sent), 0);
        let (since, tries) = (before.as_ref()).map_or(first, |it| (it.since, it.tries));
        let kind = error.kind();
        // A request expires with its call, so the last one's timeout mustn't hide the real cause.
        let was_cut_short = self.wait_ends() < sent + self.timing.request_timeout(spec.lease);
        let error = match before {
            Some(before) if kind == BackendErrorKind::Timeout && was_cut_short => before.error,
            _ => error,
        };
        let unbounded = self.wait().is_none();
        // if the storage has never replied, the address is probably wrong
        let misconfigured = kind == BackendErrorKind::Unreachable && !known && unbounded;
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

    /// How long the call waits; `None` means without a limit.
    fn wait(&self) -> Option<Duration> {
        match self.acquisition.spec.mode {
            Mode::Queue => self.acquisition.spec.wait,
            Mode::Reject | Mode::Skip => Some(Duration::ZERO),
        }
    }

    /// When the wait is over. Before the first reply the call waits for the network, not for the lock, so a short `wait` is extended.
    fn wait_ends(&self) -> Moment {
        let Some(wait) = self.wait() else {
            return Moment::END;
        };
        let since = self.acquisition.since;
        if self.state.replied {
            return since + wait;
        }
        // while large results arrive, the storage works, and this call's reply is behind them
        let busy_until = self.acquisition.observer.last_large_result();
        let silent_since = busy_until.clamp(since, since + self.acquisition.spec.lease);
        (since + wait).max(silent_since + self.timing.first_reply_timeout())
    }

    /// The limits of an acquire request that is sent now. The backend last served another at `served`.
    pub(super) fn patience(&mut self, served: Moment) -> Patience {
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
        let valid_until = reply_by.min(self.now + LONGEST_VALIDITY.max(timeout));
        Patience {
            reply_by,
            valid_until: Some(valid_until.min(self.wait_ends())),
        }
    }

    /// The limits of a release or withdrawal that is sent now.
    pub(super) fn patience_to_leave(&self) -> Patience {
        let mut reply_by = self.now + self.acquisition.spec.lease;
        if let Phase::Leaving(leaving) = &self.state.phase {
            reply_by = reply_by.min(leaving.gives_up());
        }
        Patience {
            reply_by,
            valid_until: None,
        }
    }

    /// How long the backend can stay silent before something is lost: the lease, a place in the
    /// queue, or a call that has a deadline.
    pub(super) fn time_left(&self) -> Duration {
        let lease = self.acquisition.spec.lease;
        match &self.state.phase {
            Phase::Acquiring { .. } | Phase::Queued { .. } => {
                let left = self.wait_ends().since(self.now).min(lease);
                if self.state.was_queued() {
                    left.min(self.timing.presence() / 2)
                } else {
                    left
                }
            }
            Phase::Granted { lease, .. } => lease.deadline().since(self.now),
            Phase::Held { renewals, .. } => renewals.lease.deadline().since(self.now),
            // A reject call that waits for it only has a second, and so does a release by default.
            Phase::Leaving(leaving) if self.is_needed_soon(leaving) => {
                lease.min(Duration::from_secs(1))
            }
            Phase::Lost { .. } | Phase::Leaving(_) | Phase::Done(_) => lease / 2,
        }
    }

    /// Whether more than time is lost if this release is late. A function's caller gets its value
    /// anyway, but a guard's gets an error, and a result is lost if its process exits.
    fn is_needed_soon(&self, leaving: &Leaving) -> bool {
        let is_guard = !self.acquisition.spec.stoppable;
        self.state.blocks_key
            || self.state.shutting_down
            || leaving.delivery.is_some()
            || is_guard && leaving.awaited_until.is_some()
    }

    fn timed_out(&mut self) -> LockError {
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
                let storage = &self.acquisition.observer.storage;
                let message =
                    format!("timed out waiting for a reply from the backend at {storage}");
                let error = BackendError::new(BackendErrorKind::Timeout, message);
                spec.failed(error)
            }
            _ => spec.wait_timed_out(self.now.since(self.acquisition.since), self.state.rank),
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

    fn refuse(&mut self, error: LockError) {
        self.state.refusal = Some(Box::new(error));
        self.wake();
        self.clean_up(Cleanup::Withdraw);
        if let Phase::Leaving(_) = self.state.phase {
            self.block_key(true);
        }
    }

    // --- holding

    fn renew_reply(&mut self, reply: Result<Renewed, BackendError>, sent: Moment) {
        if let (Phase::Leaving(leaving), Ok(reply)) = (&mut self.state.phase, &reply) {
            return leaving.renew_reply(*reply, sent, self.acquisition.spec.lease);
        }
        let Phase::Held { renewals, stop } = &mut self.state.phase else {
            return;
        };
        let stopped = stop.is_some();
        match reply {
            Ok(Renewed::Renewed) => {
                if renewals.confirmed(sent, self.now) {
                    self.raise_deadline();
                    self.effects.changed = true;
                    self.effects.event = Some(PendingEvent::Renewed);
                }
            }
            Ok(Renewed::Lost) => self.lose(LossReason::Taken),
            Err(error) if error.kind() == BackendErrorKind::Foreign => self.lose(LossReason::Taken),
            Err(error) => {
                if renewals.failed(sent, self.now) && !stopped {
                    let left = self.acquisition.deadline().since(self.now);
                    let error = Box::new(error);
                    self.effects.event = Some(PendingEvent::RenewalFailed { error, left });
                }
            }
        }
    }

    /// Moves the deadline to the end of the lease, but not past `max_hold`, and not if the function has to stop.
    fn raise_deadline(&self) {
        if let Phase::Held {
            renewals,
            stop: None,
        } = &self.state.phase
        {
            let deadline = renewals
                .lease
                .deadline()
                .min(self.state.cap(&self.acquisition.spec));
            self.acquisition.set_deadline(deadline);
        }
    }

    /// The lock was lost.
    fn lose(&mut self, reason: LossReason) {
        if let Phase::Held { renewals, stop } = &self.state.phase {
            let token = renewals.lease.token;
            let (reason, known) = (stop.unwrap_or(reason), stop.is_some());
            self.state.phase = Phase::Lost { token, reason };
            if !known {
                self.hold_ended(reason, token);
            }
        }
    }

    /// The function has to stop, although its lock isn't lost. For a guard, `lost` completes.
    fn stop_function(&mut self, reason: LossReason) {
        let spec = &self.acquisition.spec;
        match &mut self.state.phase {
            // invariant 8
            Phase::Held { renewals, stop } if spec.stoppable => {
                if stop.is_none() {
                    *stop = Some(reason);
                    let token = renewals.lease.token;
                    self.hold_ended(reason, token);
                }
            }
            Phase::Held { .. } => self.lose(reason),
            // the function has run on after a loss, and has to stop now
            Phase::Lost { reason: first, .. } if spec.runs_on(*first) => {
                *first = reason;
                self.wake();
                self.effects.changed = true;
            }
            Phase::Granted { .. } => {
                self.refuse(self.acquisition.spec.shutting_down());
            }
            Phase::Acquiring { .. }
            | Phase::Queued { .. }
            | Phase::Lost { .. }
            | Phase::Leaving(_)
            | Phase::Done(_) => {}
        }
    }

    fn hold_ended(&mut self, reason: LossReason, token: FencingToken) {
        self.acquisition.set_deadline(Moment::ZERO);
        let held = self.now.since(self.state.held_since);
        self.effects.event = Some(PendingEvent::Ended {
            reason,
            token,
            held,
        });
        self.effects.changed = true;
        self.wake();
    }

    // --- leaving

    /// The caller leaves. From now on, its ticket or lock is being released.
    fn leave(&mut self, awaited: bool) {
        let now = self.now;
        let (spec, reply) = (&self.acquisition.spec, self.timing.reply_timeout());
        let awaited_until = awaited.then(|| now + reply);
        self.acquisition.set_deadline(Moment::ZERO);
        self.state.caller = None;
        let (cleanup, may_keep) = match &mut self.state.phase {
            Phase::Acquiring { .. } | Phase::Queued { .. } => (Cleanup::Withdraw, false),
            Phase::Granted { .. } => (Cleanup::Release, false),
            Phase::Held { stop, renewals } => {
                let stop = *stop;
                if stop.is_none() && now >= renewals.lease.deadline() {
                    let reason = self.state.loss(spec, now);
                    self.lose(reason);
                    return self.leave(awaited);
                }
                (Cleanup::Release, stop != Some(LossReason::ShutDown))
            }
            // `max_hold` is over, but the ticket still has the lock
            Phase::Lost {
                reason: LossReason::CapReached,
                ..
            } => (Cleanup::Release, true),
            // a result is stored even if the lease is over
            Phase::Lost { .. } if spec.has_succeeded() => (Cleanup::Release, false),
            Phase::Lost { .. } => (Cleanup::Withdraw, false),
            Phase::Leaving(leaving) => {
                if awaited {
                    // the release began in the background, and now a caller waits for it
                    leaving.awaited_until = leaving.awaited_until.or(awaited_until);
                } else if leaving.outcome.is_none() {
                    self.block_key(true);
                }
                return;
            }
            Phase::Done(_) => return,
        };
        let lost = matches!(self.state.phase, Phase::Lost { .. });
        let held = now.since(self.state.held_since);
        let keep_until = self.state.works_since + spec.min_hold;
        // a call that has refused to begin has done no work
        let may_keep = may_keep && spec.once.as_ref().is_none_or(|once| once.has_begun());
        let delivery = self.delivery();
        self.clean_up(cleanup);
        if let Phase::Leaving(leaving) = &mut self.state.phase {
            self.effects.delivers = delivery.is_some();
            leaving.delivery = delivery;
            leaving.awaited_until = awaited_until;
            leaving.held = held;
            leaving.dropped = !awaited;
            leaving.reported = lost;
            if may_keep && self.state.works_since > Moment::ZERO && keep_until > now {
                leaving.keep_until(keep_until, self.timing.request_timeout(spec.lease));
            }
            if !awaited {
                self.block_key(true);
            }
        }
    }

    /// For a caller that leaves now: the delivery of its result, if it has one.
    fn delivery(&self) -> Option<Delivery> {
        let spec = &self.acquisition.spec;
        spec.once.as_ref()?.result_size()?;
        match &self.state.phase {
            Phase::Held { renewals, .. } => {
                Some(Delivery::held(renewals.lease, spec.lease, self.now))
            }
            Phase::Lost { token, .. } => Some(Delivery::lost(*token)),
            Phase::Acquiring { .. }
            | Phase::Queued { .. }
            | Phase::Granted { .. }
            | Phase::Leaving(_)
            | Phase::Done(_) => None,
        }
    }

    fn clean_up(&mut self, cleanup: Cleanup) {
        let spec = &self.acquisition.spec;
        let cleanup = if self.state.requeued && !spec.has_succeeded() {
            Cleanup::Withdraw
        } else {
            cleanup
        };
        if cleanup == Cleanup::Withdraw && !self.state.stored && self.state.acquiring.is_none() {
            return self.finish(ReleaseOutcome::NotHeld);
        }
        let lease = self.acquisition.spec.lease;
        let expires =
            self.now + lease.max(self.timing.presence()) + self.timing.request_timeout(lease);
        let mut leaving = Leaving::new(cleanup, self.now, expires.max(self.state.renewed_until));
        // a result has to be stored, and a mark without a cause has to be removed, even after the lease
        let outlasts_lease = |end| match end {
            AttemptEnd::Succeeded => true,
            AttemptEnd::Failed => self.state.marked,
            AttemptEnd::Interrupted => false,
        };
        if let Some(once) = &spec.once
            && self.state.attempt_end(spec).is_some_and(outlasts_lease)
        {
            leaving.needed_until = once.kept_until(self.now);
        }
        self.state.phase = Phase::Leaving(leaving);
    }

    fn block_key(&mut self, blocks_key: bool) {
        if self.state.blocks_key != blocks_key {
            self.state.blocks_key = blocks_key;
            // two changes in one step cancel each other
            self.effects.blocks_key = self.effects.blocks_key.is_none().then_some(blocks_key);
        }
    }

    fn finish(&mut self, outcome: ReleaseOutcome) {
        self.state.phase = Phase::Done(outcome);
        self.effects.done = true;
        self.effects.changed = true;
        self.block_key(false);
    }

    fn release_reply(&mut self, reply: Result<Released, BackendError>) {
        let lease = self.acquisition.spec.lease;
        let Phase::Leaving(leaving) = &mut self.state.phase else {
            return;
        };
        match reply {
            Ok(Released::Kept) => {
                leaving.mark_kept();
                leaving.outcome = Some(ReleaseOutcome::Released);
                self.effects.changed = true;
                self.block_key(false);
                if self.state.shutting_down {
                    self.shut_down();
                }
            }
            Ok(released) => {
                // the server may have ended a lock that it kept for `min_hold`, a moment before this release
                let was_ours = released != Released::NotHeld || leaving.repeated || leaving.keeps();
                if was_ours && !leaving.unused {
                    let (held, dropped) = (leaving.held, leaving.dropped);
                    self.effects.event = Some(PendingEvent::Released { held, dropped });
                } else if !was_ours && !leaving.reported {
                    self.effects.event = Some(PendingEvent::NotOurs);
                }
                self.settled(if was_ours {
                    ReleaseOutcome::Released
                } else {
                    ReleaseOutcome::NotHeld
                });
            }
            Err(error) => {
                leaving.failed(self.now, lease, &error);
                let last = !error.kind().is_transient();
                if last {
                    leaving.outcome = leaving.outcome.or(Some(ReleaseOutcome::Unconfirmed));
                    self.effects.changed = true;
                    self.state.release_error = Some(Box::new(error.again()));
                }
                let once = self.acquisition.spec.once.as_ref();
                let large =
                    (once.and_then(|once| once.result_size())).filter(|size| *size > LARGE_RESULT);
                if let (Some(delivery), Some(size)) = (&mut leaving.delivery, large)
                    && delivery.failed(&error)
                {
                    leaving.reported = true;
                    let message = format!(
                        "the backend rejected a result of {size} bytes, so the call is recorded \
                         as successful without its value: {error}"
                    );
                    let error = Box::new(BackendError::new(error.kind(), message));
                    self.effects.event = Some(PendingEvent::ReleaseFailed(error));
                } else if !std::mem::replace(&mut leaving.reported, true) {
                    self.effects.event = Some(PendingEvent::ReleaseFailed(Box::new(error)));
                }
                self.block_key(false);
            }
        }
    }

    fn withdraw_reply(&mut self, reply: Result<Withdrawn, BackendError>) {
        let lease = self.acquisition.spec.lease;
        let Phase::Leaving(leaving) = &mut self.state.phase else {
            return;
        };
        match reply {
            Ok(Withdrawn { released, now }) => {
                if !leaving.reported {
                    self.effects.event = Some(PendingEvent::Withdrawn);
                }
                let was_ours = released != Released::NotHeld || leaving.repeated;
                let interval = self.timing.heartbeat;
                self.state.in_doubt.withdrawn(now, self.now, interval);
                if self.state.shutting_down && self.now >= self.state.in_doubt.timed_out {
                    // The process ends, so a request that is still delayed can cost one lease.
                    self.state.in_doubt = InDoubt::default();
                }
                self.settled(if was_ours {
                    ReleaseOutcome::Released
                } else {
                    ReleaseOutcome::NotHeld
                });
            }
            Err(error) => {
                leaving.failed(self.now, lease, &error);
                self.block_key(false);
            }
        }
    }

    /// The release is confirmed. Only requests in doubt are left.
    fn settled(&mut self, outcome: ReleaseOutcome) {
        let Phase::Leaving(leaving) = &mut self.state.phase else {
            return;
        };
        let outcome = *leaving.outcome.get_or_insert(outcome);
        // the release has stored a result, and the ticket is in the queue again
        let queued = self.state.requeued && leaving.cleanup == Cleanup::Release;
        if self.state.in_doubt.is_empty() && !queued {
            return self.finish(outcome);
        }
        let lease = self.acquisition.spec.lease;
        let expires = self.now + lease + self.timing.request_timeout(lease);
        leaving.settle(self.state.in_doubt.next.max(self.now), expires);
        if self.state.shutting_down {
            leaving.send_by(self.state.in_doubt.timed_out);
        }
        self.effects.changed = true;
        self.block_key(false);
    }

    // --- the manager

    fn shut_down(&mut self) {
        self.state.shutting_down = true;
        match &mut self.state.phase {
            Phase::Acquiring { .. } | Phase::Queued { .. } | Phase::Granted { .. } => {
                if !self.acquisition.spec.inner {
                    self.refuse(self.acquisition.spec.shutting_down());
                }
            }
            // the server ends this lock by itself; a withdrawal for requests in doubt would end it before `min_hold`
            Phase::Leaving(leaving) if leaving.keeps() => {
                let (held, dropped) = (leaving.held, leaving.dropped);
                self.effects.event = Some(PendingEvent::Released { held, dropped });
                self.finish(ReleaseOutcome::Released);
            }
            Phase::Leaving(leaving) if !self.state.in_doubt.is_empty() => {
                leaving.send_by(self.state.in_doubt.timed_out);
            }
            Phase::Held { .. } | Phase::Lost { .. } | Phase::Leaving(_) | Phase::Done(_) => {}
        }
    }

    fn check_stuck(&mut self, warn_after: Duration) {
        if self.acquisition.spec.holder.endless {
            return;
        }
        let (waits, holds) = &mut self.state.reported_stuck;
        match self.state.phase {
            Phase::Acquiring { .. } | Phase::Queued { .. } => {
                let waited = self.now.since(self.acquisition.since);
                if waited >= warn_after && !std::mem::replace(waits, true) {
                    self.effects.event = Some(PendingEvent::StuckWait(waited));
                }
            }
            Phase::Held { .. } | Phase::Lost { .. } => {
                let held = self.now.since(self.state.held_since);
                if held >= warn_after && !std::mem::replace(holds, true) {
                    self.effects.event = Some(PendingEvent::StuckHold(held));
                }
            }
            Phase::Granted { .. } | Phase::Leaving(_) | Phase::Done(_) => {}
        }
    }

    /// Ends all waits, because the watchdog's thread has ended.
    fn watchdog_ended(&mut self) {
        match &mut self.state.phase {
            Phase::Acquiring { .. } | Phase::Queued { .. } | Phase::Granted { .. } => {
                let spec = &self.acquisition.spec;
                let error = spec.failed(watchdog_ended());
                self.state.refusal = Some(Box::new(error));
                self.wake();
                self.finish(ReleaseOutcome::Unconfirmed);
            }
            Phase::Held { .. } => self.lose(LossReason::WatchdogEnded),
            Phase::Leaving(leaving) => {
                let outcome = leaving.outcome.unwrap_or(ReleaseOutcome::Unconfirmed);
                self.finish(outcome);
            }
            Phase::Lost { .. } | Phase::Done(_) => {}
        }
    }

    // --- after each input

    fn wake(&mut self) {
        if let Some(caller) = self.state.caller.take() {
            self.effects.wake = Some(caller);
        }
    }

    /// Does everything that is due now. `direct`: the caller can send a release over its own connection.
    fn advance(&mut self, direct: bool) {
        let now = self.now;
        if let Some(flight) = &mut self.state.acquiring
            && now >= flight.until
        {
            flight.until = Moment::END;
            self.effects.request = Some(Request::WatchDirect { sent: flight.sent });
        }
        let idle = self.state.acquiring.is_none();
        let spec = &self.acquisition.spec;
        let (cap, waited) = (self.state.cap(spec), now >= self.wait_ends());
        match &mut self.state.phase {
            Phase::Acquiring { .. } | Phase::Queued { .. } if waited => {
                let error = self.timed_out();
                self.refuse(error);
                self.advance(false);
            }
            Phase::Acquiring { next } => {
                if idle && (now >= *next || self.state.acquire_again) {
                    self.send_acquire(Moment::END, 0);
                }
            }
            Phase::Queued { .. } => {
                if idle && self.state.acquire_again {
                    self.send_acquire(Moment::END, 0);
                }
            }
            Phase::Granted { claim, .. } => {
                if now >= *claim {
                    self.miss();
                }
            }
            Phase::Held { renewals, stop } => {
                if now >= renewals.lease.deadline() {
                    let reason = self.state.loss(spec, now);
                    self.lose(reason);
                } else if stop.is_none() && now >= cap {
                    self.stop_function(LossReason::CapReached);
                } else if let Some(lease) = renewals.send(now) {
                    let token = renewals.lease.token;
                    self.state.renewed_until = self.state.renewed_until.max(now + lease);
                    self.effects.request = Some(Request::Renew { token, lease });
                }
            }
            Phase::Lost { reason, .. } => {
                if spec.runs_on(*reason) && now >= cap {
                    self.stop_function(LossReason::CapReached);
                }
            }
            Phase::Leaving(leaving) => {
                if leaving.wait_is_over(now) {
                    leaving.outcome = leaving.outcome.or(Some(ReleaseOutcome::Unconfirmed));
                    self.effects.changed = true;
                }
                if leaving.is_overdue(now) {
                    let message = "the backend hasn't replied yet, so the manager keeps waiting";
                    let error = BackendError::new(BackendErrorKind::Timeout, message);
                    self.effects.event = Some(PendingEvent::ReleaseFailed(Box::new(error)));
                }
                // invariant 2; a renewal may still be under way (invariant 5)
                if !idle {
                    return;
                }
                if leaving.cleanup == Cleanup::Withdraw && !self.state.stored {
                    let outcome = leaving.outcome.unwrap_or(ReleaseOutcome::NotHeld);
                    return self.finish(outcome);
                }
                if leaving.has_expired(now) {
                    let outcome = leaving.outcome.unwrap_or(ReleaseOutcome::Unconfirmed);
                    return self.finish(outcome);
                }
                let until = if direct {
                    now + self.timing.request_timeout(spec.lease)
                } else {
                    Moment::END
                };
                if let Some(request) = leaving.request(now, until) {
                    self.effects.request = Some(request);
                } else if let Some(delivery) = &mut leaving.delivery
                    && delivery.renews(now, spec.lease)
                {
                    // invariant 11
                    let (token, lease) = (delivery.token, spec.lease);
                    self.effects.request = Some(Request::Renew { token, lease });
                }
            }
            Phase::Done(_) => {}
        }
    }

    /// When the next step is due if nothing else happens.
    fn due(&self) -> Moment {
        let flight = self
            .state
            .acquiring
            .map_or(Moment::END, |flight| flight.until);
        let due = match &self.state.phase {
            Phase::Acquiring { next } => {
                let next = if self.state.acquiring.is_none() {
                    *next
                } else {
                    Moment::END
                };
                next.min(self.wait_ends())
            }
            Phase::Queued { .. } => self.wait_ends(),
            Phase::Granted { claim, .. } => *claim,
            Phase::Held { renewals, stop } => {
                let cap = if stop.is_none() {
                    self.state.cap(&self.acquisition.spec)
                } else {
                    Moment::END
                };
                renewals.due(self.now).min(cap)
            }
            Phase::Lost { reason, .. } if self.acquisition.spec.runs_on(*reason) => {
                self.state.cap(&self.acquisition.spec)
            }
            Phase::Lost { .. } | Phase::Done(_) => Moment::END,
            Phase::Leaving(leaving) => leaving.due(self.state.acquiring.is_some()),
        };
        due.min(flight)
    }
}

/// The error for callers if the watchdog's thread has ended.
pub(crate) fn watchdog_ended() -> BackendError {
    BackendError::new(
        BackendErrorKind::Protocol,
        "the lock manager's watchdog thread has stopped; build a new manager",
    )
}
