//! The state of an acquisition, and its steps. There is no I/O here: a step gets the time, and returns what to do.
//!
//! [`Step::take`] passes each input to the module of its phase, and [`Step::advance`] then does
//! what is due.

mod acquiring;
mod granted;
mod held;
mod leaving;

use std::task::Waker;
use std::time::Duration;

use super::delivery::Delivery;
use super::effects::PendingEvent;
use super::in_doubt::InDoubt;
use super::leaving::{Cleanup, Leaving};
use super::renewals::{Extensions, Renewals};
use super::reports::Reports;
use super::{
    Acquisition, CallSpec, Effects, ExitState, Input, QueueChange, ReleaseOutcome, Request,
};
use crate::acquisition::lease::Lease;
use crate::acquisition::long_wait::LongWait;
use crate::backend::{BackendError, BackendErrorKind, StoreDate};
use crate::error::{LockError, LossReason};
use crate::os::clock::Moment;
use crate::stored::{AttemptEnd, StoredResult};
use crate::telemetry::Stuck;
use crate::timing::Timing;
use crate::token::FencingToken;

/// The process is normally gone by then. If a later exit handler waits for the call, it goes on.
const HELD_BACK_FOR: Duration = Duration::from_millis(250);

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
        /// After a limit, the ticket keeps the lock until its lease's deadline. Otherwise zero.
        deadline: Moment,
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
    route: Route,
}

