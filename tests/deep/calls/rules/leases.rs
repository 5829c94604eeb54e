//! When a lease can have ended, and when a release can still be on its way. A fault only excuses
//! something if it lasts until then, because the manual promises that a lock survives shorter ones.

use super::facts::{HARMLESS_DELAY, HEARTBEAT, RELEASE_TIMEOUT, TICK};
use crate::history::{Call, History, Outage};
use crate::program::Fault;

/// "A late reply" in `settings.md`. On the memory backend, a request fails after this long.
const LATE_REPLY: u64 = 500;

impl Call {
    /// The earliest deadline of a lease that starts at `from`, with "the margin for clock drift".
    fn deadline(&self, from: u64) -> u64 {
        from + self.lock.lease * 99 / 100 - 2 - TICK
    }
}

impl Outage {
    fn can_fail_requests(&self) -> bool {
        !matches!(
            self.fault,
            Fault::Slow(..=HARMLESS_DELAY) | Fault::LoseHandoffs
        )
    }
}

impl History {
    /// The faults that can fail a request of the call's manager, in the order of their start.
    fn outages_of(&self, call: &Call) -> impl Iterator<Item = &Outage> {
        self.outages
            .iter()
            .filter(|outage| outage.manager == call.place.manager && outage.can_fail_requests())
    }

    /// When a request that is first sent at `sent` gets through, if it is repeated within `pause`
    /// of each outage's end.
    fn gets_through_by(&self, call: &Call, sent: u64, pause: u64) -> u64 {
        let mut last_try = sent;
        for outage in self.outages_of(call) {
            if outage.started.ms <= last_try + TICK && sent <= outage.healed.ms {
                last_try = last_try.max(outage.healed.ms + pause);
            }
        }
        let delay = if self.was_disturbed(call, last_try) {
            HARMLESS_DELAY
        } else {
            0
        };
        last_try + delay + TICK
    }

    /// The earliest start of the call's first lease. A list holds some keys while it awaits others.
    pub(super) fn locked_from(&self, call: &Call) -> u64 {
        let granted = if call.is_list() || !call.has_run() {
            call.called.ms
        } else {
            call.started.ms
        };
        if !self.was_disturbed(call, call.decided().ms) {
            return granted;
        }
        // A handoff within one manager counts its lease from the previous holder's release, which
        // can have been on its way since before the call.
        let requested = self
            .calls
            .iter()
            .filter(|other| other.place.manager == call.place.manager && other.has_key_of(call))
            .filter(|other| call.called.ms <= self.released_by(other))
            .map(|other| other.left().ms)
            .fold(call.called.ms, u64::min);
        requested.max(granted.saturating_sub(RELEASE_TIMEOUT))
    }

    /// The earliest deadline if no renewal succeeds from `ms` on, which can be "just before a
    /// renewal".
    fn deadline_without_renewals(&self, call: &Call, ms: u64) -> u64 {
        let locked = self.locked_from(call);
        if call.lock.is_unrenewed && ms <= call.ended.ms + TICK {
            return call.deadline(locked);
        }
        let mut age = call.lock.lease / 3;
        // After "a slow confirmation", a function can start with its first renewal overdue.
        if ms.abs_diff(call.started.ms) <= HARMLESS_DELAY + TICK {
            age = age.max(RELEASE_TIMEOUT);
        }
        let renewed = ms.saturating_sub(age + HARMLESS_DELAY);
        call.deadline(locked.max(renewed))
    }

    /// Whether an outage has lasted until a deadline of the call, no later than `until`.
    fn may_outage_outlast_lease(&self, call: &Call, until: u64) -> bool {
        self.outages_of(call).any(|outage| {
            let reconnected = self.gets_through_by(call, outage.started.ms, 0);
            self.deadline_without_renewals(call, outage.started.ms) <= reconnected.min(until)
        })
    }

    /// Whether a waiting call can have got its lock without hearing of it for a whole lease.
    pub(super) fn may_have_missed_lease(&self, call: &Call, until: u64) -> bool {
        self.outages_of(call).any(|outage| {
            let locked = call.called.ms.max(outage.started.ms);
            let heard = self.gets_through_by(call, locked, LATE_REPLY + HEARTBEAT);
            call.deadline(locked) <= heard.min(until).min(call.decided().ms)
        })
    }

    /// Whether a lease with `watchdog = false` can be over.
    pub(super) fn may_have_expired(&self, call: &Call, ms: u64) -> bool {
        call.lock.is_unrenewed && call.deadline(self.locked_from(call)) <= ms
    }

    pub(super) fn may_be_at_limit(&self, call: &Call, ms: u64) -> bool {
        call.is_at_max_hold(ms) || self.may_have_expired(call, ms)
    }

    pub(super) fn may_have_lost(&self, call: &Call, until: u64) -> bool {
        self.may_outage_outlast_lease(call, until)
            || self.was_forgotten(call, until)
            || self.cancels_from(call) <= until
            || call.released.ms <= until
    }

    /// The latest arrival of the call's release or withdrawal. A request that an outage has
    /// swallowed must time out first, and the next one follows within a sixth of the lease.
    pub(super) fn released_by(&self, call: &Call) -> u64 {
        let left = call.left().ms;
        let pause = LATE_REPLY + call.lock.lease / 6;
        let arrives = self.gets_through_by(call, left, pause);
        if call.has_run() {
            return arrives;
        }
        // A withdrawal also waits for the call's last acquire request, which an outage can have
        // swallowed shortly before.
        let asked = call.called.ms.max(left.saturating_sub(LATE_REPLY));
        self.outages_of(call)
            .map(|outage| outage.healed.ms)
            .filter(|healed| (asked..left).contains(healed))
            .map(|healed| self.gets_through_by(call, healed, pause))
            .fold(arrives, u64::max)
    }

    /// Whether a shutdown can have ended before the call's release arrived.
    pub(super) fn may_abandon_release(&self, call: &Call) -> bool {
        self.cancels_from(call) <= self.released_by(call)
    }

    /// Whether the lease can have ended by `until`, and before a release without a result arrived.
    /// Nothing renews the lock while such a release is on its way.
    pub(super) fn may_release_late(&self, call: &Call, until: u64) -> bool {
        let left = call.left().ms;
        let last_renewal = self
            .outages_of(call)
            .map(|outage| outage.started.ms)
            .filter(|started| left <= self.gets_through_by(call, *started, 0))
            .fold(left, u64::min);
        let deadline = self.deadline_without_renewals(call, last_renewal);
        let is_late = deadline <= self.released_by(call) || self.may_abandon_release(call);
        (is_late && deadline <= until) || self.may_outage_outlast_lease(call, left.min(until))
    }

    /// The same for a release with a result. The manager renews that lock, so only the causes under
    /// "A second run with `once`" count.
    pub(super) fn may_store_late(&self, call: &Call, until: u64) -> bool {
        let ended = call.ended.ms;
        let left_too_little = self.was_disturbed(call, ended)
            && self.may_have_expired(call, until.min(ended + HARMLESS_DELAY));
        left_too_little
            || self.may_outage_outlast_lease(call, until.min(self.released_by(call)))
            || (self.may_abandon_release(call) && self.may_release_late(call, until))
    }
}
