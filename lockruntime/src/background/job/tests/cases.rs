//! Three instances through the changes of the clocks, deploys, kills and lost data.

use std::time::Duration;

use super::super::unix_time;
use super::calendar::{ZONES, list_times};
use super::world::{SKEWED_CLOCKS, World};
use super::{DAY, HOUR, MINUTE, SECOND, cron, cron_in, every};
use crate::background::JobState;
use crate::os::clock::sleep;

#[tokio::test(start_paused = true)]
async fn a_calendar_waits_at_its_first_deploy_and_follows_summer_time() {
    for (start, expression, hours, expected) in [
        (
            "03-26T15:00",
            "0 9 * * *",
            43,
            &["27T09:00", "28T09:00"][..],
        ),
        ("03-27T23:00", "30 2 * * *", 28, &["28T03:00", "29T02:30"]),
        ("10-30T23:00", "30 2 * * *", 29, &["31T02:30", "01T02:30"]),
        (
            "10-31T01:45",
            "*/30 * * * *",
            3,
            &[
                "31T02:00", "31T02:30", "31T02:00", "31T02:30", "31T03:00", "31T03:30",
            ],
        ),
    ] {
        let mut world = World::at(&format!("2027-{start}"));
        world.deploy(&cron(expression), Some(1)).await;
        sleep(HOUR * hours).await;
        assert_eq!(world.starts(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn three_instances_run_each_night_once_which_the_long_run_checks_for_a_year() {
    let days = ::tests::timing::times(3, 365);
    for (zone, expression, time) in [
        (ZONES[0], "30 2 * * *", (2, 30)),
        (ZONES[1], "0 0 * * *", (0, 0)),
        (ZONES[2], "15 2 * * *", (2, 15)),
    ] {
        let mut expected = list_times(zone, &[time], |_| true);
        expected.truncate(days);
        let schedule = cron_in(expression, zone);
        let mut world = World::at("2026-12-31T00:00");
        // Polling all day would take half an hour. A wrong time in between still shows, because
        // the next instances make it up.
        for due in &expected {
            sleep(Duration::from_secs(*due) - MINUTE * 5 - unix_time()).await;
            world.deploy(&schedule, Some(1)).await;
            sleep(MINUTE * 10).await;
            while !world.instances.is_empty() {
                world.shut_down(0).await;
            }
        }
        let calls = world.finish();
        let starts: Vec<_> = calls.iter().map(|it| it.started.as_secs()).collect();
        assert_eq!(starts, expected, "{zone}");
    }
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_of_all_instances_the_latest_missed_time_runs_once() {
    let mut world = World::at("2027-03-01T08:00");
    world.deploy(&cron("0 9 * * *"), Some(1)).await;
    world.kill_all();
    sleep(DAY * 2 + HOUR * 6).await;
    assert!(world.status().await.is_overdue);
    world.deploy(&cron("0 9 * * *"), Some(1)).await;
    sleep(HOUR).await;
    assert!(!world.status().await.is_overdue);
    assert_eq!(world.starts(), ["03T14:00"]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_or_a_request_that_no_instance_starts_is_overdue() {
    for fails in [true, false] {
        let mut world = World::at("2027-03-01T08:59");
        world.behave(Duration::ZERO, !fails);
        world.deploy(&cron("0 9 1 * *"), Some(3)).await;
        sleep(MINUTE + MINUTE / 2).await;
        world.kill_all();
        if !fails {
            sleep(HOUR).await;
            world.request().await;
        }
        sleep(MINUTE).await;
        assert!(!world.status().await.is_overdue, "{fails}");
        sleep(MINUTE * 2).await;
        assert!(world.status().await.is_overdue, "{fails}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_changed_schedule_waits_for_its_next_time() {
    for (expression, next) in [("0 10 * * *", "02T10:00"), ("0 8 * * *", "02T08:00")] {
        let mut world = World::at("2027-03-01T08:30");
        world.deploy(&cron("0 9 * * *"), Some(1)).await;
        sleep(HOUR * 7).await;
        world.deploy(&cron(expression), Some(1)).await;
        for _ in 0..3 {
            world.shut_down(0).await;
        }
        sleep(HOUR * 19).await;
        assert_eq!(world.starts(), ["01T09:00", next]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_schedule_makes_up_no_time_from_before_its_deploy() {
    let mut world = World::at("2027-03-01T09:30");
    for expression in ["0 9 * * *", "0 9 1 * *", "0 8 * * *", "0 9 * * *"] {
        world.deploy(&cron(expression), Some(1)).await;
        sleep(HOUR).await;
        world.kill_all();
        sleep(DAY * 3).await;
    }
    assert_eq!(world.starts(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_attempts_and_their_backoff_hold_for_all_instances_together() {
    let mut world = World::at("2027-03-01T08:00");
    world.behave(SECOND, false);
    world.deploy(&cron("0 9 * * *"), Some(4)).await;
    sleep(HOUR * 5).await;
    let status = world.status().await;
    assert_eq!(
        (status.state, status.has_given_up),
        (JobState::Failed, true)
    );
    let starts = ["01T09:00", "01T09:01", "01T09:03", "01T09:07"];
    assert_eq!(world.starts(), starts);

    let mut world = World::at("2027-03-01T01:00");
    world.behave(SECOND * 5, false);
    world.deploy(&every(DAY), None).await;
    sleep(DAY - MINUTE * 2).await;
    assert_eq!(world.finish().len(), 19);
}

#[tokio::test(start_paused = true)]
async fn a_kill_uses_an_attempt_and_its_run_does_not_look_alive() {
    for attempts in [1, 2] {
        let mut world = World::at("2027-03-01T08:55");
        world.behave(MINUTE * 10, true);
        world.deploy(&cron("0 9 * * *"), Some(attempts)).await;
        sleep(MINUTE * 10).await;
        assert_eq!(world.status().await.state, JobState::Running);
        world.kill_all();
        sleep(SECOND * 25).await;
        assert_eq!(world.status().await.state, JobState::Unresponsive);
        sleep(SECOND * 10).await;
        let status = world.status().await;
        assert_eq!(status.state, JobState::Interrupted);
        assert_eq!(status.has_given_up, attempts == 1);
        world.deploy(&cron("0 9 * * *"), Some(attempts)).await;
        sleep(HOUR).await;
        assert_eq!(world.finish().len(), attempts as usize);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_stops_for_a_shutdown_uses_no_attempt() {
    let mut world = World::at("2027-03-01T08:59");
    world.behave(MINUTE * 10, true);
    for _ in 0..3 {
        world.start(&cron("0 9 * * *"), Some(1), SKEWED_CLOCKS[1]);
        sleep(MINUTE * 2).await;
        world.shut_down(0).await;
        assert_eq!(world.status().await.state, JobState::Stopped);
    }
    world.deploy(&cron("0 9 * * *"), Some(1)).await;
    sleep(HOUR).await;
    assert_eq!(world.status().await.state, JobState::Succeeded);
    assert_eq!(world.finish().len(), 4);
}

#[tokio::test(start_paused = true)]
async fn clocks_a_minute_apart_give_each_time_one_attempt() {
    for (schedule, count) in [
        (cron("*/5 * * * *"), 6),
        (cron("* * * * *"), 31),
        (every(SECOND * 20), 93),
    ] {
        let mut world = World::at("2027-03-01T08:00:41");
        world.clocks = SKEWED_CLOCKS;
        world.behave(SECOND, false);
        world.deploy(&schedule, Some(1)).await;
        sleep(MINUTE * 30).await;
        let periods: Vec<_> = world.finish().iter().map(|it| it.period).collect();
        assert!(periods.is_sorted_by(|one, next| one < next), "{periods:?}");
        assert!(periods.len() >= count, "{schedule}: {}", periods.len());
    }
}

#[tokio::test(start_paused = true)]
async fn a_backend_that_loses_its_data_each_hour_causes_no_run() {
    for (schedule, expected) in [
        (cron("0 9 * * *"), ["01T09:00", "02T09:00"]),
        (every(DAY), ["01T08:00", "02T01:00"]),
    ] {
        let mut world = World::at("2027-03-01T08:00");
        world.deploy(&schedule, Some(1)).await;
        sleep(MINUTE * 30).await;
        for _ in 0..25 {
            world.restart_backend(None).await;
            sleep(HOUR).await;
        }
        assert_eq!(world.starts(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_only_its_own_instance_has_seen_end_survives_a_loss_or_a_snapshot() {
    for has_snapshot in [false, true] {
        let mut world = World::at("2027-03-01T08:55");
        world.deploy(&cron("0 9 * * *"), None).await;
        let snapshot = world.take_snapshot().await;
        sleep(MINUTE * 5 - SECOND * 15).await;
        for _ in 0..9 {
            let snapshot = has_snapshot.then_some(&snapshot);
            world.restart_backend(snapshot).await;
            sleep(SECOND * 58).await;
        }
        sleep(HOUR).await;
        assert_eq!(world.status().await.state, JobState::Succeeded);
        assert_eq!(world.starts(), ["01T09:00"]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_found_the_lock_busy_does_not_repeat_that_run_from_a_snapshot() {
    for seconds in [4, 10, 20, 60] {
        let mut world = World::at("2027-03-01T08:55");
        world.behave(SECOND / 10, true);
        let schedule = cron(&format!("0/{seconds} * * * * *"));
        for _ in 0..2 {
            world.start(&schedule, Some(1), unix_time);
        }
        sleep(MINUTE - SECOND / 2).await;
        let snapshot = world.take_snapshot().await;
        sleep(SECOND * 7 / 10).await;
        world.restart_backend(Some(&snapshot)).await;
        sleep(MINUTE * 2).await;
        let periods: Vec<_> = world.finish().iter().map(|it| it.period).collect();
        assert!(periods.len() >= 180 / seconds, "{seconds}: {periods:?}");
        assert!(periods.is_sorted_by(|a, b| a < b), "{seconds}: {periods:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_during_a_run_give_one_more() {
    let mut world = World::at("2027-03-01T08:00");
    world.behave(MINUTE * 5, true);
    world.deploy(&cron("0 9 * * *"), Some(1)).await;
    sleep(MINUTE * 10).await;
    for _ in 0..3 {
        world.request().await;
        sleep(SECOND * 100).await;
    }
    sleep(HOUR * 2).await;
    assert_eq!(world.starts(), ["01T08:11", "01T08:16", "01T09:00"]);
}

#[tokio::test(start_paused = true)]
async fn two_schedules_in_a_deploy_do_not_reset_each_others_attempts() {
    let mut world = World::at("2027-03-01T08:05");
    world.behave(SECOND, false);
    world.deploy(&every(DAY), Some(2)).await;
    world.deploy(&every(HOUR), Some(2)).await;
    sleep(MINUTE * 50).await;
    assert_eq!(world.finish().len(), 4);
}