/// Where an acquire request is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Route {
    /// It waits for a permit of the watchdog's window.
    Window,
    Watchdog,
    Direct,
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
    /// Whether the backend may have granted the lock to this call with `once`, by a request that set
    /// its mark or by a handoff. The ticket must then be withdrawn even if a later request is refused,
    /// because a leftover mark would report an attempt that never started.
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
    /// The ticket may be in the queue although it had the lock: a late request has added it again,
    /// or a failover has lost its handoff.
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
    /// A release that no caller awaits has found the lock gone.
    has_found_loss: bool,
    shutting_down: bool,
    reports: Reports,
    pub(super) long_wait: LongWait,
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
            requeued: false,
            refusal: None,
            missed: false,
            caller: None,
            timer: Moment::END,
            held_since: Moment::ZERO,
            works_since: Moment::ZERO,
            renewed_until: Moment::ZERO,
            release_error: None,
            has_found_loss: false,
            shutting_down: false,
            reports: Reports::default(),
            long_wait: LongWait::Off,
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

    /// Whether the lease still runs, even if the function has to stop.
    pub(super) fn has_lease(&self, now: Moment) -> bool {
        matches!(&self.phase, Phase::Held { renewals, .. } if now < renewals.lease.deadline())
    }

    /// Whether the call still needs the lock.
    pub(super) fn waits(&self) -> bool {
        matches!(self.phase, Phase::Acquiring { .. } | Phase::Queued { .. })
    }

    pub(super) fn is_queued(&self) -> bool {
        self.place().is_some()
    }

    /// The ticket's number in the table of queues.
    fn place(&self) -> Option<u64> {
        let Phase::Queued { number } = self.phase else {
            return None;
        };
        Some(number)
    }

    fn blocks_key(&self) -> bool {
        matches!(&self.phase, Phase::Leaving(leaving) if leaving.blocks_key)
    }

    pub(super) fn is_in_held(&self) -> bool {
        matches!(self.phase, Phase::Held { .. })
    }

    pub(super) fn is_leaving(&self) -> bool {
        matches!(self.phase, Phase::Leaving(_))
    }

    pub(super) fn is_releasing(&self) -> bool {
        matches!(&self.phase, Phase::Leaving(leaving) if leaving.cleanup == Cleanup::Release)
    }

    /// Whether the backend has yet to remove the mark of an attempt that had no effect.
    pub(super) fn has_needless_mark(&self, spec: &CallSpec) -> bool {
        let Phase::Leaving(leaving) = &self.phase else {
            return false;
        };
        leaving.needed_until > Moment::ZERO && self.mark_end(spec) == Some(AttemptEnd::Failed)
    }

    pub(super) fn exit_state(&self) -> ExitState {
        match &self.phase {
            Phase::Acquiring { .. }
            | Phase::Queued { .. }
            | Phase::Granted { .. }
            | Phase::Held { .. }
            | Phase::Lost { .. } => ExitState::ACTIVE,
            Phase::Leaving(leaving) => ExitState {
                limit: leaving.deadline,
                is_pending: leaving.is_pending,
                is_unanswered: self.acquiring.is_some(),
                is_hidden: false,
                has_found_loss: self.has_found_loss,
            },
            Phase::Done(_) => ExitState {
                has_found_loss: self.has_found_loss,
                ..ExitState::DONE
            },
        }
    }

    pub(super) fn may_have_lock(&self) -> bool {
        self.stored
    }

    pub(super) fn was_queued(&self) -> bool {
        self.rank.is_some()
    }

    fn was_held(&self) -> bool {
        self.held_since > Moment::ZERO
    }

    /// With `once`: how this ticket's attempt has ended. A ticket whose caller wasn't polled in time has made none, even if the next ticket
    /// of its call has.
    fn attempt_end(&self, spec: &CallSpec) -> Option<AttemptEnd> {
        let once = spec.once.as_ref()?;
        Some(if self.was_held() {
            once.end()
        } else {
            AttemptEnd::Failed
        })
    }

    /// What a release or withdrawal says about the mark. As with the result, the second release
    /// says nothing.
    pub(super) fn mark_end(&self, spec: &CallSpec) -> Option<AttemptEnd> {
        if !spec.marks || self.is_kept() {
            return None;
        }
        self.attempt_end(spec)
    }

    fn is_kept(&self) -> bool {
        matches!(&self.phase, Phase::Leaving(leaving) if leaving.keeps())
    }

    /// The result of `once` for a release at `now`. The second release, after `min_hold`, has none,
    /// because somebody may have deleted it on purpose since the first.
    pub(super) fn result_to_store(&self, spec: &CallSpec, now: Moment) -> Option<StoredResult> {
        let once = spec.once.as_ref()?;
        if !self.was_held() || self.is_kept() {
            None
        } else if self.omits_value() {
            Some(once.result_without_value(now))
        } else {
            once.result(now)
        }
    }

    /// The date of that result, which is the end of its function. After the lease, a ticket may lack
    /// its mark although it has never stored anything, so each request then counts as the first.
    pub(super) fn date_store(&self, now: Moment) -> Option<StoreDate> {
        let Phase::Leaving(leaving) = &self.phase else {
            return None;
        };
        let token = leaving.delivery.as_ref()?.token.get();
        let (held, is_repeated) = if now < leaving.deadline {
            (leaving.held, leaving.repeated)
        } else {
            (now.since(self.held_since), false)
        };
        Some(StoreDate {
            micros: token.saturating_add(held.as_micros().try_into().unwrap_or(u64::MAX)),
            counts_from: now,
            is_repeated,
        })
    }

    /// When the function ended, if the storage hasn't confirmed its result yet.
    pub(super) fn delivers_since(&self) -> Option<Moment> {
        let Phase::Leaving(leaving) = &self.phase else {
            return None;
        };
        (leaving.delivery.as_ref()).map(|_| self.held_since + leaving.held)
    }

    /// Whether the release goes without the value, because the storage doesn't take it.
    fn omits_value(&self) -> bool {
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

    /// What the call has been doing for `warn_after` or longer, and for how long.
    pub(super) fn find_stuck(
        &self,
        acquisition: &Acquisition,
        now: Moment,
        warn_after: Duration,
    ) -> Option<(Stuck, Duration)> {
        let (what, since) = match self.phase {
            Phase::Acquiring { .. } | Phase::Queued { .. } => (Stuck::Wait, acquisition.since),
            Phase::Held { .. } | Phase::Lost { .. } => (Stuck::Hold, self.held_since),
            Phase::Granted { .. } | Phase::Leaving(_) | Phase::Done(_) => return None,
        };
        let time = now.since(since);
        let is_stuck = acquisition.spec.is_stuck(time, warn_after);
        is_stuck.then_some((what, time))
    }

    /// Whether the request that was sent at `sent` still has no reply.
    pub(super) fn awaits(&self, sent: Moment) -> bool {
        self.acquiring.is_some_and(|flight| flight.sent == sent)
            || matches!(&self.phase, Phase::Leaving(leaving) if leaving.awaits(sent))
    }
}

