//! A cron expression in a time zone.

use std::fmt;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

const SYNTAX: &str = "write the minute, hour, day of the month, month and weekday, as in \
    \"0 9 * * MON-FRI\", and optionally the second before them";

#[derive(Clone, Debug)]
pub(super) struct Calendar {
    cron: Cron,
    zone: TimeZone,
    /// The expression, in a spelling that doesn't depend on case or spaces.
    expression: String,
}

impl Calendar {
    /// `now` is the Unix time in seconds. The error says what to write.
    pub(super) fn new(expression: &str, zone: &str, now: u64) -> Result<Self, String> {
        let fields: Vec<_> = expression.split_whitespace().collect();
        let refuse = |why: &str| format!("its cron expression {expression:?} {why}");
        check_dialect(&fields).map_err(refuse)?;
        let parse = |rule| {
            let parser = CronParser::builder().sloppy_ranges(true);
            let parsed = parser.fixed_time_rule(rule).build().parse(expression);
            parsed.map_err(|error| refuse(&format!("is invalid ({error}); {SYNTAX}")))
        };
        // By default, croner would skip or repeat the 02:30 of `30 2,14 * * *` when the clocks
        // change. Only a job for every hour goes on at its pace through a repeated hour.
        let mut cron = parse(FixedTimeRule::All)?;
        if (0..24).all(|hour| cron.pattern.hour_match(hour).unwrap_or(false)) {
            cron = parse(FixedTimeRule::SingleValue)?;
        }
        let calendar = Self {
            cron,
            zone: find_zone(zone)?,
            expression: fields.join(" ").to_uppercase(),
        };
        if calendar.search(now).is_none() {
            return Err(refuse(
                "names a date that never comes; check its day and its month, and write L for the \
                 last day of a month",
            ));
        }
        Ok(calendar)
    }

    /// The latest due time that isn't after `now`, and the next one, as Unix times in seconds.
    pub(super) fn times_around(&self, now: u64) -> (u64, u64) {
        // Only a clock that is wrong by millennia finds none, and then nothing is due.
        self.search(now).unwrap_or((0, now.saturating_add(3_600)))
    }

    /// Writes a Unix time in seconds as the zone's clocks show it.
    pub(super) fn format_time(&self, time: u64) -> Option<String> {
        let time = self.to_local(time)?;
        Some(time.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string())
    }

    fn search(&self, now: u64) -> Option<(u64, u64)> {
        let now = self.to_local(now)?;
        let next = self.cron.find_next_occurrence(&now, false).ok()?;
        let latest = self.cron.find_previous_occurrence(&now, true).ok()?;
        let seconds = |time: ZonedDateTime| u64::try_from(time.timestamp().as_second());
        Some((seconds(latest).unwrap_or(0), seconds(next).ok()?))
    }

    fn to_local(&self, time: u64) -> Option<ZonedDateTime> {
        let time = Timestamp::from_second(time.try_into().ok()?).ok()?;
        time.to_zoned_datetime(self.zone.clone()).into()
    }
}

impl fmt::Display for Calendar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let zone = self.zone.iana_name().unwrap_or("UTC");
        write!(f, "{} in {zone}", self.expression)
    }
}

/// Refuses what other schedulers read in another way, and what would end a job in silence.
fn check_dialect(fields: &[&str]) -> Result<(), &'static str> {
    let weekdays = match fields {
        [_, _, day, _, weekdays] if day.contains('?') => weekdays,
        [_, _, _, _, _, weekdays] | [_, _, _, _, _, weekdays, "*"] => weekdays,
        [_, _, _, _, _, _, _year] => {
            return Err("has a seventh field, but a job can't be limited to some years; remove it");
        }
        _ => return Ok(()),
    };
    // A number after `#` or `/` counts weeks or days, and names no weekday.
    let mut days = weekdays
        .split(',')
        .flat_map(|it| it.split(['#', '/']).next());
    if days.any(|day| day.contains(|c: char| c.is_ascii_digit())) {
        return Err(
            "has a numbered weekday beside seconds or a `?`, where 1 is Sunday for Quartz and the \
             `cron` crate, but Monday for Spring and crontab; write the days' names, as in MON-FRI",
        );
    }
    Ok(())
}

/// jiff prefers the system's zones, which get its updates, to those that are compiled in.
fn find_zone(name: &str) -> Result<TimeZone, String> {
    // A system may also list its own zone, which would differ between instances.
    let is_local = ["localtime", "posixrules"].contains(&&*name.to_lowercase());
    match TimeZone::get(name) {
        Ok(zone) if !is_local && !zone.is_unknown() => Ok(zone),
        Ok(_) | Err(_) => Err(format!(
            "its time zone {name:?} is unknown; write a name from the IANA database, such as \
             \"Europe/Berlin\", \"America/New_York\" or \"UTC\""
        )),
    }
}
