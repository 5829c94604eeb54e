//! A server's clock, estimated from its replies.

use std::sync::atomic::{AtomicI64, Ordering};

use crate::os::clock::{self, Moment, millis_up};

#[derive(Default)]
pub(crate) struct ServerClock {
    /// The server's clock minus ours, in milliseconds.
    offset: AtomicI64,
    /// An upper bound of that difference.
    #[cfg(feature = "quorum")]
    greatest_offset: AtomicI64,
}

impl ServerClock {
    /// Takes the estimate of another connection to the same server.
    pub(crate) fn set_like(&self, other: &Self) {
        let offset = other.offset.load(Ordering::Relaxed);
        self.offset.store(offset, Ordering::Relaxed);
    }

    /// The server's clock now, in milliseconds, estimated from its latest reply. It is never ahead of the real one, unless a clock
    /// was set.
    pub(crate) fn now(&self) -> u64 {
        with_offset(clock::now(), &self.offset)
    }

    /// The last millisecond of the server's clock that is wholly over at `moment`.
    #[cfg(feature = "quorum")]
    pub(crate) fn before(&self, moment: Moment) -> u64 {
        with_offset(moment, &self.offset).saturating_sub(1)
    }

    /// Takes the server's clock from a reply that arrived at `received`.
    pub(crate) fn set(&self, server: u64, received: Moment) {
        self.offset
            .store(offset(server, received), Ordering::Relaxed);
    }

    /// An upper bound of the server's clock now, in milliseconds. Rounding can make it up to 3 ms too small.
    /// [`now`](Self::now) is the lower bound.
    #[cfg(feature = "quorum")]
    pub(crate) fn at_most(&self) -> u64 {
        with_offset(clock::now(), &self.greatest_offset)
    }

    /// Takes the upper bound from the reply to a request that was sent at `sent`.
    #[cfg(feature = "quorum")]
    pub(crate) fn bound(&self, server: u64, sent: Moment) {
        self.greatest_offset
            .store(offset(server, sent), Ordering::Relaxed);
    }
}

/// The server's clock minus ours, in milliseconds.
fn offset(server: u64, ours: Moment) -> i64 {
    let server = i64::try_from(server).unwrap_or(i64::MAX);
    let ours = i64::try_from(millis_up(ours.since(Moment::ZERO))).unwrap_or(i64::MAX);
    server.saturating_sub(ours)
}

/// A moment of our clock plus `offset`, in milliseconds.
fn with_offset(moment: Moment, offset: &AtomicI64) -> u64 {
    let ours = i64::try_from(moment.as_nanos() / 1_000_000).unwrap_or(i64::MAX);
    u64::try_from(ours.saturating_add(offset.load(Ordering::Relaxed))).unwrap_or(0)
}
