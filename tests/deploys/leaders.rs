//! `LockManager::leader` in virtual time, where every moment is exact.

use std::future::{pending, ready};
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{HeldLock, LockManager};
use tests::{logs, timing};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::jobs::{Failure, Journal, warnings, work};
use crate::serve::idle_server;

const SECOND: Duration = Duration::from_secs(1);
const BUDGET: Duration = Duration::from_secs(20);

/// Queues an instance whose steps take 4 s. The task returns whether its future has returned `Ok`.
async fn spawn_leader(
    process: &TestLocks,
    key: &'static str,
    journal: &Journal,
) -> JoinHandle<bool> {
    let journal = journal.clone();
    let leader = process.manager().leader(key);
    let leader = leader.run(move |_| work(journal.clone(), 4));
    let task = tokio::spawn(async { leader.await.is_ok() });
    sleep(SECOND / 100).await;
    task
}

#[tokio::test(start_paused = true)]
async fn at_a_shutdown_the_step_finishes_and_the_next_leads_at_once() {
    let first = TestLocks::new();
    let ours = Journal::new();
    let theirs = Journal::new();
    let leader = spawn_leader(&first, "leader:deployed", &ours).await;
    spawn_leader(&first.another_process(), "leader:deployed", &theirs).await;
    let serving = first
        .manager()
        .serve(sleep(SECOND * 5), BUDGET, idle_server);
    serving.await.unwrap();
    assert_eq!(ours.seconds_of("end"), [4, 8]);
    let count = |words| {
        let notices = logs::notices_about("key=leader:deployed");
        notices.iter().filter(|line| line.contains(words)).count()
    };
    assert_eq!(count("stepped down"), 1);
    assert!(leader.await.unwrap());
    sleep(SECOND).await;
    assert_eq!(theirs.seconds_of("start"), [8]);
    assert_eq!(count("now the leader"), 2);
    assert_eq!(warnings("leader:deployed", ""), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn without_a_timeout_a_step_is_never_cancelled() {
    let process = TestLocks::new();
    let journal = Journal::new();
    let own = journal.clone();
    let leader = process.manager().leader("leader:unlimited");
    tokio::spawn(leader.run(move |_| work(own.clone(), 3_600)));
    sleep(SECOND * 3_601).await;
    assert_eq!(journal.seconds_of("end"), [3_600]);
    assert_eq!(warnings("leader:unlimited", ""), [""; 0]);
}

async fn fail(way: &str, lock: HeldLock) -> Result<(), Failure> {
    sleep(SECOND).await;
    match way {
        "no feed" => Err(way.into()),
        "in the step" => panic!("{way}"),
        "no longer holds its lock" => Ok(lock.release().await?),
        _ => pending().await,
    }
}

#[tokio::test(start_paused = true)]
async fn after_any_failure_the_next_leads_and_this_instance_queues_again() {
    for (key, way, takeover) in [
        ("leader:error", "no feed", 1),
        ("leader:panic", "in the step", 1),
        ("leader:closure", "in the closure", 0),
        ("leader:released", "no longer holds its lock", 1),
        ("leader:hung", "raise `timeout`", 14),
    ] {
        let first = TestLocks::new();
        let ours = Journal::new();
        let theirs = Journal::new();
        let own = ours.clone();
        let leader = first.manager().leader(key).timeout(SECOND * 14);
        let leader = tokio::spawn(leader.run(move |lock| {
            own.add("start");
            assert!(way != "in the closure", "{way}");
            fail(way, lock)
        }));
        sleep(SECOND / 100).await;
        let next = spawn_leader(&first.another_process(), key, &theirs).await;
        sleep(SECOND * (takeover + 2)).await;
        assert_eq!(theirs.seconds_of("start"), [u64::from(takeover)], "{way}");
        assert!(matches!(&warnings(key, "")[..], [line] if line.contains(way)));
        next.abort();
        sleep(SECOND * 5 / 2).await;
        assert_eq!(ours.seconds_of("start"), [0, u64::from(takeover) + 4]);
        leader.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_loses_its_lock_is_cancelled_and_leads_again_after_the_outage() {
    let process = TestLocks::new();
    let journal = Journal::new();
    spawn_leader(&process, "leader:cut", &journal).await;
    process.cut();
    sleep(SECOND * 200).await;
    assert_eq!(journal.seconds_of("end").last(), Some(&28));
    assert_eq!(warnings("leader:cut", "leader failed").len(), 1);
    assert_eq!(warnings("leader:cut", "can't get its lock").len(), 1);
    process.heal();
    sleep(SECOND * 10).await;
    assert!(journal.seconds_of("end").last() > Some(&200));
}

#[tokio::test(start_paused = true)]
async fn a_follower_leaves_the_queue_at_the_signal_and_when_it_is_dropped() {
    let process = TestLocks::new();
    spawn_leader(&process, "leader:followed", &Journal::new()).await;
    let journal = Journal::new();
    let stopping = process.another_process();
    let stopped = spawn_leader(&stopping, "leader:followed", &journal).await;
    let dropped = spawn_leader(&process.another_process(), "leader:followed", &journal).await;
    let waiters = async || {
        let snapshot = process.manager().snapshot("leader:followed").await;
        snapshot.unwrap().waiting.len()
    };
    assert_eq!(waiters().await, 2);
    dropped.abort();
    let worker = async |_stop| stopped.await.map(|is_ok| assert!(is_ok));
    let serving = stopping.manager().serve(ready(()), BUDGET, worker);
    serving.await.unwrap();
    journal.add("exit");
    assert_eq!(journal.seconds_of("exit"), [0]);
    sleep(SECOND / 10).await;
    assert_eq!(waiters().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_follower_outlasts_the_managers_wait_and_is_never_reported() {
    let first = TestLocks::with(|builder| builder.warn_after(SECOND)).unwrap();
    let second = first.another_process_with(|builder| builder.wait(SECOND * 2).warn_after(SECOND));
    let journal = Journal::new();
    let leader = spawn_leader(&first, "leader:patient", &Journal::new()).await;
    spawn_leader(&second.unwrap(), "leader:patient", &journal).await;
    sleep(SECOND * 61).await;
    leader.abort();
    sleep(SECOND * 5).await;
    assert_eq!(journal.seconds_of("start"), [64]);
    assert_eq!(warnings("leader:patient", ""), [""; 0]);
}

#[tokio::test]
async fn a_step_that_never_waits_does_not_starve_the_signal() {
    let locks = LockManager::memory();
    let (stepped, mut steps) = tokio::sync::watch::channel(0);
    let worker = locks.leader("leader:busy").run(move |_| {
        stepped.send_modify(|count| *count += 1);
        ready((*stepped.borrow() < 100_000).then_some(()).ok_or("starved"))
    });
    let signal = async { steps.wait_for(|count| *count > 10).await.map(drop) };
    logs::listen();
    locks.serve(signal, BUDGET, |_stop| worker).await.unwrap();
    assert_eq!(warnings("leader:busy", ""), [""; 0]);
}

#[tokio::test]
async fn a_leader_that_can_never_lead_returns_and_logs_an_error() {
    logs::listen();
    let locks = LockManager::memory();
    let only_within = LockManager::without_storage("billing", "test").unwrap();
    let leader = || locks.leader("leader:invalid");
    for (leader, words) in [
        (leader().timeout(Duration::ZERO), "timeout is zero"),
        (leader().lease(Duration::MAX), "the lease must be between"),
        (locks.leader(""), "invalid lock key"),
        (only_within.leader("leader:invalid"), "has no backend"),
    ] {
        let leader = leader.run(|_| ready(Err("it has led")));
        let error = timing::soon(words, leader).await.unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
        assert_eq!(logs::warnings_about(&[&error]).len(), 1);
    }
}
