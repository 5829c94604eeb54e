//! A fault at each request of a run, and random histories of many faults.

use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::super::unix_time;
use super::world::{Call, Outcome, SKEWED_CLOCKS, World};
use super::{MINUTE, SECOND, berlin, cron, every};
use crate::background::JobState;
use crate::os::clock::sleep;

/// How long each request takes, so that a fault can fall between any two.
const LATENCY: Duration = Duration::from_millis(10);
const RUN_LENGTH: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Kill,
    Shutdown,
    LostReplies(Duration),
    Outage(Duration),
    Loss,
    Snapshot,
}

/// Hits the first of three instances `delay` after it has begun to start its run at 09:00.
async fn run_with_fault(fault: Fault, delay: Duration, attempts: u32) -> (JobState, Vec<Call>) {
    let mut world = World::at("2027-03-01T08:59");
    world.behave(RUN_LENGTH, true);
    // The other two are a moment later, so they see the first one's lock, or its status.
    world.clocks = [
        unix_time,
        || unix_time() - LATENCY * 2,
        || unix_time() - LATENCY * 5,
    ];
    world.deploy(&cron("0 9 * * *"), Some(attempts)).await;
    for instance in &world.instances {
        instance.process.slow_down(LATENCY);
    }
    let snapshot = world.take_snapshot().await;
    sleep(berlin("2027-03-01T09:00") + delay - unix_time()).await;
    let first = world.instances.first().unwrap().process.clone();
    match fault {
        Fault::Kill => world.kill(0),
        Fault::Shutdown => world.shut_down(0).await,
        Fault::LostReplies(time) => {
            first.lose_replies();
            sleep(time).await;
            first.heal();
        }
        Fault::Outage(time) => {
            first.cut();
            sleep(time).await;
            first.heal();
        }
        Fault::Loss => world.restart_backend(None).await,
        Fault::Snapshot => world.restart_backend(Some(&snapshot)).await,
    }
    sleep(MINUTE * 6).await;
    (world.status().await.state, world.finish())
}

#[tokio::test(start_paused = true)]
async fn a_fault_at_any_request_of_a_run_neither_repeats_nor_hides_it() {
    for fault in [
        Fault::Kill,
        Fault::Shutdown,
        Fault::LostReplies(SECOND * 2),
        Fault::LostReplies(SECOND * 45),
        Fault::Outage(SECOND * 2),
        Fault::Outage(SECOND * 45),
        Fault::Loss,
        Fault::Snapshot,
    ] {
        for step in 0..22 {
            let delay = LATENCY / 2 * step;
            let (state, mut calls) = run_with_fault(fault, delay, 1).await;
            let context = format!("{fault:?} after {delay:?}: {state:?}, {calls:?}");
            calls.retain(|call| call.outcome != Outcome::Stopped);
            let outcomes: Vec<_> = calls.iter().map(|call| call.outcome).collect();
            match (state, &outcomes[..]) {
                (JobState::Succeeded, [Outcome::Succeeded]) => {}
                // The kill has used the only attempt, before, during or just after the call.
                (JobState::Interrupted, [] | [_]) if fault == Fault::Kill => {}
                // The run has lost its lock with the backend's data.
                (JobState::Failed, [Outcome::Dropped])
                    if matches!(fault, Fault::Loss | Fault::Snapshot) => {}
                _ => panic!("{context}"),
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn with_a_second_attempt_a_run_succeeds_after_a_kill_at_any_request() {
    for step in 0..22 {
        let (state, calls) = run_with_fault(Fault::Kill, LATENCY / 2 * step, 2).await;
        assert_eq!(state, JobState::Succeeded, "{step}: {calls:?}");
        assert!(calls.len() <= 2, "{step}: {calls:?}");
    }
}

const PERIOD: Duration = Duration::from_mins(10);
const PERIODS: u32 = 8;

/// Lets three instances live through random faults, and checks each period's calls.
async fn check_history(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let schedule = if random.random() {
        cron("*/10 * * * *")
    } else {
        every(PERIOD)
    };
    let attempts = random.random_range(1..=3);
    let has_requests = random.random();
    let mut world = World::at("2027-03-01T07:55");
    world.clocks = SKEWED_CLOCKS;
    world.behaviour = Arc::new(move |index| {
        let mut random = StdRng::seed_from_u64(seed << 16 | index as u64);
        (SECOND * random.random_range(0..90), random.random())
    });
    world.deploy(&schedule, Some(attempts)).await;
    let mut clocks = SKEWED_CLOCKS.to_vec();
    let mut kills = Vec::new();
    let mut requests = Vec::new();
    let first = berlin("2027-03-01T08:00");
    while unix_time() < first + PERIOD * PERIODS {
        // Half of the faults aim at the moment in which the fastest clock starts a period.
        let now = unix_time() + MINUTE / 2;
        let until_due = schedule.period_at(now).next_due - now;
        let mut pause = SECOND * random.random_range(1..120);
        if pause > until_due && random.random() {
            pause = until_due + LATENCY / 2 * random.random_range(0..12);
        }
        for instance in &world.instances {
            instance.process.slow_down(LATENCY);
        }
        sleep(pause).await;
        let index = random.random_range(0..3);
        let process = world.instances.get(index).unwrap().process.clone();
        match random.random_range(0..5) {
            0 => {
                kills.push(unix_time());
                world.kill(index);
            }
            1 => world.shut_down(index).await,
            2 if has_requests => {
                requests.push(unix_time());
                world.request().await;
            }
            fault => {
                if fault == 3 {
                    process.cut();
                } else {
                    process.lose_replies();
                }
                sleep(SECOND * random.random_range(1..45)).await;
                process.heal();
            }
        }
        if world.instances.len() < 3 {
            let clock = clocks.remove(index);
            clocks.push(clock);
            world.start(&schedule, Some(attempts), clock);
        }
    }
    sleep(MINUTE * 4).await;
    let calls = world.finish();
    let context = format!("seed {seed}, {schedule}, {attempts} attempts: {calls:#?}");
    assert!(calls.is_sorted_by_key(|call| call.period), "{context}");
    for due in (0..PERIODS).map(|index| first + PERIOD * index) {
        let number = schedule.period_at(due).number;
        let starts = calls.iter().filter(|call| call.period == number);
        let counted = starts.clone().filter(|it| it.outcome != Outcome::Stopped);
        // A request can wait for a run, a lease and a poll, and clocks move a period's borders.
        let count_since = |times: &[Duration], start| {
            let is_near = |time: &&Duration| (start..due + PERIOD + MINUTE).contains(*time);
            times.iter().filter(is_near).count()
        };
        let allowed = attempts as usize * (1 + count_since(&requests, due - MINUTE * 4));
        assert!(counted.count() <= allowed, "period {number} of {context}");
        let is_excused = count_since(&kills, due - MINUTE) >= attempts as usize;
        assert!(
            starts.count() > 0 || is_excused,
            "period {number} of {context}"
        );
    }
    for request in requests {
        let is_served = calls.iter().any(|call| call.started >= request);
        let is_excused = kills.iter().any(|kill| *kill >= request);
        assert!(is_served || is_excused, "{request:?} of {context}");
    }
}

#[tokio::test(start_paused = true)]
async fn random_faults_cause_no_overlap_no_extra_start_and_no_missed_time() {
    for seed in 0..::tests::timing::times(24, 1_000) as u64 {
        check_history(seed).await;
    }
}
