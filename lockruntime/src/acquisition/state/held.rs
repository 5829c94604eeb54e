//! The steps of `Held` and `Lost`: replies to renewals, and the ways in which a hold ends.

use super::{Phase, Step};
use crate::acquisition::effects::PendingEvent;
use crate::backend::{BackendError, BackendErrorKind, Renewed};
use crate::error::LossReason;
use crate::os::clock::Moment;
use crate::token::FencingToken;

impl Step<'_> {
    pub(super) fn renew_reply(&mut self, reply: Result<Renewed, BackendError>, sent: Moment) {
        if let (Phase::Leaving(leaving), Ok(reply)) = (&mut self.state.phase, &reply) {
            return leaving.renew_reply(*reply, sent, self.acquisition.spec.lease);
        }
        let Phase::Held { renewals, stop } = &mut self.state.phase else {
            return;
        };
        if !renewals.awaits(sent) {
            return;
        }
        let stopped = stop.is_some();
        match reply {
            Ok(Renewed::Renewed) => {
                renewals.confirmed(sent);
                self.raise_deadline();
                self.effects.changed = true;
                self.effects.event = Some(PendingEvent::Renewed);
            }
            Ok(Renewed::Lost) => self.lose(LossReason::Taken),
            Err(error) if error.kind() == BackendErrorKind::Foreign => self.lose(LossReason::Taken),
            Err(error) => {
                if renewals.failed(sent, self.now) && !stopped {
                    let left = self.acquisition.deadline().since(self.now);
                    let error = Box::new(error.about(&self.acquisition.spec.key));
                    self.effects.event = Some(PendingEvent::RenewalFailed { error, left });
                }
            }
        }
    }

    /// Moves the deadline to the end of the lease, but not past `max_hold`, and not if the function has to stop.
    pub(super) fn raise_deadline(&self) {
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
    pub(super) fn lose(&mut self, reason: LossReason) {
        if let Phase::Held { renewals, stop } = &self.state.phase {
            let token = renewals.lease.token;
            let (reason, known) = (stop.unwrap_or(reason), stop.is_some());
            let deadline = if reason == LossReason::CapReached {
                renewals.lease.deadline()
            } else {
                Moment::ZERO
            };
            self.state.phase = Phase::Lost {
                token,
                reason,
                deadline,
            };
            if !known {
                self.hold_ended(reason, token);
            }
        }
    }

    /// The function has to stop, although its lock isn't lost. For a guard, `lost` completes.
    pub(super) fn stop_function(&mut self, reason: LossReason) {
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
}
