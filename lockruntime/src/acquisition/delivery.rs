//! A result of `once` on its way to the storage, from the end of its function until the reply to its release.
//!
//! - The lock is renewed meanwhile, so that no other process runs the function again (invariant 11 of [`acquisition`](super)). No function
//!   relies on these renewals, so they have no deadline, and they need no reply.
//! - A large value can be the reason why its release fails. Redis closes the connection at a value above `proto-max-bulk-len`, and that
//!   also fails the requests of other calls. So if the release keeps failing while the storage works, it goes without the value.

use std::time::Duration;

use super::lease::Lease;
use crate::error::{BackendError, BackendErrorKind};
use crate::os::clock::Moment;
use crate::token::FencingToken;

/// For how many leases after the end of its function a lock is renewed. A result that can never be stored must not hold its key for ever.
const MOST_LEASES: u32 = 10;
/// After this many timeouts a large value is left out.
const MOST_TIMEOUTS: u8 = 9;
/// A refusal or a broken connection counts as this many timeouts, because a busy server causes timeouts too.
const REFUSAL: u8 = 3;

#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) token: FencingToken,
    renew_at: Moment,
    renews_until: Moment,
    /// The failures that the value may have caused, counted in timeouts.
    failures: u8,
    /// The storage has shown that it works since the last of them. So an outage counts once, however long it is.
    storage_works: bool,
}

impl Delivery {
    /// For a lock that is held with this lease. `length` is the call's full lease.
    pub(super) fn held(lease: Lease, length: Duration, now: Moment) -> Self {
        Self {
            renew_at: lease.renew_at(),
            renews_until: now + length.saturating_mul(MOST_LEASES),
            ..Self::lost(lease.token)
        }
    }

    pub(super) fn lost(token: FencingToken) -> Self {
        Self {
            token,
            renew_at: Moment::END,
            renews_until: Moment::ZERO,
            failures: 0,
            storage_works: true,
        }
    }

    /// When the next renewal is due.
    pub(super) fn due(&self) -> Moment {
        if self.renew_at < self.renews_until {
            self.renew_at
        } else {
            Moment::END
        }
    }

    /// Whether to send a renewal now. Unless it is confirmed, the next one follows after a sixth of the lease.
    pub(super) fn renews(&mut self, now: Moment, lease: Duration) -> bool {
        if now < self.due() {
            return false;
        }
        self.renew_at = now + lease / 6;
        now < self.renews_until
    }

    /// The renewal that was sent at `sent` was confirmed.
    pub(super) fn renewed(&mut self, sent: Moment, lease: Duration) {
        self.renew_at = self.renew_at.max(sent + lease / 3);
        self.storage_works = true;
    }

    /// A renewal didn't find the lock: the release has been executed, or the lease was over.
    pub(super) fn not_held(&mut self) {
        self.renews_until = Moment::ZERO;
        self.storage_works = true;
    }

    pub(super) fn reconnected(&mut self, now: Moment) {
        self.renew_at = self.renew_at.min(now);
        self.storage_works = true;
    }

    /// The release of a large value has failed. Returns true if that is the failure after which the value is left out.
    pub(super) fn failed(&mut self, error: &BackendError) -> bool {
        let kind = error.kind();
        let may_be_the_value = self.storage_works && error.was_sent();
        // any other error names a cause that has nothing to do with the value
        let is_refused = kind == BackendErrorKind::Protocol
            || kind == BackendErrorKind::Unreachable && may_be_the_value;
        let weight = if is_refused {
            REFUSAL
        } else {
            u8::from(kind == BackendErrorKind::Timeout && may_be_the_value)
        };
        if weight == 0 || self.omits_value() {
            return false;
        }
        self.failures += weight;
        self.storage_works = false;
        self.omits_value()
    }

    pub(super) fn omits_value(&self) -> bool {
        self.failures >= MOST_TIMEOUTS
    }
}
