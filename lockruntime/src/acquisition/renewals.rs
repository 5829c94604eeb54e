//! The renewals of a held lock. Their interval is in [`Lease::renew_at`].
//!
//! ```text
//!  +--> due ---> sent --+-- confirmed: the lease counts from when the renewal was sent --+
//!  |                    +-- failed: a pause, which doubles ------------------------------+
//!  +-------------------------------------------------------------------------------------+
//! ```
//!
//! Only a confirmation moves the deadline (invariant 1 of [`acquisition`](super)). It also counts if it arrives after its timeout, with
//! the length that its renewal requested. But no reply counts for a renewal that was sent before a
//! reconnect, because it may come from a former master. The lock can be released while a renewal is
//! under way (invariant 5).

use std::time::Duration;

use crate::acquisition::lease::Lease;
use crate::os::backoff::Backoff;
use crate::os::clock::Moment;

const FIRST_RETRY: Duration = Duration::from_millis(20);
const LAST_RETRY: Duration = Duration::from_millis(500);
/// How many failed renewals can still be confirmed. A long lease must not collect them for ever.
const MOST_LATE: usize = 32;

/// The pause after a number of failed attempts. It doubles from 20 ms to half a second, and is at most a sixth of the lease.
pub(super) fn retry_pause(tries: u8, lease: Duration) -> Duration {
    let longest = (lease / 6).clamp(FIRST_RETRY, LAST_RETRY);
    Backoff::new(FIRST_RETRY, longest).after(tries.into())
}

/// Counts how often the function has extended the lock. Times can't say which renewal belongs to an extension, because threads read the
/// clock before they lock the state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Extensions {
    pub(super) requested: u64,
    pub(super) confirmed: u64,
}

/// A renewal without a reply.
#[derive(Clone, Copy, Debug)]
struct Renewal {
    sent: Moment,
    length: Duration,
    /// How many extensions it covers.
    extensions: u64,
}

/// The lease of a held lock, and its next renewal. One renewal is under way at a time.
#[derive(Debug)]
pub(super) struct Renewals {
    pub(super) lease: Lease,
    /// The length that the next renewal requests.
    full: Duration,
    under_way: Option<Renewal>,
    /// The renewals that have failed since the last confirmed one, oldest first.
    late: Vec<Renewal>,
    due: Moment,
    tries: u8,
    /// Whether the lease is renewed again and again. Otherwise a renewal is only sent once, if a custom backend granted a shorter lease.
    watchdog: bool,
    /// A renewal was confirmed.
    renewed: bool,
    pub(super) extensions: Extensions,
}

impl Renewals {
    pub(super) fn new(lease: Lease, full: Duration, watchdog: bool) -> Self {
        let mut renewals = Self {
            lease,
            full,
            under_way: None,
            late: Vec::new(),
            due: Moment::END,
            tries: 0,
            watchdog,
            renewed: false,
            extensions: Extensions::default(),
        };
        renewals.plan();
        renewals
    }

    fn plan(&mut self) {
        self.due = if self.extensions.requested > self.extensions.confirmed {
            Moment::ZERO
        } else if self.renews() {
            self.lease.renew_at()
        } else {
            Moment::END
        };
    }

    /// Whether the lease has the full length, or was extended.
    pub(super) fn is_whole(&self, length: Duration) -> bool {
        self.lease.length >= length || self.renewed
    }

    fn renews(&self) -> bool {
        self.watchdog || self.lease.length < self.full
    }

    /// Returns when the watchdog must wake: for the next renewal, or at the deadline if that comes
    /// first. While a renewal is in flight, this assumes that it succeeds and returns the time of
    /// the following one, so that a successful reply doesn't have to replace the timer.
    pub(super) fn due(&self, now: Moment) -> Moment {
        let due = match self.under_way {
            Some(renewal) => {
                let next = self.lease.at(renewal.sent, renewal.length).renew_at();
                if next > now { next } else { Moment::END }
            }
            None => self.due,
        };
        due.min(self.lease.deadline())
    }

    /// The length to request, if a renewal has to be sent now.
    pub(super) fn send(&mut self, now: Moment) -> Option<Duration> {
        if self.under_way.is_some() || now < self.due {
            return None;
        }
        self.under_way = Some(Renewal {
            sent: now,
            length: self.full,
            extensions: self.extensions.requested,
        });
        Some(self.full)
    }

