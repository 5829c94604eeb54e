//! Releases a lock or withdraws a ticket. The request is repeated until it is confirmed, or until the lease has ended anyway. A
//! release that stores a result of `once` or removes a mark is repeated beyond the lease, for as long as that would be kept, and
//! whatever the error is: somebody may restore a right or a password, and a result that is given up lets the function run again.
//! [`Delivery`] has what else happens until a result is stored.
//!
//! ```text
//!  +--> due ---> sent ---> confirmed ---> done
//!  |              |            |
//!  +-- failed ----+            | `min_hold` isn't over: release again at its end
//!  +---------------------------+ a request is in doubt: withdraw again until it can't be executed any more
//! ```
//!
//! One request is under way at a time, and none while an acquire request has no reply (invariant 2 of [`acquisition`](super)). Repeating is
//! safe, because no other call uses the ticket (invariant 4). The caller can stop waiting at any time; the watchdog continues.

use std::time::Duration;

use super::delivery::Delivery;
use super::effects::Request;
use super::renewals::retry_pause;
use crate::backend::Renewed;
use crate::backend::patience::REPORT_AFTER;
use crate::error::BackendError;
use crate::os::clock::Moment;

/// The longest pause between two requests after an error that somebody has to fix.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// The result for a caller that waits for its release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReleaseOutcome {
    /// The lock is free, or the next ticket has it.
    Released,
    /// The ticket no longer held the lock.
    NotHeld,
    /// There was no reply in time. The watchdog continues to send the request.
    Unconfirmed,
}

/// The request that removes this acquisition from the storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cleanup {
    /// The ticket holds the lock.
    Release,
    /// The ticket may be in the queue, or may have got the lock.
    Withdraw,
}

#[derive(Debug)]
pub(super) struct Leaving {
    pub(super) cleanup: Cleanup,
    /// When a request without a reply was sent, and when it is late if the caller has sent it.
    flight: Option<(Moment, Moment)>,
    /// When to send the next request.
    due: Moment,
    /// At this time the lease has ended, so there is nothing left to release.
    expires: Moment,
    /// With `once`: until then the request is needed even after the lease, to store the result or to remove the mark.
    pub(super) needed_until: Moment,
    /// The lock stays locked until then, because it was held for less than `min_hold`. The server gets this time once, and then ends the
    /// lock by itself. A release at that moment hands the lock to the next ticket without delay.
    keep_until: Option<Moment>,
    kept: bool,
    /// A healthy backend may free the key before the release arrives, because the lease was left to
    /// run out, after a limit or for `min_hold`.
    pub(super) may_expire: bool,
    /// Until when the caller waits for the reply.
    pub(super) awaited_until: Option<Moment>,
    /// When to report a release that still has no reply. Its request fails much later.
    warn_at: Moment,
    tries: u8,
    /// More than one request was sent, so an earlier one may have released the lock.
    pub(super) repeated: bool,
    /// The result was reported, or needn't be.
    pub(super) reported: bool,
    /// The lock was acquired, but the caller never used it.
    pub(super) unused: bool,
    /// How long the lock was held, and whether the caller didn't wait for the release.
    pub(super) held: Duration,
    pub(super) dropped: bool,
    pub(super) outcome: Option<ReleaseOutcome>,
    /// Set while the release has a result of `once` that the storage hasn't confirmed.
    pub(super) delivery: Option<Delivery>,
    /// The deadline of the lease when the caller left. It is zero if the lock was lost, and `END`
    /// if the caller never held it or the backend has confirmed the release.
    pub(super) deadline: Moment,
    /// The backend has neither confirmed the request, nor refused it with a permanent error.
    pub(super) is_pending: bool,
    /// New calls for the key wait for the next reply or failure (invariant 9).
    pub(super) blocks_key: bool,
}

impl Leaving {
    pub(super) fn new(cleanup: Cleanup, now: Moment, expires: Moment) -> Self {
        Self {
            cleanup,
            flight: None,
            due: now,
            expires,
            needed_until: Moment::ZERO,
            keep_until: None,
            kept: false,
            may_expire: false,
            awaited_until: None,
            warn_at: match cleanup {
                Cleanup::Release => now + REPORT_AFTER,
                Cleanup::Withdraw => Moment::END,
            },
            tries: 0,
            repeated: false,
            reported: false,
            unused: false,
            held: Duration::ZERO,
            dropped: true,
            outcome: None,
            delivery: None,
            deadline: Moment::END,
            is_pending: true,
            blocks_key: false,
        }
    }

    /// Keeps the lock until then, because of `min_hold`.
    pub(super) fn keep_until(&mut self, until: Moment, request: Duration) {
        self.keep_until = Some(until);
        self.expires = self.expires.max(until + request);
    }

    /// When the next step is due if nothing else happens. `blocked`: an acquire request has no reply yet.
    pub(super) fn due(&self, blocked: bool) -> Moment {
        let next = match self.flight {
            Some((_, until)) => until,
            None if blocked => Moment::END,
            None => self.due.min(self.gives_up()),
        };
        let delivery = self.delivery.as_ref().filter(|_| !blocked);
        let renewal = delivery.map_or(Moment::END, Delivery::due);
        let awaited = self.awaited_until.unwrap_or(Moment::END);
        next.min(renewal).min(awaited).min(self.warn_at)
    }

