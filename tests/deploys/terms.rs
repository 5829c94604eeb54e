//! `LeaderRequest::run_term`, mostly in virtual time, where every moment is exact.

use std::future::{pending, ready};
use std::time::Duration;

use futures_util::FutureExt;
use lockruntime::testing::TestLocks;
use lockruntime::{ConfigError, LeaderRequest, LeaderTerm, LockManager};
use tests::{logs, timing};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

use crate::jobs::{Failure, Journal, warnings};
use crate::serve::idle_server;

const SECOND: Duration = Duration::from_secs(1);
const BUDGET: Duration = Duration::from_secs(20);

/// A local of a term, which records when it is dropped.
struct Subscription(Journal);

impl Drop for Subscription {
    fn drop(&mut self) {
        self.0.add("close");
    }
}

/// Sleeps for a minute at a time. When it is asked to stop, it needs two more seconds.
async fn sweep(term: LeaderTerm, journal: Journal) -> Result<(), Failure> {
    journal.add("start");
    let _subscription = Subscription(journal.clone());
    while !term.should_stop() {
        tokio::select! {
            () = term.stop_requested() => {}
            () = sleep(SECOND * 60) => journal.add("sweep"),
        }
    }
    sleep(SECOND * 2).await;
    journal.add("end");
    Ok(())
}

async fn spawn_sweeper(
    process: &TestLocks,
    key: &'static str,
    journal: &Journal,
) -> JoinHandle<Result<(), ConfigError>> {
    let journal = journal.clone();
    let leader = process.manager().leader(key);
    let task = tokio::spawn(leader.run_term(move |term| sweep(term, journal.clone())));
    sleep(SECOND / 100).await;
    task
}

