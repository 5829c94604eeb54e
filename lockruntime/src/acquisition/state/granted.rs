//! The steps into and out of `Granted`: the ticket has the lock, and its function may start.

use std::task::{Poll, Waker};
use std::time::Duration;

use super::{Phase, Step};
use crate::acquisition::AcquirePoll;
use crate::acquisition::lease::Lease;
use crate::acquisition::leaving::Cleanup;
use crate::acquisition::renewals::Renewals;
use crate::backend::{BackendError, BackendErrorKind, Handoff};
use crate::error::LossReason;
use crate::os::clock::Moment;
use crate::timing::TOLERATED_AGE;
use crate::token::FencingToken;

/// A call gives up after it got its lock too late this often. Otherwise it would keep the lock from all others, and never use it.
const MOST_LATE_GRANTS: u8 = 5;
/// How often a call asks again because its confirmation is old (invariant 13). If they are all old,
/// the backend is always that slow, and another request wouldn't help.
const MOST_OLD_CONFIRMATIONS: u8 = 3;
/// How much longer than its first reply a call expects the next one to take, at most.
const REPLY_JITTER: Duration = Duration::from_millis(100);

impl Step<'_> {
    /// Checks whether the lock was acquired, and begins to hold it.
    pub(crate) fn poll_acquire(&mut self, waker: &Waker) -> Poll<AcquirePoll> {
        // don't wake the task that is being polled
        self.effects.wake = None;
        if let Phase::Granted { lease, .. } = self.state.phase {
            if self.may_start(lease) {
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
    pub(super) fn miss(&mut self) {
        self.state.missed = true;
        self.effects.missed = true;
        self.clean_up(Cleanup::Release);
        if let Phase::Leaving(leaving) = &mut self.state.phase {
            (leaving.unused, leaving.reported) = (true, true);
            // the caller tries again, and must not find its own lock
            leaving.blocks_key = true;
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

    pub(super) fn acquired(&mut self, token: FencingToken, sent: Moment, length: Duration) {
        let new = Lease {
            token,
            from: sent,
            length,
        };
        match &mut self.state.phase {
            Phase::Acquiring { .. } | Phase::Queued { .. } => self.grant(new),
            Phase::Granted { lease, .. } if token >= lease.token => *lease = new,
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

    /// Whether the function may start now under this lease (invariant 13).
    fn may_start(&self, lease: Lease) -> bool {
        let spec = &self.acquisition.spec;
        let age = self.now.since(lease.from);
        let mut oldest = self.timing.oldest_confirmation(spec.lease, spec.watchdog);
        if age >= oldest && self.now + age + REPLY_JITTER >= self.wait_ends() {
            oldest = oldest.max(TOLERATED_AGE);
        }
        let is_fresh = age < oldest || self.state.old_confirmations >= MOST_OLD_CONFIRMATIONS;
        is_fresh && self.now < lease.start_by()
    }

    fn grant(&mut self, lease: Lease) {
        if !self.may_start(lease) {
            return self.granted_late(lease);
        }
        let claim = (self.now + self.timing.claim_timeout).min(lease.deadline());
        self.state.phase = Phase::Granted { lease, claim };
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
    pub(super) fn count_late_grant(&mut self, sent: Moment) {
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

    /// A request of this manager, sent at `from`, has handed the lock to this ticket.
    pub(super) fn handoff(&mut self, handoff: Handoff, from: Moment) {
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
        if !spec.watchdog && self.now >= from + spec.lease / 10 {
            // There is no renewal, and the function may need its whole lease.
            return self.granted_late(lease);
        }
        self.grant(lease);
    }

    /// The ticket may have the lock. An acquire request finds out, and sets the whole lease.
    pub(super) fn ask_after(&mut self, handoff: Handoff) {
        if self.state.waits() {
            self.state.marked |= self.acquisition.spec.marks && handoff.token.get() > 0;
            self.state.acquire_again = true;
        }
    }
}