    pub(super) fn gives_up(&self) -> Moment {
        self.expires.max(self.needed_until)
    }

    pub(super) fn has_expired(&self, now: Moment) -> bool {
        now >= self.gives_up() && self.flight.is_none()
    }

    /// Whether the caller's wait has just ended.
    pub(super) fn wait_is_over(&mut self, now: Moment) -> bool {
        self.awaited_until.take_if(|until| now >= *until).is_some()
    }

    /// Whether the release has just become so late that it has to be reported.
    pub(super) fn is_overdue(&mut self, now: Moment) -> bool {
        if now < self.warn_at {
            return false;
        }
        self.warn_at = Moment::END;
        !std::mem::replace(&mut self.reported, true)
    }

    /// The request to send now, if there is one. `until`: when it is late if the caller sends it.
    ///
    /// [`Request::WatchDirect`] sends nothing. It tells the watchdog that a request on the caller's
    /// own connection is late, so that the watchdog repeats it if that connection is dead.
    pub(super) fn request(&mut self, now: Moment, until: Moment) -> Option<Request> {
        if let Some((sent, late)) = &mut self.flight
            && now >= *late
        {
            *late = Moment::END;
            return Some(Request::WatchDirect { sent: *sent });
        }
        if self.flight.is_some() || now < self.due {
            return None;
        }
        self.repeated |= self.tries > 0;
        let left = self.keep_until.map_or(Duration::ZERO, |end| end.since(now));
        // the server counts in milliseconds
        let keep = (!self.kept && left >= Duration::from_millis(1)).then_some(left);
        let request = match self.cleanup {
            Cleanup::Release => Request::Release { keep },
            Cleanup::Withdraw => Request::Withdraw,
        };
        let is_direct = request == Request::DIRECT_RELEASE;
        self.flight = Some((now, if is_direct { until } else { Moment::END }));
        Some(request)
    }

    /// Whether the request that was sent at `sent` still has no reply.
    pub(super) fn awaits(&self, sent: Moment) -> bool {
        self.flight.is_some_and(|(at, _)| at == sent)
    }

    pub(super) fn awaits_withdrawal(&self) -> bool {
        self.flight.is_some() && self.cleanup == Cleanup::Withdraw
    }

    /// The request that was sent at `sent` got no reply. The next one follows at once, over another connection.
    pub(super) fn no_reply(&mut self, sent: Moment, now: Moment) {
        if self.flight.take_if(|(at, _)| *at == sent).is_some() {
            self.tries = self.tries.saturating_add(1);
            self.due = now;
        }
    }

    /// Like [`no_reply`](Self::no_reply), but that request can't have released the lock.
    pub(super) fn untouched(&mut self, sent: Moment, now: Moment) {
        if self.flight.take_if(|(at, _)| *at == sent).is_some() {
            self.due = now;
        }
    }

    pub(super) fn failed(&mut self, now: Moment, lease: Duration, error: &BackendError) {
        let mut pause = retry_pause(self.tries, lease);
        if !error.kind().is_transient() {
            // a result may be kept for days, so the pauses grow with the time since the lease has ended
            pause = pause.max((now.since(self.expires) / 16).min(LONGEST_PAUSE));
            self.is_pending = false;
        }
        self.flight = None;
        self.blocks_key = false;
        self.due = now + pause;
        self.tries = self.tries.saturating_add(1);
    }

    fn confirm(&mut self) {
        self.flight = None;
        self.blocks_key = false;
        self.deadline = Moment::END;
        self.is_pending = false;
    }

    /// The server has confirmed that it keeps the lock until `min_hold` is over.
    pub(super) fn mark_kept(&mut self) {
        self.confirm();
        self.kept = true;
        self.may_expire = true;
        self.delivery = None;
        self.needed_until = Moment::ZERO;
        self.tries = 0;
        // the release at the end may find that the server has already ended the lock
        self.reported = true;
        self.due = self.keep_until.unwrap_or(self.due);
    }

    /// A request succeeded. Only requests in doubt are left, until `until`.
    pub(super) fn settle(&mut self, until: Moment, expires: Moment) {
        self.confirm();
        self.cleanup = Cleanup::Withdraw;
        self.keep_until = None;
        self.delivery = None;
        self.reported = true;
        self.tries = 0;
        self.due = until;
        self.expires = expires;
        self.needed_until = Moment::ZERO;
    }

    pub(super) fn keeps(&self) -> bool {
        self.kept && self.keep_until.is_some()
    }

    /// The storage can be reached again.
    pub(super) fn hurry(&mut self, now: Moment) {
        if !self.keeps() {
            self.due = self.due.min(now);
        }
        if let Some(delivery) = &mut self.delivery {
            delivery.reconnected(now);
        }
    }

    /// The reply to a renewal that was sent at `sent`.
    pub(super) fn renew_reply(&mut self, reply: Renewed, sent: Moment, lease: Duration) {
        let Some(delivery) = &mut self.delivery else {
            return;
        };
        match reply {
            Renewed::Renewed => {
                delivery.renewed(sent, lease);
                // the calls that wait for this lock get the result even after its time
                self.needed_until = self.needed_until.max(sent + lease);
            }
            Renewed::Lost => delivery.not_held(),
        }
    }
}
