//! The replies of a backend.

use std::sync::Arc;
use std::time::Duration;

use super::{BackendError, Handoff};
use crate::options::Sharing;
use crate::token::{FencingToken, OwnerToken};

/// The reply to an [`AcquireRequest`](super::AcquireRequest).
#[derive(Debug)]
#[non_exhaustive]
pub struct AcquireReply {
    /// What happened to the ticket, or why the outcome is unknown.
    pub outcome: Result<Acquired, BackendError>,
    /// If there was no reply, the backend may still execute the request until this time, in
    /// milliseconds on the backend's clock. Zero if the request was not sent, or can't be executed
    /// any more.
    ///
    /// A late acquire request can bring back a ticket that the manager has already withdrawn. So a
    /// ticket that is withdrawn before this time may have to be withdrawn again.
    pub last: u64,
    /// The ticket holds the lock, and another ticket has a [mark](super#marks). [`new`](Self::new) sets this to `false`.
    pub interrupted: bool,
    /// With `interrupted`: the [header](super::MarkLabel::header) of the other marks, if one of
    /// them has a header.
    pub header: Option<Arc<[u8]>>,
    /// With an error: the ticket got the lock before it, so its mark must be removed however long
    /// that takes.
    pub(crate) was_granted: bool,
}

impl AcquireReply {
    /// Creates a reply.
    #[must_use]
    pub fn new(outcome: Result<Acquired, BackendError>, last: u64) -> Self {
        Self {
            outcome,
            last,
            interrupted: false,
            header: None,
            was_granted: false,
        }
    }
}

/// What an acquire request did.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Acquired {
    /// The ticket holds the lock.
    Held {
        /// The fencing token.
        token: FencingToken,
        /// How long the lock lasts without a renewal, counted from when the backend executed the
        /// request. This time is at most the requested lease.
        lease: Duration,
    },
    /// The ticket is waiting in the queue.
    Queued {
        /// The ticket's arrival number. A handoff is meant for this ticket only if the handoff names this number.
        number: u64,
        /// How many tickets are ahead of this ticket.
        rank: u64,
        /// The time left on the holder's lease.
        left: Duration,
    },
    /// Another caller holds the lock or waits for it, or the queue is full. The backend doesn't
    /// store this ticket.
    Busy {
        /// The time left on the holder's lease, if there is a holder.
        left: Option<Duration>,
        /// The length of the queue, if the ticket was refused because of `max_waiters`. Otherwise `None`.
        waiting: Option<u64>,
    },
    /// This ticket and the holders want to share the lock in different ways. The backend doesn't
    /// store this ticket.
    SharingDiffers {
        /// How the holders share the lock.
        present: Sharing,
    },
    /// The call has `once`, and a result is stored. The backend doesn't store this ticket.
    Done {
        /// The result, as it was stored.
        result: Arc<[u8]>,
    },
}

/// The reply to a [`HeartbeatRequest`](super::HeartbeatRequest).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HeartbeatReply {
    /// The arrival number of the first ticket in the queue; `None` if the queue is empty. A ticket
    /// with a smaller number isn't in the queue any more: it has acquired the lock, or has lost its
    /// place.
    pub first: Option<u64>,
    /// The time left on the holder's lease.
    pub left: Duration,
    /// The backend has more to do, because one request only removes a limited number of dead
    /// tickets, and only gives a shared lock to a limited number of waiters. The manager sends the
    /// next heartbeat after 5 ms.
    pub more: bool,
    /// The ticket with the number `first`. Only a quorum needs it.
    pub(crate) first_ticket: Option<OwnerToken>,
}

impl HeartbeatReply {
    /// Creates a reply.
    #[must_use]
    pub fn new(first: Option<u64>, left: Duration, more: bool) -> Self {
        Self {
            first,
            left,
            more,
            first_ticket: None,
        }
    }
}

/// The reply to a [`RenewRequest`](super::RenewRequest).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Renewed {
    /// The lock lasts at least for the requested lease, counted from when the backend executed the
    /// request.
    Renewed,
    /// The lock is gone, another ticket holds it, or this ticket holds it with another fencing token.
    Lost,
}

/// The reply to a [`ReleaseRequest`](super::ReleaseRequest).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "nothing was released if this is `NotHeld`"]
#[non_exhaustive]
pub enum Released {
    /// The lock is free.
    Free,
    /// A ticket of another process has the lock now, or several tickets share the lock now.
    HandedOff,
    /// A ticket of this process has the lock now, for the full lease that the ticket requested.
    HandedOffHere(Handoff),
    /// The key stays locked for the time in the request's `keep`.
    Kept,
    /// The ticket no longer held the lock.
    NotHeld,
}

/// The reply to a [`WithdrawRequest`](super::WithdrawRequest).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Withdrawn {
    /// What happened to the lock.
    pub released: Released,
    /// The backend's clock in milliseconds, to compare with [`AcquireReply::last`].
    pub now: u64,
}

impl Withdrawn {
    /// Creates a reply.
    #[must_use]
    pub fn new(released: Released, now: u64) -> Self {
        Self { released, now }
    }
}
