//! What replies show about the server's clock, and about the time that a request takes.

use std::time::Duration;

use crate::os::clock::Moment;
use crate::timing::SLOW_ROUND_TRIP;

#[derive(Default)]
pub(super) struct ServerClock {
    /// The server's clock minus ours, in microseconds. It is never too large, as long as neither clock jumps.
    offset: i128,
    /// The latest round trips, with the disk's share.
    round_trips: [Option<Duration>; 4],
    /// When the latest of them ended.
    sampled_until: Moment,
    reported_slow: bool,
}

fn micros(moment: Moment) -> i128 {
    i128::from(moment.as_nanos() / 1_000)
}

impl ServerClock {
    /// The server's clock showed `server` at some time between the two moments.
    pub(super) fn saw(&mut self, server: u64, sent: Moment, received: Moment) {
        let least = i128::from(server) - micros(received);
        let most = i128::from(server) - micros(sent);
        if !(least..=most).contains(&self.offset) {
            self.offset = least;
        }
    }

    /// What the server's clock shows at least at this moment.
    pub(super) fn at(&self, moment: Moment) -> u64 {
        u64::try_from(micros(moment) + self.offset).unwrap_or(0)
    }

    /// Whether this request counts as a round trip. One that overlaps the last doesn't, because a
    /// single stall delays the requests of all connections.
    pub(super) fn starts_sample(&mut self, sent: Moment, received: Moment) -> bool {
        let is_new = sent >= self.sampled_until;
        if is_new {
            self.sampled_until = received;
        }
        is_new
    }

    /// The shortest of the latest round trips.
    pub(super) fn round_trip(&self) -> Duration {
        let known = self.round_trips.iter().flatten();
        known.min().copied().unwrap_or_default()
    }

    /// Returns the round trip to report to the manager: while it is long, and once when it no longer is. One slow reply doesn't count.
    pub(super) fn took(&mut self, time: Duration) -> Option<Duration> {
        self.round_trips.rotate_right(1);
        self.round_trips[0] = Some(time);
        let least = self.round_trip();
        let slow = least >= SLOW_ROUND_TRIP;
        (std::mem::replace(&mut self.reported_slow, slow) || slow).then_some(least)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_estimate_keeps_its_best_sample_and_follows_jumps() {
        let at = |millis| Moment::ZERO + MS * millis;
        let mut clock = ServerClock::default();
        clock.saw(1_000_000, at(10), at(11));
        assert_eq!(clock.at(at(11)), 1_000_000);
        // a reply that waited for the disk
        clock.saw(1_010_000, at(20), at(90));
        assert_eq!(clock.at(at(11)), 1_000_000);
        clock.saw(9_000_000, at(100), at(101));
        assert_eq!(clock.at(at(101)), 9_000_000);
        clock.saw(500_000, at(110), at(111));
        assert_eq!(clock.at(at(111)), 500_000);
    }

    #[test]
    fn one_stall_is_one_round_trip() {
        let at = |millis| Moment::ZERO + MS * millis;
        let mut clock = ServerClock::default();
        let counts = [10, 400, 800, 3_001].map(|sent| clock.starts_sample(at(sent), at(3_001)));
        assert_eq!(counts, [true, false, false, true]);
    }

    #[test]
    fn only_a_lasting_change_of_the_round_trip_is_reported() {
        let mut clock = ServerClock::default();
        let reports = [1, 50, 50, 50, 60, 1, 1].map(|millis| clock.took(MS * millis));
        let (slow, fast) = (Some(MS * 50), Some(MS));
        assert_eq!(reports, [None, None, None, None, slow, fast, None]);
    }
}