    /// Extends the lock to `length` from now on. With a watchdog, later renewals request the same length.
    pub(super) fn extend(&mut self, length: Duration) {
        // the next renewal also confirms the extensions before this one
        let unconfirmed = self.extensions.confirmed < self.extensions.requested;
        self.full = if self.renews() || unconfirmed {
            self.full.max(length)
        } else {
            length
        };
        self.extensions.requested += 1;
        self.plan();
    }

    /// The storage may have lost data, so renew now. Not with `watchdog = false`, because the lease would get longer.
    pub(super) fn verify(&mut self, now: Moment) {
        self.tries = 0;
        self.under_way = None;
        self.late.clear();
        if self.renews() {
            self.due = self.due.min(now);
        }
    }

    fn find(&self, sent: Moment) -> Option<Renewal> {
        let mut unanswered = self.late.iter().chain(&self.under_way);
        unanswered.find(|renewal| renewal.sent == sent).copied()
    }

    /// Whether a reply to the renewal that was sent at `sent` counts.
    pub(super) fn awaits(&self, sent: Moment) -> bool {
        self.find(sent).is_some()
    }

    /// The renewal that was sent at `sent` succeeded.
    pub(super) fn confirmed(&mut self, sent: Moment) {
        let Some(renewal) = self.find(sent) else {
            return;
        };
        self.under_way.take_if(|renewal| renewal.sent == sent);
        // No earlier renewal has requested more than this one.
        self.late.retain(|late| late.sent > sent);
        self.extensions.confirmed = self.extensions.confirmed.max(renewal.extensions);
        self.tries = 0;
        self.renewed = true;
        self.lease.renewed(sent, renewal.length);
        self.plan();
    }

