//! How the built-in backends tell a slow server from a dead connection.
//!
//! 1. **A late reply causes no extra work.** An overloaded server still answers every request, so
//!    repeating one only makes its backlog longer. A request waits as long as its [`Patience`]
//!    allows, and keeps its place in the watchdog's window meanwhile.
//! 2. **Only a dead connection is replaced.** A silent connection is *doubted* after
//!    [`LONGEST_SILENCE`], or sooner if a request has something at [`Stake`]. The backend then opens
//!    one spare connection at a time, and only switches if the spare answers first.

#![allow(
    dead_code,
    clippy::allow_attributes,
    reason = "only optional backends use all of it"
)]

use std::time::Duration;

use super::notifier::Notifier;
use crate::clock::{self, Moment};
use crate::token::OwnerToken;

/// After this time without any reply, a connection is doubted even if nothing is at stake.
pub(crate) const LONGEST_SILENCE: Duration = Duration::from_secs(5);
/// No connection is doubted sooner, because shorter pauses happen on a busy machine.
pub(crate) const SHORTEST_SILENCE: Duration = Duration::from_millis(200);
/// After this time without requests, a NAT gateway, load balancer or proxy may have dropped a
/// connection. So the next request doubts it soon.
pub(crate) const IDLE: Duration = Duration::from_secs(1);

/// How long a request goes on after its timeout. By default it doesn't, which is what custom
/// backends get: they may wrap a built-in one, and rely on the request's public timeout.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Patience {
    /// Until when the reply is awaited.
    pub(crate) reply_by: Moment,
    /// Until when the server may execute an acquire request.
    pub(crate) valid_until: Option<Moment>,
}

impl Patience {
    /// For how long from now the server may execute an acquire request with this timeout.
    pub(crate) fn validity(&self, timeout: Duration) -> Duration {
        self.valid_until
            .map_or(timeout, |until| until.since(clock::now()))
    }
}

/// What is lost if a request waits on a dead connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stake {
    Nothing,
    /// Something that ends after this time, such as a place in a queue.
    Within(Duration),
    /// Whatever this ticket's call needs, which changes while the request waits.
    Call(OwnerToken),
    /// This ticket's lease.
    Lease(OwnerToken),
}

impl Stake {
    /// After how much silence to doubt the connection. Half of the time is left to replace it.
    pub(crate) fn doubt_after(self, notifier: &Notifier) -> Duration {
        let left = match self {
            Self::Nothing => Duration::MAX,
            Self::Within(left) => left,
            Self::Call(ticket) | Self::Lease(ticket) => notifier.time_left(ticket),
        };
        (left / 2).clamp(SHORTEST_SILENCE, LONGEST_SILENCE)
    }
}
