//! Acquire requests without a reply that the server may still execute (invariant 2 of
//! [`acquisition`](super)). Their ticket is withdrawn after each heartbeat until they have expired,
//! because each of them could take the lock for a call that is gone.

use std::time::Duration;

use crate::clock::Moment;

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
    /// When the latest request's timeout was over. A shutdown waits no longer than this.
    pub(super) timed_out: Moment,
}

impl InDoubt {
    pub(super) fn add(&mut self, last: u64, timed_out: Moment) {
        if last > 0 {
            self.last = self.last.max(last);
            self.timed_out = self.timed_out.max(timed_out);
            self.next = self.next.max(timed_out);
        }
    }

    pub(super) fn add_direct(&mut self, last: u64, sent: Moment, timed_out: Moment) {
        self.direct = (last, sent);
        self.add(last.min(PAST), timed_out);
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
