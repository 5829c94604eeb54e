//! The calendar against a list of due times that is made without croner.

use std::collections::BTreeSet;

use jiff::civil::{Date, DateTime, Weekday, date};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use super::super::calendar::Calendar;

pub(super) const ZONES: [&str; 3] = ["Europe/Berlin", "America/Santiago", "Australia/Lord_Howe"];
const NEW_YEAR: u64 = 1_798_761_600;

fn to_seconds(time: Timestamp) -> u64 {
    time.as_second().try_into().unwrap()
}

/// The first instant at which the zone's clocks show this time, or a later one.
fn first_instant(zone: &TimeZone, mut time: DateTime) -> u64 {
    loop {
        let instant = zone.to_ambiguous_timestamp(time).earlier().unwrap();
        if zone.to_datetime(instant) == time {
            return to_seconds(instant);
        }
        time += SignedDuration::from_mins(1);
    }
}

/// The due times in 2027, for these times of the chosen days.
pub(super) fn list_times(zone: &str, times: &[(i8, i8)], is_chosen: fn(Date) -> bool) -> Vec<u64> {
    let zone = TimeZone::get(zone).unwrap();
    let mut all = BTreeSet::new();
    let mut day = date(2027, 1, 1);
    while day.year() == 2027 {
        for (hour, minute) in times.iter().filter(|_| is_chosen(day)) {
            all.insert(first_instant(&zone, day.at(*hour, *minute, 0, 0)));
        }
        day = day.tomorrow().unwrap();
    }
    all.into_iter().collect()
}

/// Each ten minutes of the three hours before and after both changes of the clocks.
fn around_changes(zone: &str) -> Vec<u64> {
    let zone = TimeZone::get(zone).unwrap();
    let changes = zone.following(Timestamp::from_second(NEW_YEAR.cast_signed()).unwrap());
    let changes = changes.take(2).map(|it| to_seconds(it.timestamp()));
    let around = |change| (change - 10_800..change + 10_800).step_by(600);
    changes.flat_map(around).collect()
}

#[test]
fn each_time_of_a_year_is_due_once_also_if_it_is_skipped_or_repeated() {
    type Case = (&'static str, &'static [(i8, i8)], fn(Date) -> bool);
    let cases: [Case; 9] = [
        ("0 9 * * MON-FRI", &[(9, 0)], |day| {
            !matches!(day.weekday(), Weekday::Saturday | Weekday::Sunday)
        }),
        ("30 2 * * *", &[(2, 30)], |_| true),
        ("@daily", &[(0, 0)], |_| true),
        ("45 23 * * *", &[(23, 45)], |_| true),
        ("30 2,14 * * *", &[(2, 30), (14, 30)], |_| true),
        (
            "*/30 1-2 * * *",
            &[(1, 0), (1, 30), (2, 0), (2, 30)],
            |_| true,
        ),
        ("15 2/12 * * *", &[(2, 15), (14, 15)], |_| true),
        ("0 0 L * *", &[(0, 0)], |day| day == day.last_of_month()),
        ("0 10 2 ? * SUN", &[(2, 10)], |day| {
            day.weekday() == Weekday::Sunday
        }),
    ];
    for zone in ZONES {
        let probes = around_changes(zone);
        for (expression, times, is_chosen) in cases {
            let calendar = Calendar::new(expression, zone, NEW_YEAR).unwrap();
            for [due, next] in list_times(zone, times, is_chosen).array_windows() {
                let between = probes.iter().filter(|now| (due..next).contains(now));
                for now in between.chain([due, &(next - 1)]) {
                    let found = calendar.times_around(*now);
                    assert_eq!(found, (*due, *next), "{expression} in {zone} at {now}");
                }
            }
        }
    }
}

#[test]
fn a_job_for_every_hour_keeps_its_pace_when_the_clocks_change() {
    for zone in ZONES {
        let calendar = Calendar::new("*/10 * * * *", zone, NEW_YEAR).unwrap();
        for now in around_changes(zone) {
            assert_eq!(calendar.times_around(now + 1), (now, now + 600), "{zone}");
        }
    }
}

#[test]
fn a_calendar_that_can_mislead_is_refused_with_what_to_write() {
    for (expression, zone, words) in [
        ("", "UTC", "write the minute, hour"),
        ("0 9 * *", "UTC", "write the minute, hour"),
        ("0 24 * * *", "UTC", "write the minute, hour"),
        ("*/0 * * * *", "UTC", "write the minute, hour"),
        ("0 9 * * MÖN", "UTC", "write the minute, hour"),
        ("@reboot", "UTC", "write the minute, hour"),
        ("0 0 30 2 *", "UTC", "a date that never comes"),
        ("0 0 31 APR,JUN *", "UTC", "write L for the last day"),
        ("0 0 9 ? * 2", "UTC", "write the days' names"),
        ("0 0 9 * * 1-5", "UTC", "write the days' names"),
        ("0 0 9 ? * 6L *", "UTC", "write the days' names"),
        ("0 0 9 ? * MON,6#3", "UTC", "write the days' names"),
        ("0 9 ? * 2", "UTC", "write the days' names"),
        ("0 0 0 1 1 * 2030", "UTC", "a seventh field"),
        ("0 9 * * *", "", "such as \"Europe/Berlin\""),
        ("0 9 * * *", "Berlin", "such as \"Europe/Berlin\""),
        ("0 9 * * *", "+02:00", "such as \"Europe/Berlin\""),
        ("0 9 * * *", "localtime", "such as \"Europe/Berlin\""),
        ("0 9 * * *", "Etc/Unknown", "such as \"Europe/Berlin\""),
    ] {
        let error = Calendar::new(expression, zone, NEW_YEAR).unwrap_err();
        assert!(error.contains(words), "{expression} in {zone}: {error}");
    }
}

#[test]
fn the_usual_forms_of_crontab_spring_and_quartz_are_due_on_their_day() {
    for (expression, next) in [
        ("0 9 * * 1", "2027-01-04T09:00:00"),
        ("0 9 * * 7", "2027-01-03T09:00:00"),
        ("30 0 9 * * mon", "2027-01-04T09:00:30"),
        ("0 0/5 * * * ?", "2027-01-01T00:05:00"),
        ("0 0 9 ? * FRI#3 *", "2027-01-15T09:00:00"),
        ("0 9 * * FRIL", "2027-01-29T09:00:00"),
        ("0 9 13 * MON", "2027-01-04T09:00:00"),
        ("0 9 13 * +MON", "2027-09-13T09:00:00"),
        ("0 0 29 2 *", "2028-02-29T00:00:00"),
        ("@monthly", "2027-02-01T00:00:00"),
    ] {
        let calendar = Calendar::new(expression, "UTC", NEW_YEAR).unwrap();
        let found = calendar.format_time(calendar.times_around(NEW_YEAR).1);
        assert_eq!(found.unwrap(), format!("{next}+00:00"), "{expression}");
    }
}

#[test]
fn case_and_spaces_are_no_change_of_the_schedule() {
    let calendar = Calendar::new(" 0  9 * * mon-fri\n", "europe/berlin", NEW_YEAR).unwrap();
    assert_eq!(calendar.to_string(), "0 9 * * MON-FRI in Europe/Berlin");
}
