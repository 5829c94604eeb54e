//! Acquire requests without a reply that the server may still execute (invariant 2 of
//! [`acquisition`](super)). Their ticket is withdrawn after each heartbeat until they have expired,
//! because each of them could take the lock for a call that is gone.

use std::time::Duration;

use crate::os::clock::Moment;

/// A time on the server's clock that has passed, so that one more withdrawal ends the doubt.
const PAST: u64 = 1;

#[derive(Debug, Default)]
pub(super) struct InDoubt {
    /// Until when the server may execute the watchdog's requests, by its clock in milliseconds. 0 if
    /// there are none.
    last: u64,
    /// The same for the request that the caller has sent itself, and when it did that.
    direct: (u64, Moment),
    /// When to withdraw next.
    pub(super) next: Moment,
}

impl InDoubt {
    /// `late_at`: when the request's timeout is over. The withdrawals are only repeated from then on.
    pub(super) fn add(&mut self, last: u64, late_at: Moment) {
        if last > 0 {
            self.last = self.last.max(last);
            self.next = self.next.max(late_at);
        }
    }

    pub(super) fn add_direct(&mut self, last: u64, sent: Moment, late_at: Moment) {
        self.direct = (last, sent);
        self.add(last.min(PAST), late_at);
    }

    /// The reply to the request of `sent` has arrived after all, as it does when a blocked runtime
    /// continues. The next withdrawal must be sent after this call.
    pub(super) fn answered(&mut self, sent: Moment) {
        if self.direct.1 == sent {
            self.direct.0 = 0;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.last == 0
    }

    /// A withdrawal was executed at `server_now`. If the requests can't be executed after that, none
    /// of them is in doubt any more. Otherwise the next one follows within `interval`.
    pub(super) fn withdrawn(&mut self, server_now: u64, now: Moment, interval: Duration) {
        let last = self.last.max(self.direct.0);
        if server_now > last {
            *self = Self::default();
        } else {
            self.next = now + Duration::from_millis(last - server_now + 1).min(interval);
        }
    }
}