#[tokio::test(start_paused = true)]
async fn a_term_that_sleeps_for_a_minute_stays_the_leader() {
    let first = TestLocks::new();
    let ours = Journal::new();
    let theirs = Journal::new();
    spawn_sweeper(&first, "term:sleeps", &ours).await;
    spawn_sweeper(&first.another_process(), "term:sleeps", &theirs).await;
    sleep(SECOND * 3_601).await;
    assert_eq!(ours.seconds_of("start"), [0]);
    assert_eq!(ours.seconds_of("sweep").len(), 60);
    assert_eq!(theirs.seconds_of("start"), [0; 0]);
    assert_eq!(warnings("term:sleeps", ""), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_or_a_dropped_future_asks_the_term_to_stop_and_waits_for_it() {
    for key in ["term:deployed", "term:dropped"] {
        let first = TestLocks::new();
        let ours = Journal::new();
        let theirs = Journal::new();
        let leader = spawn_sweeper(&first, key, &ours).await;
        spawn_sweeper(&first.another_process(), key, &theirs).await;
        sleep(SECOND * 5).await;
        if key == "term:dropped" {
            leader.abort();
        } else {
            let serving = first.manager().serve(ready(()), BUDGET, idle_server);
            serving.await.unwrap();
            assert_eq!(ours.seconds_of("close"), [7]);
            leader.await.unwrap().unwrap();
        }
        sleep(SECOND * 5).await;
        assert_eq!(ours.seconds_of("end"), [7]);
        assert_eq!(theirs.seconds_of("start"), [7]);
        let snapshot = first.another_process().manager().snapshot(key).await;
        assert!(snapshot.unwrap().waiting.is_empty());
        assert_eq!(warnings(key, ""), [""; 0]);
    }
}

async fn end_term(way: &str, journal: Journal) -> Result<(), Failure> {
    let _subscription = Subscription(journal);
    sleep(SECOND).await;
    match way {
        "ok" => return Ok(()),
        "no feed" => return Err(way.into()),
        "in the term" => panic!("{way}"),
        "no longer holds its lock" => lockruntime::current().unwrap().release().await?,
        _ => {}
    }
    pending().await
}

#[tokio::test(start_paused = true)]
async fn however_a_term_ends_the_next_leads_and_only_a_failure_is_logged() {
    for (key, way, takeover) in [
        ("term:ok", "ok", 1),
        ("term:error", "no feed", 1),
        ("term:panic", "in the term", 1),
        ("term:released", "no longer holds its lock", 1),
        ("term:timeout", "its term was cancelled after 40s", 40),
    ] {
        let first = TestLocks::new();
        let ours = Journal::new();
        let theirs = Journal::new();
        let own = ours.clone();
        let mut request = first.manager().leader(key);
        if key == "term:timeout" {
            request = request.timeout(SECOND * 40);
        }
        let leader = tokio::spawn(request.run_term(move |term| {
            own.add("start");
            let watcher = own.clone();
            tokio::spawn(term.stop_requested().map(move |()| {
                watcher.add(&format!("should stop: {}", term.should_stop()));
            }));
            end_term(way, own.clone())
        }));
        sleep(SECOND / 100).await;
        let next = spawn_sweeper(&first.another_process(), key, &theirs).await;
        sleep(SECOND * (takeover + 2)).await;
        let takeover = u64::from(takeover);
        assert_eq!(ours.seconds_of("close"), [takeover], "{way}");
        assert_eq!(ours.seconds_of("should stop: true"), [takeover], "{way}");
        assert_eq!(theirs.seconds_of("start"), [takeover], "{way}");
        let lines = warnings(key, "");
        assert_eq!(lines.len(), usize::from(way != "ok"), "{lines:?}");
        assert!(lines.iter().all(|line| line.contains(way)), "{lines:?}");
        next.abort();
        sleep(SECOND * 5 / 2).await;
        assert_eq!(ours.seconds_of("start"), [0, takeover + 4]);
        leader.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_hear_of_the_end_of_their_term_before_its_release_has_a_reply() {
    for way in ["ok", "no feed", "in the term"] {
        let process = TestLocks::new();
        let journal = Journal::new();
        let own = journal.clone();
        let leader = process.manager().leader("term:unconfirmed");
        tokio::spawn(leader.run_term(move |term| {
            let watcher = own.clone();
            tokio::spawn(term.stop_requested().map(move |()| watcher.add("told")));
            end_term(way, own.clone())
        }));
        sleep(SECOND / 100).await;
        process.lose_replies();
        sleep(SECOND).await;
        assert_eq!(journal.seconds_of("close"), [1], "{way}");
        assert_eq!(journal.seconds_of("told"), [1], "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_skips_the_cleanup_of_a_term_but_aborts_its_join_set() {
    let process = TestLocks::new();
    let journal = Journal::new();
    let own = journal.clone();
    let leader = process.manager().leader("term:tasks");
    tokio::spawn(leader.run_term(move |term| {
        let journal = own.clone();
        async move {
            let mut tasks = JoinSet::new();
            tasks.spawn(end_term("hang", journal.clone()));
            term.stop_requested().await;
            journal.add("cleanup");
            Ok::<_, Failure>(())
        }
    }));
    sleep(SECOND / 100).await;
    process.cut();
    sleep(SECOND * 299 / 10).await;
    assert_eq!(journal.seconds_of("close"), [30]);
    assert_eq!(journal.seconds_of("cleanup"), [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_lone_instance_starts_its_next_term_a_second_later() {
    let process = TestLocks::new();
    let journal = Journal::new();
    let own = journal.clone();
    tokio::spawn(process.manager().leader("term:lone").run_term(move |_| {
        own.add("start");
        ready(Ok::<_, Failure>(()))
    }));
    sleep(SECOND * 5 / 2).await;
    assert_eq!(journal.seconds_of("start"), [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_term_that_ignores_a_shutdown_is_cancelled_at_the_end_of_the_budget() {
    let process = TestLocks::new();
    let journal = Journal::new();
    let own = journal.clone();
    let leader = process.manager().leader("term:deaf");
    let worker = |_stop| leader.run_term(move |_| end_term("hang", own.clone()));
    let serving = process.manager().serve(sleep(SECOND), BUDGET, worker);
    serving.await.unwrap();
    assert_eq!(journal.seconds_of("close"), [20]);
    assert_eq!(warnings("term:deaf", "leader failed").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_term_that_loses_its_lock_is_dropped_before_the_next_starts() {
    let first = TestLocks::new();
    let ours = Journal::new();
    let theirs = Journal::new();
    spawn_sweeper(&first, "term:cut", &ours).await;
    spawn_sweeper(&first.another_process(), "term:cut", &theirs).await;
    first.cut();
    sleep(SECOND * 299 / 10).await;
    assert_eq!(ours.seconds_of("close"), [30]);
    assert_eq!(theirs.seconds_of("start"), [0; 0]);
    sleep(SECOND * 5).await;
    assert_eq!(ours.seconds_of("end"), [0; 0]);
    assert_eq!(theirs.seconds_of("start").len(), 1);
}

#[tokio::test]
async fn blocking_work_is_told_to_stop_when_the_lock_is_lost() {
    let locks = LockManager::memory();
    let (sender, mut events) = mpsc::unbounded_channel();
    let leader = locks.leader("term:blocking").lease(timing::lease());
    tokio::spawn(leader.run_term(move |term| {
        let sender = sender.clone();
        let owner = lockruntime::current().unwrap().owner_token();
        tokio::task::spawn_blocking(move || {
            sender.send(Some(owner)).ok();
            timing::block_until("it should stop", timing::timeout(), || term.should_stop());
            sender.send(None).ok();
        })
    }));
    let owner = events.recv().await.flatten().unwrap();
    _ = locks.evict("term:blocking", owner).await.unwrap();
    assert_eq!(timing::soon("it stops", events.recv()).await, Some(None));
    locks.shutdown(BUDGET).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_keeps_its_place_despite_the_managers_queue_limits() {
    let first = TestLocks::new();
    let limited = first.another_process_with(|builder| builder.wait(SECOND * 2).max_waiters(0));
    let journal = Journal::new();
    let leader = spawn_sweeper(&first, "term:limits", &Journal::new()).await;
    spawn_sweeper(&limited.unwrap(), "term:limits", &journal).await;
    spawn_sweeper(&first.another_process(), "term:limits", &Journal::new()).await;
    sleep(SECOND * 10).await;
    leader.abort();
    sleep(SECOND * 5).await;
    assert_eq!(journal.seconds_of("start"), [12]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_whose_manager_has_a_wait_still_logs_an_outage() {
    let process = TestLocks::with(|builder| builder.wait(Duration::MAX)).unwrap();
    process.cut();
    spawn_sweeper(&process, "term:outage", &Journal::new()).await;
    sleep(SECOND * 200).await;
    assert_eq!(warnings("term:outage", "can't get its lock").len(), 1);
}

/// Requests that no form of leader accepts, with words of their errors.
pub(crate) fn invalid_requests(key: &'static str) -> [(LeaderRequest, &'static str); 4] {
    let locks = LockManager::memory();
    let only_within = LockManager::without_storage("billing", "test").unwrap();
    [
        (locks.leader(key).timeout(Duration::ZERO), "timeout"),
        (locks.leader(key).lease(Duration::ZERO), "the lease must be"),
        (locks.leader(key).lease(Duration::MAX), "the lease must be"),
        (only_within.leader(key), "has no backend"),
    ]
}

#[tokio::test]
async fn a_term_that_can_never_start_returns_and_logs_an_error() {
    logs::listen();
    for (request, words) in invalid_requests("term:invalid") {
        let leader = request.run_term(|_| ready(Err("it has led")));
        let error = timing::soon(words, leader).await.unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
        assert_eq!(logs::warnings_about(&[&error]).len(), 1);
    }
}
