//! The lease of a held lock, as its holder can rely on it, and its renewal interval ([`Lease::renew_at`]).

use std::time::Duration;

use crate::os::clock::Moment;
use crate::timing::Timing;
use crate::token::FencingToken;

/// For leases of at least this length, renewals may be sent up to 2 ms early.
const LONG: Duration = Duration::from_secs(8);

/// A lease counts from the moment at which its request was **sent**. The server's own count begins later, so the holder stops before the
/// server gives the lock to somebody else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) token: FencingToken,
    pub(crate) from: Moment,
    pub(crate) length: Duration,
}

impl Lease {
    /// When the function must have stopped. `LockedCall::poll_function` in `call/run.rs` checks this before each poll.
    pub(crate) fn deadline(&self) -> Moment {
        self.from + Timing::usable(self.length)
    }

    /// Until when a function may start. After that, the lease would end before the first renewal's reply. The lock is requested again
    /// instead, which extends the lease.
    pub(crate) fn start_by(&self) -> Moment {
        self.deadline() - (self.length / 4).min(Duration::from_millis(500))
    }

    /// When to renew: after a third of the lease. Rounded down, so that renewals that are due at almost the same time are sent together.
    pub(crate) fn renew_at(&self) -> Moment {
        let together = if self.length < LONG { 1 } else { 2 };
        (self.from + self.length / 3).floor(Duration::from_millis(together))
    }

    /// The same lease after a renewal that was sent at `from`.
    pub(crate) fn at(self, from: Moment, length: Duration) -> Self {
        Self {
            from,
            length,
            ..self
        }
    }

    /// The renewal that was sent at `sent` was confirmed. Never shortens the lease.
    pub(crate) fn renewed(&mut self, sent: Moment, length: Duration) {
        let longer = self.at(sent, length);
        if longer.deadline() > self.deadline() {
            *self = longer;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn lease(from: u64, length: u64) -> Lease {
        Lease {
            token: FencingToken::new(1),
            from: Moment::ZERO + SECOND * u32::try_from(from).unwrap(),
            length: Duration::from_secs(length),
        }
    }

    #[test]
    fn the_deadline_is_earlier_than_the_servers() {
        let lease = lease(10, 30);
        assert_eq!(
            lease.deadline(),
            Moment::ZERO + SECOND * 40 - Duration::from_millis(302)
        );
        assert_eq!(lease.renew_at(), Moment::ZERO + SECOND * 20);
        let later = Lease {
            from: lease.from + Duration::from_millis(1),
            ..lease
        };
        assert_eq!(
            later.renew_at(),
            lease.renew_at(),
            "they are renewed together"
        );
    }

    #[test]
    fn renewals_never_shorten() {
        let mut held = lease(10, 30);
        held.renewed(Moment::ZERO + SECOND * 5, SECOND * 30);
        assert_eq!(held, lease(10, 30));
        held.renewed(Moment::ZERO + SECOND * 20, SECOND * 30);
        assert_eq!(held, lease(20, 30));
    }
}
