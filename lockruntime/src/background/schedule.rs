//! When a job tries which period. This reads no clock, so tests can make one jump.

use std::time::Duration;

use crate::os::backoff::Backoff;
use crate::os::clock::Moment;

/// A result is kept for two periods, so this keeps it for a year at most.
const LONGEST_PERIOD: Duration = Duration::from_secs(365 * 24 * 60 * 60 / 2);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// The time that started work has under the guide's shutdown budget. The guide's payment fits in.
const LONGEST_GRACE: Duration = Duration::from_secs(14);
const MILLISECOND: Duration = Duration::from_millis(1);

/// The periods of one job, and the failures of this instance in the current one.
#[derive(Debug)]
pub(super) struct Schedule {
    pub(super) period: Duration,
    offset: Duration,
    /// The time from the start of a run until it should stop.
    pub(super) limit: Option<Duration>,
    retry: Option<Retry>,
}

#[derive(Clone, Copy, Debug)]
struct Retry {
    period: u64,
    due: Moment,
    backoff: Backoff,
}

impl Schedule {
    pub(super) fn new(
        period: Duration,
        offset: Duration,
        limit: Option<Duration>,
    ) -> Result<Self, String> {
        if !(MILLISECOND..=LONGEST_PERIOD).contains(&period) {
            return Err(format!(
                "its period must be between 1 ms and half a year (182.5 days), got {period:?}"
            ));
        }
        if offset >= period {
            return Err(format!(
                "its offset must be shorter than its period of {period:?}, got {offset:?}"
            ));
        }
        if limit == Some(Duration::ZERO) {
            return Err("its limit is zero; set the time that a run may take".to_owned());
        }
        Ok(Self {
            period,
            offset,
            limit,
            retry: None,
        })
    }

    /// The time from the start of a run until it is cancelled.
    pub(super) fn max_hold(&self) -> Option<Duration> {
        self.limit.map(|limit| self.add_grace(limit))
    }

    /// The longest default lease. It ends within a short period, so that a killed instance leaves
    /// time for another run.
    pub(super) fn longest_lease(&self) -> Duration {
        self.add_grace(self.limit.unwrap_or(self.period / 2))
    }

    /// The grace shrinks with a short period, so that a run that hangs leaves time for another one.
    fn add_grace(&self, limit: Duration) -> Duration {
        let grace = LONGEST_GRACE.min((self.period / 4).max(limit / 2));
        limit.saturating_add(grace)
    }

    /// The number of the period at this Unix time. It is part of stored keys, so this formula, with
    /// its whole milliseconds, must never change.
    pub(super) fn period_at(&self, unix_time: Duration) -> u64 {
        let number = unix_time.saturating_sub(self.offset).as_millis() / self.period.as_millis();
        u64::try_from(number).unwrap_or(u64::MAX)
    }

    /// The Unix time at which a period starts.
    pub(super) fn start_of(&self, period: u64) -> Duration {
        let millis = u128::from(period) * self.period.as_millis();
        Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX)) + self.offset
    }

    /// Delays the next attempt in this period, twice as long as after its previous failure. It
    /// waits at most half of the period's rest, so that a late recovery still gets its run.
    pub(super) fn back_off(&mut self, period: u64, unix_time: Duration, now: Moment) {
        let mut backoff = match self.retry {
            Some(retry) if retry.period == period => retry.backoff,
            _ => Backoff::new(self.usual_pause(), self.period / 4),
        };
        let rest = self.start_of(period + 1).saturating_sub(unix_time);
        let longest = self.usual_pause().max(rest / 2);
        self.retry = Some(Retry {
            period,
            due: now + backoff.advance().min(longest),
            backoff,
        });
    }

    /// The rest of the backoff in this period, if there is any.
    pub(super) fn backoff_left(&self, period: u64, now: Moment) -> Option<Duration> {
        let retry = self.retry.filter(|retry| retry.period == period)?;
        (retry.due > now).then(|| retry.due.since(now))
    }

    /// The time until the loop looks at the clock again. It never exceeds the usual pause, so a
    /// wall clock that jumps is noticed during a long backoff too.
    pub(super) fn pause(&self, unix_time: Duration, now: Moment) -> Duration {
        let period = self.period_at(unix_time);
        let until_next = self.start_of(period + 1).saturating_sub(unix_time);
        let backoff = self.backoff_left(period, now).unwrap_or(Duration::MAX);
        let pause = self.usual_pause().min(until_next).min(backoff);
        pause.max(MILLISECOND)
    }

    fn usual_pause(&self) -> Duration {
        (self.period / 10).min(LONGEST_PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const HOUR: Duration = Duration::from_hours(1);
    const DAY: Duration = Duration::from_hours(24);

    #[test]
    fn a_period_is_numbered_in_whole_milliseconds_since_1970() {
        let schedule = Schedule::new(Duration::from_micros(1_500_900), Duration::ZERO, None);
        let period = schedule
            .unwrap()
            .period_at(Duration::from_secs(1_800_000_000));
        assert_eq!(period, 1_200_000_000);
    }

    #[test]
    fn a_daily_period_with_an_offset_of_three_hours_starts_at_three() {
        let schedule = Schedule::new(DAY, HOUR * 3, None).unwrap();
        let three = DAY * 20_000 + HOUR * 3;
        assert_eq!(schedule.period_at(three - MILLISECOND), 19_999);
        assert_eq!(schedule.period_at(three), 20_000);
        assert_eq!(schedule.start_of(20_000), three);
    }

    #[test]
    fn a_clock_that_jumps_either_way_ends_a_backoff_within_one_pause() {
        let mut schedule = Schedule::new(DAY, Duration::ZERO, None).unwrap();
        let now = Moment::ZERO + HOUR;
        for _ in 0..20 {
            schedule.back_off(20_000, DAY * 20_000, now);
        }
        assert_eq!(schedule.backoff_left(20_000, now), Some(HOUR * 6));
        assert_eq!(schedule.pause(DAY * 20_000, now), MINUTE);
        for jumped in [Duration::ZERO, DAY * 19_999, DAY * 20_001, DAY * 200_000] {
            let period = schedule.period_at(jumped);
            assert_eq!(schedule.backoff_left(period, now), None);
            assert_eq!(schedule.pause(jumped, now), MINUTE);
        }
    }

    #[test]
    fn the_grace_is_14_s_unless_both_the_period_and_the_limit_are_short() {
        let seconds = Duration::from_secs;
        for (period, limit, grace) in [
            (seconds(56), seconds(28), seconds(14)),
            (seconds(20), seconds(10), seconds(5)),
            (seconds(20), seconds(28), seconds(14)),
            (DAY, seconds(1), seconds(14)),
            (DAY, Duration::MAX, Duration::ZERO),
        ] {
            let schedule = Schedule::new(period, Duration::ZERO, Some(limit)).unwrap();
            assert_eq!(schedule.max_hold(), Some(limit + grace));
        }
    }
}