/// One step: its input, the state, and the effects.
pub(crate) struct Step<'a> {
    acquisition: &'a Acquisition,
    state: &'a mut State,
    now: Moment,
    timing: &'a Timing,
    effects: &'a mut Effects,
    /// The ticket's place before this step, and whether it blocked its key. The table has both.
    place_before: Option<u64>,
    blocked_key_before: bool,
    /// If the ticket has joined a queue: when the request was sent, its rank, and the rest of the holder's lease.
    joined: Option<(Moment, u64, Duration)>,
}

impl<'a> Step<'a> {
    pub(super) fn new(
        acquisition: &'a Acquisition,
        state: &'a mut State,
        (now, timing): (Moment, &'a Timing),
        effects: &'a mut Effects,
    ) -> Self {
        Self {
            acquisition,
            place_before: state.place(),
            blocked_key_before: state.blocks_key(),
            state,
            now,
            timing,
            effects,
            joined: None,
        }
    }

    pub(crate) fn take(&mut self, input: Input) {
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
            Input::Gated => self.gated(self.acquisition.spec.lease),
            Input::HeldBack => self.gated(HELD_BACK_FOR),
            Input::NoReply { sent, is_in_doubt } => self.no_reply(sent, is_in_doubt),
            Input::Untouched { sent } => self.untouched(sent),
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
            Input::LongWaitUnlogged => self.state.long_wait = LongWait::retry(now),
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

    /// Whether the step asks for this request. If so, the caller has to send it itself.
    pub(crate) fn claim_request(&mut self, request: Request) -> bool {
        self.effects.request.take_if(|it| *it == request).is_some()
    }

    /// Completes the effects with what the step has changed for the table.
    pub(crate) fn end(self) -> &'a Effects {
        let blocks_key = self.state.blocks_key();
        self.effects.blocks_key = (blocks_key != self.blocked_key_before).then_some(blocks_key);
        let before = self.place_before;
        let number = self.state.place();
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
            Phase::Held { .. } | Phase::Lost { .. } | Phase::Leaving(_) | Phase::Done(_) => {}
        }
    }

    fn check_stuck(&mut self, warn_after: Duration) {
        let stuck = self
            .state
            .find_stuck(self.acquisition, self.now, warn_after);
        if let Some((what, time)) = stuck
            && self.state.reports.claim_stuck_event(what)
        {
            self.effects.event = Some(match what {
                Stuck::Wait => PendingEvent::StuckWait(time),
                Stuck::Hold => PendingEvent::StuckHold(time),
            });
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
            Phase::Leaving(_) => self.give_up_leaving(),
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
            // The caller's own request is late, so the watchdog checks whether to repeat it.
            self.effects.request = Some(Request::WatchDirect { sent: flight.sent });
        }
        let idle = self.state.acquiring.is_none();
        let spec = &self.acquisition.spec;
        let (cap, waited) = (self.state.cap(spec), now >= self.wait_ends());
        match &mut self.state.phase {
            Phase::Acquiring { .. } | Phase::Queued { .. } if waited => {
                let error = self.timed_out();
                if error.is_busy() {
                    self.report_acquire_error();
                }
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
                if let LongWait::At(due, reminder) = self.state.long_wait
                    && now >= due
                {
                    self.state.long_wait = LongWait::Due(reminder);
                    self.wake();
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
                    return self.give_up_leaving();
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
            Phase::Queued { .. } => self.wait_ends().min(self.state.long_wait.wakes_at()),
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
