//! When a job is due, and the times that follow from that. This reads no clock, and all times are
//! Unix times.

use std::fmt;
use std::time::Duration;

#[cfg(feature = "cron")]
use super::calendar::Calendar;
use super::status::{to_date, to_millis};
use crate::os::backoff::Backoff;

/// A period's key is kept for two periods, so this keeps it for a year at most.
const LONGEST_PERIOD: Duration = Duration::from_secs(365 * 24 * 60 * 60 / 2);
/// A calendar can have years between two due times, and a result lasts for ten at most.
const LONGEST_TTL: Duration = Duration::from_hours(3_650 * 24);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// The time that started work has under the guide's shutdown budget. The guide's payment fits in.
const LONGEST_GRACE: Duration = Duration::from_secs(14);
/// How much later than another an instance may reconnect to a backend that has restarted.
const RECONNECTION: Duration = Duration::from_secs(2);
const MILLISECOND: Duration = Duration::from_millis(1);

#[derive(Clone, Debug)]
pub(super) enum Schedule {
    Every {
        period: Duration,
        offset: Duration,
    },
    #[cfg(feature = "cron")]
    Cron(Box<Calendar>),
}

/// The time from one due time to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Period {
    /// This is part of the period's stored key, so its formula must never change.
    pub(super) number: u64,
    pub(super) due: Duration,
    pub(super) next_due: Duration,
}

impl Schedule {
    pub(super) fn every(period: Duration, offset: Duration) -> Result<Self, String> {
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
        Ok(Self::Every { period, offset })
    }

    /// The period of the latest due time that isn't after `now`.
    pub(super) fn period_at(&self, now: Duration) -> Period {
        match self {
            Self::Every { period, offset } => {
                let number = now.saturating_sub(*offset).as_millis() / period.as_millis();
                let number = u64::try_from(number).unwrap_or(u64::MAX);
                Period {
                    number,
                    due: self.due_of(number),
                    next_due: self.due_of(number.saturating_add(1)),
                }
            }
            #[cfg(feature = "cron")]
            Self::Cron(calendar) => {
                let (due, next_due) = calendar.times_around(now.as_secs());
                Period {
                    number: due,
                    due: Duration::from_secs(due),
                    next_due: Duration::from_secs(next_due),
                }
            }
        }
    }

    /// The due time of the period with this number.
    pub(super) fn due_of(&self, number: u64) -> Duration {
        match self {
            Self::Every { period, offset } => {
                let millis = u128::from(number) * period.as_millis();
                Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX)) + *offset
            }
            #[cfg(feature = "cron")]
            Self::Cron(_) => Duration::from_secs(number),
        }
    }

    /// Writes a time for the log, in the calendar's zone or in UTC.
    pub(super) fn format_time(&self, time: Duration) -> String {
        #[cfg(feature = "cron")]
        if let Self::Cron(calendar) = self
            && let Some(text) = calendar.format_time(time.as_secs())
        {
            return text;
        }
        humantime::format_rfc3339_seconds(to_date(to_millis(time))).to_string()
    }

    /// A calendar waits for its first due time, while `every` also runs the period of its deploy.
    pub(super) fn is_calendar(&self) -> bool {
        !matches!(self, Self::Every { .. })
    }
}

/// The status identifies a schedule by this text, so another wording would count as a change.
impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Every { period, offset } => {
                write!(f, "every {}", format_length(*period))?;
                if !offset.is_zero() {
                    write!(f, ", offset {}", format_length(*offset))?;
                }
                Ok(())
            }
            #[cfg(feature = "cron")]
            Self::Cron(calendar) => calendar.fmt(f),
        }
    }
}

/// Writes a length in the largest unit that divides it, such as `90m`.
fn format_length(length: Duration) -> String {
    const UNITS: [(u128, &str); 5] = [
        (86_400_000_000_000, "d"),
        (3_600_000_000_000, "h"),
        (60_000_000_000, "m"),
        (1_000_000_000, "s"),
        (1_000_000, "ms"),
    ];
    let nanos = length.as_nanos();
    let unit = UNITS.iter().find(|(size, _)| nanos.is_multiple_of(*size));
    let (size, name) = unit.unwrap_or(&(1, "ns"));
    format!("{}{name}", nanos / size)
}

