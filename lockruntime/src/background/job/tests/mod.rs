//! Tests that need a job's inside: a clock for each instance, a kill, or a restored snapshot. The
//! suite `deploys` tests the public API.

mod calendar;
mod cases;
mod histories;
mod rule;
mod world;

use std::time::Duration;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::calendar::Calendar;
use super::schedule::Schedule;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// The Unix time of a time in Berlin, such as `2027-03-01T09:00`.
fn berlin(time: &str) -> Duration {
    let zone = TimeZone::get("Europe/Berlin").unwrap();
    let time = time.parse::<DateTime>().unwrap().to_zoned_datetime(zone);
    Duration::from_secs(time.unwrap().timestamp().as_second().try_into().unwrap())
}

fn cron_in(expression: &str, zone: &str) -> Schedule {
    let calendar = Calendar::new(expression, zone, berlin("2027-01-01T00:00").as_secs());
    Schedule::Cron(Box::new(calendar.unwrap()))
}

fn cron(expression: &str) -> Schedule {
    cron_in(expression, "Europe/Berlin")
}

fn every(period: Duration) -> Schedule {
    Schedule::every(period, Duration::ZERO).unwrap()
}
