//! Events that a backend reports to its manager. Who wakes the next waiter: see `watchdog/mod.rs`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::token::{FencingToken, OwnerToken};

/// A waiting ticket has got its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Handoff {
    /// The new owner.
    pub ticket: OwnerToken,
    /// The arrival number that the ticket had in the queue.
    pub number: u64,
    /// The fencing token of the new owner. Zero means that the ticket doesn't have the lock, but should try to acquire it now.
    pub token: FencingToken,
}

impl Handoff {
    /// For backends.
    #[must_use]
    pub fn new(ticket: OwnerToken, number: u64, token: FencingToken) -> Self {
        Self {
            ticket,
            number,
            token,
        }
    }
}

/// An event that a backend can report at any time.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Notification {
    Handoff(Handoff),
    /// The lock is free, and this ticket is first on a node of a quorum.
    TryNow(OwnerToken),
    Reconnected,
    RoundTrip(Duration),
}

/// Receives the events of a backend. Cheap to clone; never blocks.
#[derive(Clone)]
pub struct Notifier {
    notify: Arc<dyn Fn(Notification) + Send + Sync>,
    waits: Arc<dyn Fn(OwnerToken) -> bool + Send + Sync>,
}

impl Notifier {
    pub(crate) fn new(notify: impl Fn(Notification) + Send + Sync + 'static) -> Self {
        Self {
            notify: Arc::new(notify),
            waits: Arc::new(|_| true),
        }
    }

    /// Lets the backend find out whether a ticket's call still waits. Without this, all tickets count as waiting.
    pub(crate) fn with_waiters(
        mut self,
        waits: impl Fn(OwnerToken) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.waits = Arc::new(waits);
        self
    }

    /// Whether the call of this ticket still waits for its lock.
    pub(crate) fn waits(&self, ticket: OwnerToken) -> bool {
        (self.waits)(ticket)
    }

    /// Makes a queued ticket send another acquire request. Unlike a handoff, this doesn't end the pause after a failed request.
    pub(crate) fn try_now(&self, ticket: OwnerToken) {
        (self.notify)(Notification::TryNow(ticket));
    }

    /// Forwards the event of another backend.
    pub(crate) fn notify(&self, notification: Notification) {
        (self.notify)(notification);
    }

    /// A ticket of this process has got its lock. You may report a handoff late, twice, or for an unknown ticket.
    pub fn handoff(&self, handoff: Handoff) {
        (self.notify)(Notification::Handoff(handoff));
    }

    /// Reports the round-trip time to the storage. Call this method when the time rises to 10 ms or more, and when the time falls below
    /// 10 ms again. The manager adapts its timeouts.
    pub fn round_trip(&self, time: Duration) {
        (self.notify)(Notification::RoundTrip(time));
    }

    /// The storage can be reached again, and may have lost data. The manager renews every lock at once, and sends a heartbeat for every
    /// queue.
    pub fn reconnected(&self) {
        (self.notify)(Notification::Reconnected);
    }
}

impl fmt::Debug for Notifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Notifier")
    }
}