    /// The renewal that was sent at `sent` failed or got no reply. Returns false if another one was sent after it.
    pub(super) fn failed(&mut self, sent: Moment, now: Moment) -> bool {
        let Some(renewal) = self.under_way.take_if(|renewal| renewal.sent == sent) else {
            return false;
        };
        if self.late.len() == MOST_LATE {
            self.late.remove(0);
        }
        self.late.push(renewal);
        // A late confirmation may have postponed the next renewal meanwhile.
        self.due = self.due.max(now + retry_pause(self.tries, self.full));
        self.tries = self.tries.saturating_add(1);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::token::FencingToken;

    const MS: Duration = Duration::from_millis(1);

    fn at(ms: u32) -> Moment {
        Moment::ZERO + MS * ms
    }

    fn renewals(length: u32, full: u32, watchdog: bool) -> Renewals {
        let lease = Lease {
            token: FencingToken::new(1),
            from: at(0),
            length: MS * length,
        };
        Renewals::new(lease, MS * full, watchdog)
    }

    #[test]
    fn ten_leases_take_thirty_renewals() {
        let mut renewals = renewals(3_000, 3_000, true);
        let mut count = 0;
        while renewals.due(at(0)) < at(30_000) {
            let now = renewals.due(at(0));
            assert!(now < renewals.lease.deadline());
            assert_eq!(renewals.send(now), Some(MS * 3_000));
            renewals.confirmed(now);
            count += 1;
        }
        assert_eq!(count, 29);
    }

    #[test]
    fn a_short_lease_is_renewed_to_the_full_one() {
        let mut renewals = renewals(900, 3_000, true);
        assert_eq!(renewals.due(at(0)), at(300));
        renewals.send(at(300));
        renewals.confirmed(at(300));
        assert_eq!(renewals.lease.deadline(), at(300 + 3_000 - 32));
        assert_eq!(renewals.due(at(0)), at(1_300));
    }

    #[test]
    fn without_a_watchdog_only_a_short_lease_is_renewed() {
        let mut whole = renewals(3_000, 3_000, false);
        assert_eq!(whole.due(at(0)), at(3_000 - 32), "its end");
        whole.verify(at(100));
        assert_eq!(whole.send(at(2_900)), None);

        let mut short = renewals(900, 3_000, false);
        assert!(short.send(at(300)).is_some());
        short.confirmed(at(300));
        assert_eq!(short.due(at(0)), short.lease.deadline());
        assert_eq!(short.send(at(3_000)), None);
        short.extend(MS * 5_000);
        assert_eq!(short.send(at(3_000)), Some(MS * 5_000));
        short.confirmed(at(3_000));
        assert_eq!(short.lease.deadline(), at(8_000 - 52));
        assert_eq!(short.send(at(7_000)), None);
    }

    #[test]
    fn an_extension_lengthens_this_and_the_later_renewals() {
        let mut renewals = renewals(3_000, 3_000, true);
        renewals.extend(MS * 9_000);
        assert_eq!(renewals.send(at(10)), Some(MS * 9_000));
        renewals.confirmed(at(10));
        assert_eq!(renewals.lease.deadline(), at(10 + 9_000 - 92));
        assert_eq!(renewals.due(at(0)), at(3_010));
        renewals.extend(MS * 100);
        assert_eq!(renewals.send(at(20)), Some(MS * 9_000), "never shortened");
    }

    #[test]
    fn a_renewal_under_way_confirms_only_what_it_requested() {
        let mut renewals = renewals(3_000, 3_000, true);
        renewals.send(at(1_000));
        renewals.extend(MS * 9_000);
        assert_eq!(renewals.send(at(1_100)), None, "one at a time");
        renewals.confirmed(at(1_000));
        assert_eq!(renewals.lease.deadline(), at(1_000 + 3_000 - 32));
        assert_eq!(renewals.send(at(1_100)), Some(MS * 9_000));
    }

    #[test]
    fn a_failing_renewal_is_tried_again_within_the_lease() {
        let mut renewals = renewals(1_200, 1_200, true);
        let (mut now, mut tries) = (renewals.due(at(0)), 0);
        while now < renewals.lease.deadline() {
            let sent = now;
            assert!(renewals.send(sent).is_some());
            now = now + MS;
            assert!(renewals.failed(sent, now));
            let least = (now + MS * 20).min(renewals.lease.deadline());
            assert!(renewals.due(at(0)) >= least, "no storm");
            now = renewals.due(at(0));
            tries += 1;
        }
        assert!(tries >= 5, "{tries}");
        assert_eq!(now, renewals.lease.deadline());
    }

    #[test]
    fn a_late_reply_counts_from_its_request() {
        let mut renewals = renewals(1_200, 1_200, true);
        let first = at(400);
        renewals.send(first);
        renewals.failed(first, at(600));
        let again = renewals.due(at(0));
        assert!(again < at(700), "tried again soon");
        renewals.send(again);
        // the reply to the first one comes while the second one is under way
        renewals.confirmed(first);
        assert_eq!(renewals.lease.deadline(), at(400 + 1_200 - 14));
        assert_eq!(renewals.send(at(1_000)), None, "one at a time");
        assert!(!renewals.awaits(first), "once");
        renewals.failed(again, at(900));
        renewals.confirmed(again);
        assert_eq!(renewals.due(at(0)), renewals.lease.renew_at());
    }

    #[test]
    fn a_late_reply_counts_with_the_length_that_it_requested() {
        let mut renewals = renewals(3_000, 3_000, true);
        for (sent, extension) in [(1_000, 9_000), (1_500, 20_000), (2_000, 20_000)] {
            renewals.send(at(sent));
            renewals.failed(at(sent), at(sent + 400));
            renewals.extend(MS * extension);
        }
        renewals.confirmed(at(1_000));
        assert_eq!(renewals.lease.deadline(), at(1_000 + 3_000 - 32));
        assert_eq!(renewals.extensions.confirmed, 0);
        renewals.confirmed(at(1_500));
        assert_eq!(renewals.lease.deadline(), at(1_500 + 9_000 - 92));
        assert_eq!(renewals.extensions.confirmed, 1);
        assert_eq!(renewals.send(at(2_500)), Some(MS * 20_000));
    }

    #[test]
    fn a_late_confirmation_ends_the_retries() {
        let mut renewals = renewals(30_000, 30_000, true);
        renewals.send(at(10_000));
        renewals.failed(at(10_000), at(11_000));
        renewals.send(at(11_020));
        renewals.confirmed(at(10_000));
        renewals.failed(at(11_020), at(12_020));
        assert_eq!(renewals.due(at(12_020)), at(20_000));
    }

    /// If the storage reconnects during a renewal, the reply may come from a server that has been replaced.
    #[test]
    fn a_renewal_that_a_reconnect_overtook_is_repeated() {
        for has_watchdog in [true, false] {
            let mut renewals = renewals(3_000, 3_000, has_watchdog);
            renewals.extend(MS * 5_000);
            renewals.send(at(1_000));
            renewals.verify(at(1_001));
            assert_eq!(renewals.send(at(1_001)), Some(MS * 5_000));
        }
    }

    #[test]
    fn a_shorter_extension_does_not_replace_one_that_is_unconfirmed() {
        let mut renewals = renewals(3_000, 3_000, false);
        renewals.extend(MS * 2_000);
        renewals.send(at(2_500));
        renewals.failed(at(2_500), at(2_501));
        renewals.extend(MS * 200);
        assert_eq!(renewals.send(at(2_502)), Some(MS * 2_000));
    }
}
