//! The steps into and out of `Leaving`: the release or withdrawal, and its replies.

use super::{Phase, State, Step};
use crate::acquisition::ReleaseOutcome;
use crate::acquisition::delivery::Delivery;
use crate::acquisition::effects::PendingEvent;
use crate::acquisition::leaving::{Cleanup, Leaving};
use crate::backend::{BackendError, Patience, Released, Withdrawn};
use crate::error::LossReason;
use crate::os::clock::Moment;
use crate::stored::{AttemptEnd, LARGE_RESULT};

impl Step<'_> {
    /// The caller leaves. From now on, its ticket or lock is being released.
    pub(super) fn leave(&mut self, awaited: bool) {
        let now = self.now;
        let (spec, reply) = (&self.acquisition.spec, self.timing.reply_timeout());
        let awaited_until = awaited.then(|| now + reply);
        self.acquisition.set_deadline(Moment::ZERO);
        // Tasks that await `lost` must hear it now, because the next holder can start before the
        // release has a reply.
        self.effects.changed = true;
        self.state.caller = None;
        let deadline = self.lease_deadline();
        let (cleanup, may_keep) = match &mut self.state.phase {
            Phase::Acquiring { .. } | Phase::Queued { .. } => {
                // A caller with its own timeout may never see one of our errors.
                self.report_acquire_error();
                (Cleanup::Withdraw, false)
            }
            Phase::Granted { .. } => (Cleanup::Release, false),
            Phase::Held { stop, .. } => {
                let stop = *stop;
                if stop.is_none() && now >= deadline {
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
                    leaving.blocks_key = true;
                }
                return;
            }
            Phase::Done(_) => return,
        };
        let lost = matches!(self.state.phase, Phase::Lost { .. });
        let is_at_limit = lost && may_keep;
        self.effects.was_lost = now >= deadline;
        let held = now.since(self.state.held_since);
        let keep_until = self.state.works_since + spec.min_hold;
        // a call that has refused to begin has done no work
        let may_keep = may_keep && spec.once.as_ref().is_none_or(|once| once.has_begun());
        let delivery = self.delivery();
        self.clean_up(cleanup);
        if let Phase::Leaving(leaving) = &mut self.state.phase {
            self.effects.delivers = delivery.is_some();
            leaving.delivery = delivery;
            leaving.deadline = deadline;
            leaving.awaited_until = awaited_until;
            leaving.held = held;
            leaving.dropped = !awaited;
            leaving.blocks_key = !awaited;
            leaving.reported = lost;
            leaving.may_expire = is_at_limit;
            if may_keep && self.state.works_since > Moment::ZERO && keep_until > now {
                leaving.keep_until(keep_until, self.timing.request_timeout(spec.lease));
            }
        }
    }

    /// The deadline of the lease under which the caller has worked, or `END` without one.
    fn lease_deadline(&self) -> Moment {
        match &self.state.phase {
            Phase::Held { renewals, .. } => renewals.lease.deadline(),
            Phase::Lost { deadline, .. } => *deadline,
            Phase::Acquiring { .. }
            | Phase::Queued { .. }
            | Phase::Granted { .. }
            | Phase::Leaving(_)
            | Phase::Done(_) => Moment::END,
        }
    }

    /// For a caller that leaves now: the delivery of its result, if it has one.
    fn delivery(&self) -> Option<Delivery> {
        let spec = &self.acquisition.spec;
        let size = spec.once.as_ref()?.result_size()?;
        self.acquisition.context.record_size(size);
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

    pub(super) fn clean_up(&mut self, cleanup: Cleanup) {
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

    pub(super) fn finish(&mut self, outcome: ReleaseOutcome) {
        // A confirmed withdrawal counts too, because a delayed acquire or a failover can undo it.
        self.effects.may_stay_queued = if let Phase::Leaving(leaving) = &self.state.phase {
            leaving.cleanup == Cleanup::Withdraw || self.state.requeued
        } else {
            self.state.was_queued()
        };
        self.state.phase = Phase::Done(outcome);
        self.effects.done = true;
        self.effects.changed = true;
    }

    /// Stops repeating a release or withdrawal that the backend hasn't confirmed.
    #[cold]
    pub(super) fn give_up_leaving(&mut self) {
        let Phase::Leaving(leaving) = &self.state.phase else {
            return;
        };
        if leaving.delivery.is_some() {
            self.effects.event = Some(PendingEvent::ResultGivenUp);
        }
        self.finish(leaving.outcome.unwrap_or(ReleaseOutcome::Unconfirmed));
    }

    pub(super) fn release_reply(&mut self, reply: Result<Released, BackendError>) {
        let lease = self.acquisition.spec.lease;
        let Phase::Leaving(leaving) = &mut self.state.phase else {
            return;
        };
        match reply {
            Ok(Released::Kept) => {
                leaving.mark_kept();
                leaving.outcome = Some(ReleaseOutcome::Released);
                self.effects.changed = true;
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
                // If a failover has lost the handoff, the ticket is still queued. Without a
                // withdrawal it would get the lock again, and keep it for a whole lease.
                if released == Released::NotHeld && (leaving.repeated || !leaving.may_expire) {
                    self.state.requeued |= self.state.was_queued();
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
                let error = error.about(&self.acquisition.spec.key);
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
                    let error = BackendError::new(error.kind(), message);
                    self.effects.event = Some(PendingEvent::ValueGivenUp(error));
                } else if !std::mem::replace(&mut leaving.reported, true) {
                    self.effects.event = Some(PendingEvent::ReleaseFailed(Box::new(error)));
                }
            }
        }
    }

    pub(super) fn withdraw_reply(&mut self, reply: Result<Withdrawn, BackendError>) {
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
                self.settled(if was_ours {
                    ReleaseOutcome::Released
                } else {
                    ReleaseOutcome::NotHeld
                });
            }
            Err(error) => leaving.failed(self.now, lease, &error),
        }
    }

    /// The release is confirmed. Only requests in doubt are left.
    fn settled(&mut self, outcome: ReleaseOutcome) {
        let Phase::Leaving(leaving) = &mut self.state.phase else {
            return;
        };
        // A lock can be lost between two renewals, and then only its release finds out.
        if outcome == ReleaseOutcome::NotHeld && leaving.deadline < Moment::END {
            self.effects.was_lost = true;
            // A deadline of zero is a loss that was known before.
            self.state.has_found_loss = leaving.dropped && leaving.deadline > Moment::ZERO;
        }
        let outcome = *leaving.outcome.get_or_insert(outcome);
        // A release doesn't remove a ticket from the queue.
        let queued = self.state.requeued && leaving.cleanup == Cleanup::Release;
        if self.state.in_doubt.is_empty() && !queued {
            return self.finish(outcome);
        }
        let lease = self.acquisition.spec.lease;
        let expires = self.now + lease + self.timing.request_timeout(lease);
        leaving.settle(self.state.in_doubt.next.max(self.now), expires);
        self.effects.changed = true;
    }
}

impl State {
    /// The limits of a release or withdrawal whose reply is useful until `reply_by`.
    pub(in crate::acquisition) fn patience_to_leave(&self, mut reply_by: Moment) -> Patience {
        if let Phase::Leaving(leaving) = &self.phase {
            reply_by = reply_by.min(leaving.gives_up());
        }
        Patience {
            reply_by,
            valid_until: None,
        }
    }
}