impl Period {
    pub(super) fn length(self) -> Duration {
        self.next_due.saturating_sub(self.due)
    }

    /// How long the period's key remembers that it is finished.
    pub(super) fn ttl(self) -> Duration {
        (self.length() * 2).min(LONGEST_TTL)
    }

    /// The time from the start of a run until it is cancelled. The grace shrinks with a short
    /// period, so that a run that hangs leaves time for another one.
    pub(super) fn add_grace(self, limit: Duration) -> Duration {
        let grace = LONGEST_GRACE.min((self.length() / 4).max(limit / 2));
        limit.saturating_add(grace)
    }

    /// The longest default lease. It ends within a short period, so that a killed instance leaves
    /// time for another run.
    pub(super) fn longest_lease(self, limit: Option<Duration>) -> Duration {
        self.add_grace(limit.unwrap_or(self.length() / 2))
    }

    /// The delay after a failed attempt, which doubles with each. It is at most half of the
    /// period's rest, so that a late recovery still gets its run.
    pub(super) fn backoff(self, attempt: u32, now: Duration) -> Duration {
        let backoff = Backoff::new(self.usual_pause(), self.length() / 4);
        let rest = self.next_due.saturating_sub(now);
        let longest = self.usual_pause().max(rest / 2);
        backoff.after(attempt.saturating_sub(1)).min(longest)
    }

    /// The time until the loop reads the status again. It never exceeds the usual pause, so a
    /// request, or a wall clock that jumps, is noticed during a long backoff too.
    pub(super) fn pause(self, now: Duration, wake_at: Option<Duration>) -> Duration {
        let wake_at = wake_at.map_or(self.next_due, |time| time.min(self.next_due));
        let pause = self.usual_pause().min(wake_at.saturating_sub(now));
        pause.max(MILLISECOND)
    }

    /// The time in which every instance polls once, also after a restart of the backend.
    pub(super) fn polling_round(self) -> Duration {
        let pause = self.usual_pause();
        pause + (pause / 4).max(RECONNECTION.min(self.length() / 4))
    }

    pub(super) fn usual_pause(self) -> Duration {
        (self.length() / 10).min(LONGEST_PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const HOUR: Duration = Duration::from_hours(1);
    const DAY: Duration = Duration::from_hours(24);

    fn period_at(period: Duration, now: Duration) -> Period {
        let schedule = Schedule::every(period, Duration::ZERO).unwrap();
        schedule.period_at(now)
    }

    #[test]
    fn a_period_is_numbered_in_whole_milliseconds_since_1970() {
        let now = Duration::from_secs(1_800_000_000);
        let period = period_at(Duration::from_micros(1_500_900), now);
        assert_eq!(period.number, 1_200_000_000);
    }

    #[test]
    fn a_daily_period_with_an_offset_of_three_hours_starts_at_three() {
        let schedule = Schedule::every(DAY, HOUR * 3).unwrap();
        let three = DAY * 20_000 + HOUR * 3;
        assert_eq!(schedule.period_at(three - MILLISECOND).number, 19_999);
        assert_eq!(schedule.period_at(three).number, 20_000);
        assert_eq!(schedule.period_at(three + HOUR).due, three);
    }

    #[test]
    fn a_clock_that_jumps_either_way_ends_a_backoff_within_one_pause() {
        let now = DAY * 20_000;
        let backoff = period_at(DAY, now).backoff(20, now);
        assert_eq!(backoff, HOUR * 6);
        for jumped in [now, Duration::ZERO, DAY * 19_999] {
            let pause = period_at(DAY, jumped).pause(jumped, Some(now + backoff));
            assert_eq!(pause, MINUTE);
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
            assert_eq!(period_at(period, DAY).add_grace(limit), limit + grace);
        }
    }

    #[test]
    fn the_stored_text_of_a_schedule_never_changes() {
        for (period, offset, text) in [
            (DAY, HOUR * 3, "every 1d, offset 3h"),
            (MINUTE * 90, Duration::ZERO, "every 90m"),
            (MILLISECOND * 100, Duration::ZERO, "every 100ms"),
            (MINUTE / 2, MILLISECOND / 2, "every 30s, offset 500000ns"),
        ] {
            assert_eq!(Schedule::every(period, offset).unwrap().to_string(), text);
        }
    }
}
