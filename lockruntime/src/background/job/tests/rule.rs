//! The rule, as a table of histories and what follows them.

use std::time::Duration;

use super::super::rule::{self, Ending, Rule, Step};
use super::super::status::{RunState, Status};
use super::{DAY, HOUR, MINUTE, berlin, cron, every};

/// A time in March 2027, such as `01T09:00`. That month starts on a Monday.
fn at(time: &str) -> Duration {
    berlin(&format!("2027-03-{time}"))
}

/// Something that has happened to a status, and when.
#[derive(Clone, Copy)]
enum Event<'a> {
    Deploy(&'a Rule, &'a str),
    /// A run that ends at once. A failure has a backoff of a minute.
    Run(&'a Rule, &'a str, RunState),
    Request(&'a str),
    /// An instance has written the status back after a loss.
    Loss(&'a str),
}

use Event::{Deploy, Loss, Request, Run};
use RunState::{Failed, Interrupted, ReachedLimit, Running, Stopped, Succeeded};

fn replay(history: &[Event<'_>]) -> Status {
    let mut status = Status::default();
    for (event, token) in history.iter().zip(1..) {
        match *event {
            Deploy(rule, time) => rule.register(&mut status, at(time), true),
            Run(rule, time, state) => run(&mut status, rule, at(time), state, token),
            Request(time) => rule::request(&mut status, at(time)),
            Loss(time) => status = rule::merge(None, Some(&status), at(time)),
        }
        status.version += 1;
    }
    status
}

fn run(status: &mut Status, rule: &Rule, time: Duration, state: RunState, token: u64) {
    rule.register(status, time, false);
    let Step::Start(start) = rule.decide(status, time) else {
        panic!("the rule doesn't start run {token} of this history");
    };
    rule.begin(status, start, token, "host", time);
    let ending = Ending {
        token,
        state,
        time,
        retry_at: (state == Failed).then_some(time + MINUTE),
    };
    match state {
        Running => {}
        Interrupted => assert!(rule::settle(status, Some(token), false)),
        Succeeded | Failed | ReachedLimit | Stopped => {
            // An ending whose reply is lost is written twice.
            rule::end(status, ending);
            rule::end(status, ending);
        }
    }
}

fn describe(step: Step) -> String {
    let show = |time| cron("0 0 * * *").format_time(time)[8..19].to_owned();
    match step {
        Step::Wait => "wait".to_owned(),
        Step::WaitUntil(time) => format!("wait until {}", show(time)),
        Step::CheckRun => "check".to_owned(),
        Step::Start(start) => {
            let kind = if start.is_requested {
                "request"
            } else {
                "attempt"
            };
            format!(
                "{kind} {} for {}",
                start.attempt,
                &show(start.period.due)[..8]
            )
        }
    }
}

#[test]
#[rustfmt::skip]
fn the_rule_decides_from_the_status_and_the_time() {
    let nine = &Rule::new(cron("0 9 * * *"), Some(2));
    let weekdays = &Rule::new(cron("0 9 * * MON-FRI"), Some(2));
    let ten = &Rule::new(cron("0 10 * * *"), Some(2));
    let monthly = &Rule::new(cron("0 9 1 * *"), Some(2));
    let minutely = &Rule::new(cron("* * * * *"), Some(1));
    let daily = &Rule::new(every(DAY), Some(1));
    let hourly = &Rule::new(every(HOUR), None);
    let new = Deploy(nine, "01T08:00");
    let first = |state| Run(nine, "01T09:00", state);
    let cases: &[(&str, &[Event<'_>], &Rule, &str, &str)] = &[
        ("a new calendar waits", &[new], nine, "01T08:59", "wait"),
        ("until it is due", &[new], nine, "01T09:00", "attempt 1 for 01T09:00"),
        ("a new `every` starts", &[Deploy(daily, "01T08:00")], daily, "01T08:00", "attempt 1 for 01T01:00"),
        ("an outage makes up its latest time", &[new, Deploy(nine, "04T12:00")], nine, "04T12:00", "attempt 1 for 04T09:00"),
        ("a success finishes", &[new, first(Succeeded)], nine, "02T08:59", "wait"),
        ("a run is watched", &[new, first(Running)], nine, "02T09:00", "check"),
        ("a failure backs off", &[new, first(Failed)], nine, "01T09:00:30", "wait until 01T09:01:00"),
        ("and is retried", &[new, first(Failed)], nine, "01T09:01", "attempt 2 for 01T09:00"),
        ("a kill uses an attempt", &[new, first(Interrupted)], nine, "01T09:01", "attempt 2 for 01T09:00"),
        ("so does the limit", &[new, first(ReachedLimit)], nine, "01T09:01", "attempt 2 for 01T09:00"),
        ("a shutdown doesn't", &[new, first(Interrupted), first(Stopped)], nine, "01T09:01", "attempt 2 for 01T09:00"),
        ("the last attempt gives up", &[new, first(Interrupted), first(Failed)], nine, "02T08:59", "wait"),
        ("until the next time", &[new, first(Interrupted), first(Failed)], nine, "02T09:00", "attempt 1 for 02T09:00"),
        ("a request has fresh attempts", &[new, first(Interrupted), first(Failed), Request("01T09:00")], nine, "01T09:00", "request 1 for 01T09:00"),
        ("a request repeats a success", &[new, first(Succeeded), Request("01T10:00")], nine, "01T10:00", "request 1 for 01T09:00"),
        ("and so do its retries", &[new, first(Succeeded), Request("01T10:00"), Run(nine, "01T10:00", Failed)], nine, "01T10:01", "request 2 for 01T09:00"),
        ("two requests give one run", &[new, Request("01T08:01"), Request("01T08:01"), Run(nine, "01T08:02", Succeeded)], nine, "01T08:03", "wait"),
        ("which replaces no due time", &[new, Request("01T08:01"), Run(nine, "01T08:02", Succeeded)], nine, "01T09:00", "attempt 1 for 01T09:00"),
        ("a changed schedule waits", &[new, first(Succeeded), Deploy(ten, "01T15:00")], ten, "01T15:00", "wait"),
        ("so does one that returns", &[new, Deploy(monthly, "01T10:00"), Deploy(nine, "09T12:00")], nine, "09T12:00", "wait"),
        ("and a third one", &[new, Deploy(monthly, "01T10:00"), Deploy(ten, "09T12:00")], ten, "09T12:00", "wait"),
        ("the old one's last run is no change", &[new, Deploy(ten, "01T08:59"), first(Succeeded), Deploy(ten, "01T10:05")], ten, "01T10:05", "attempt 1 for 01T10:00"),
        ("nor is a removed canary", &[Deploy(ten, "01T07:00"), new, Run(ten, "01T10:00", Succeeded), Deploy(ten, "02T11:00")], ten, "02T11:00", "attempt 1 for 02T10:00"),
        ("two calendars share a time's attempts", &[new, Deploy(weekdays, "01T08:30"), first(Interrupted), Run(weekdays, "01T09:00", Failed)], nine, "01T12:00", "wait"),
        ("two periods keep their own", &[Run(daily, "01T08:00", Failed), Run(hourly, "01T08:00", Failed)], daily, "01T08:30", "wait"),
        ("and their own backoff", &[Run(hourly, "01T08:00", Failed), Run(daily, "01T08:00", Failed)], hourly, "01T08:00:30", "wait until 01T08:01:00"),
        ("a slow clock leaves a period whose successor has begun", &[Run(hourly, "01T09:00", Failed)], hourly, "01T08:59", "wait"),
        ("also if it is two periods behind", &[Deploy(minutely, "01T08:00"), Run(minutely, "01T08:05", Failed)], minutely, "01T08:03:50", "wait"),
        ("but it serves a request", &[new, first(Succeeded), Request("01T01:00")], nine, "01T01:00", "request 1 for 01T09:00"),
        ("a clock that was far ahead doesn't stop `every`", &[Run(hourly, "20T09:00", Succeeded)], hourly, "01T08:00", "attempt 1 for 01T08:00"),
        ("or a calendar", &[new, Run(nine, "20T09:00", Succeeded), Deploy(nine, "01T08:30")], nine, "01T09:00", "attempt 1 for 01T09:00"),
        ("after a loss, each instance gets its turn", &[new, Loss("01T09:00:10")], nine, "01T09:01", "wait until 01T09:01:25"),
        ("which delays no later time", &[new, Loss("01T08:59:50")], nine, "01T09:00", "attempt 1 for 01T09:00"),
    ];
    for (name, history, rule, now, expected) in cases {
        let mut status = replay(history);
        rule.register(&mut status, at(now), false);
        assert_eq!(describe(rule.decide(&status, at(now))), *expected, "{name}");
    }
}

#[test]
#[rustfmt::skip]
fn the_alerts_deadline_follows_the_first_due_time_without_a_success() {
    let weekdays = &Rule::new(cron("0 9 * * MON-FRI"), Some(2));
    let minutely = &Rule::new(cron("* * * * *"), Some(1));
    let new = Deploy(weekdays, "04T12:00");
    let friday = |state| Run(weekdays, "05T09:00", state);
    let cases: &[(&str, &[Event<'_>], &Rule, &str)] = &[
        ("a new job", &[new], weekdays, "05T10:00"),
        ("a weekend", &[new, friday(Succeeded)], weekdays, "08T10:00"),
        ("a long run", &[new, friday(Running)], weekdays, "07T15:00"),
        ("a retry", &[new, friday(Failed)], weekdays, "05T10:00"),
        ("giving up", &[new, friday(Interrupted), friday(Failed)], weekdays, "05T09:10"),
        ("a failed request", &[new, friday(Succeeded), Request("05T12:00"), Run(weekdays, "05T12:00", Failed)], weekdays, "08T10:00"),
        ("a failure at each time", &[Deploy(minutely, "01T08:00"), Run(minutely, "01T08:01", Failed), Run(minutely, "01T08:30", Running)], minutely, "01T08:11"),
    ];
    for (name, history, rule, expected) in cases {
        assert_eq!(rule.alert_deadline(&replay(history)), Some(at(expected)), "{name}");
    }
}

#[test]
fn only_its_own_token_ends_a_run() {
    let rule = &Rule::new(every(HOUR), None);
    let mut status = replay(&[
        Run(rule, "01T08:00", Interrupted),
        Run(rule, "01T08:01", Running),
    ]);
    let before = status.clone();
    let late = Ending {
        token: 1,
        state: Succeeded,
        time: at("01T08:02"),
        retry_at: None,
    };
    rule::end(&mut status, late);
    assert!(!rule::settle(&mut status, Some(1), true));
    assert_eq!(status, before);
}

#[test]
fn a_request_to_a_restored_snapshot_survives_the_newer_status() {
    let rule = &Rule::new(cron("0 9 * * *"), Some(1));
    let new = Deploy(rule, "01T08:00");
    let mut snapshot = replay(&[new]);
    rule::request(&mut snapshot, at("01T09:05"));
    let seen = replay(&[new, Run(rule, "01T09:00", Succeeded)]);
    let merged = rule::merge(Some(&snapshot), Some(&seen), at("01T09:06"));
    assert!(merged.has_request());
    assert_eq!(merged.run, seen.run);
}

#[test]
fn a_lost_end_is_written_back_over_the_interruption_that_its_loss_has_caused() {
    let rule = &Rule::new(every(HOUR), Some(1));
    let ended = replay(&[Run(rule, "01T08:00", Succeeded)]);
    let mut settled = replay(&[Run(rule, "01T08:00", Interrupted)]);
    settled.version += 1;
    for (stored, seen) in [(&settled, &ended), (&ended, &settled)] {
        assert_eq!(
            rule::merge(Some(stored), Some(seen), at("01T08:01")).run,
            ended.run
        );
    }
}

#[test]
fn a_status_keeps_the_fields_of_a_later_release() {
    let rule = &Rule::new(every(HOUR), None);
    let status = replay(&[Run(rule, "01T08:00", Running)]);
    let text = String::from_utf8(status.to_result().to_vec()).unwrap();
    let later = text.replace('{', r#"{"later":[1],"#);
    let mut status = Status::parse(&later.as_bytes().into()).unwrap();
    assert!(rule::settle(&mut status, Some(1), false));
    rule.register(&mut status, at("01T08:01"), true);
    let text = String::from_utf8(status.to_result().to_vec()).unwrap();
    assert_eq!(text.matches(r#""later":[1]"#).count(), 4, "{text}");
}
