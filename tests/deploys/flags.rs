//! `LeaderRequest::campaign`, mostly in virtual time, where every moment is exact.

use std::time::Duration;

use futures_util::FutureExt;
use lockruntime::testing::TestLocks;
use lockruntime::{Leadership, LockManager};
use tests::{logs, timing};
use tokio::runtime::Builder;
use tokio::time::{Instant, advance, sleep};

use crate::jobs::{Failure, Journal, warnings};
use crate::terms::invalid_requests;

const SECOND: Duration = Duration::from_secs(1);
const BUDGET: Duration = Duration::from_secs(20);

async fn campaign(process: &TestLocks, key: &'static str) -> Leadership {
    logs::listen();
    let leadership = process.manager().leader(key).campaign().unwrap();
    sleep(SECOND / 100).await;
    leadership
}

async fn next_change(leadership: &mut Leadership) -> Option<bool> {
    let change = tokio::time::timeout(SECOND * 100, leadership.changed());
    change.await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn one_instance_leads_until_its_last_handle_is_dropped() {
    let process = TestLocks::new();
    let first = campaign(&process, "flag:dropped").await;
    let mut second = campaign(&process.another_process(), "flag:dropped").await;
    let clone = first.clone();
    let token = first.fencing_token().unwrap();
    drop(first);
    sleep(SECOND * 3_600).await;
    assert_eq!(clone.fencing_token(), Some(token));
    assert!(!second.is_leader());
    assert_eq!(second.changed().now_or_never(), None);
    drop(clone);
    sleep(SECOND / 100).await;
    assert!(second.fencing_token().unwrap() > token);
    assert_eq!(warnings("flag:dropped", ""), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_lowers_the_flag_and_ends_every_wait_but_keeps_the_lock_for_the_handle() {
    let process = TestLocks::new();
    let mut leader = campaign(&process, "flag:deployed").await;
    let mut follower = campaign(&process, "flag:deployed").await;
    let mut next = campaign(&process.another_process(), "flag:deployed").await;
    assert_eq!(next_change(&mut leader).await, Some(true));
    // No other task runs before the next await, so nothing has been released yet.
    process.manager().shutdown(BUDGET).now_or_never();
    assert!(!leader.is_leader());
    assert!(!next.is_leader());
    assert_eq!(next_change(&mut leader).await, Some(false));
    for _ in 0..2 {
        assert_eq!(next_change(&mut leader).await, None);
        assert_eq!(next_change(&mut follower).await, None);
    }
    sleep(BUDGET / 2).await;
    assert!(!next.is_leader());
    drop(leader);
    assert_eq!(next_change(&mut next).await, Some(true));
    assert_eq!(warnings("flag:deployed", ""), [""; 0]);

    let mut late = campaign(&process, "flag:deployed").await;
    assert_eq!(next_change(&mut late).await, None);
}

#[tokio::test(start_paused = true)]
async fn the_loop_over_changes_ends_a_deploy_at_once() {
    let process = TestLocks::new();
    let mut leadership = campaign(&process, "flag:followed").await;
    let reader = tokio::spawn(async move {
        let mut changes = Vec::new();
        while let Some(is_leader) = leadership.changed().await {
            changes.push(is_leader);
        }
        changes
    });
    sleep(SECOND).await;
    let start = Instant::now();
    process.manager().shutdown(BUDGET).await;
    assert!(start.elapsed() < SECOND);
    assert_eq!(reader.await.unwrap(), [true, false]);
    assert_eq!(warnings("flag:followed", ""), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_handle_that_outlives_the_budget_loses_its_lock_and_is_told_to_resign() {
    let process = TestLocks::new();
    let _forgotten = campaign(&process, "flag:forgotten").await;
    let mut next = campaign(&process.another_process(), "flag:forgotten").await;
    process.manager().shutdown(BUDGET).await;
    assert_eq!(warnings("flag:forgotten", "call its `resign`").len(), 1);
    let change = tokio::time::timeout(SECOND, next.changed()).await;
    assert_eq!(change, Ok(Some(true)));
}

#[tokio::test(start_paused = true)]
async fn after_a_pause_beyond_the_lease_the_flag_is_false_before_any_task_has_run() {
    let process = TestLocks::new();
    let leadership = campaign(&process, "flag:paused").await;
    // This moves the clock without running any task.
    advance(SECOND * 29).now_or_never();
    assert!(leadership.is_leader());
    advance(SECOND).now_or_never();
    assert!(!leadership.is_leader());
    assert_eq!(leadership.fencing_token(), None);
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_lowers_the_flag_until_the_instance_leads_again() {
    let process = TestLocks::new();
    let mut leadership = campaign(&process, "flag:cut").await;
    assert_eq!(next_change(&mut leadership).await, Some(true));
    let token = leadership.fencing_token();
    let journal = Journal::new();
    process.cut();
    assert_eq!(next_change(&mut leadership).await, Some(false));
    journal.add("lost");
    assert_eq!(journal.seconds_of("lost"), [30]);
    process.heal();
    assert_eq!(next_change(&mut leadership).await, Some(true));
    assert!(leadership.fencing_token() > token);
    assert_eq!(warnings("flag:cut", "leader failed").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_gets_false_between_two_terms() {
    let process = TestLocks::new();
    let mut leadership = campaign(&process, "flag:missed").await;
    process.cut();
    sleep(SECOND * 40).await;
    assert_eq!(leadership.changed().now_or_never(), Some(Some(false)));
    process.heal();
    assert_eq!(next_change(&mut leadership).await, Some(true));
    process.forget("flag:missed");
    sleep(SECOND * 40).await;
    assert_eq!(leadership.changed().now_or_never(), Some(Some(false)));
    assert_eq!(leadership.changed().now_or_never(), Some(Some(true)));
    assert_eq!(leadership.changed().now_or_never(), None);
}

#[tokio::test(start_paused = true)]
async fn a_clone_reports_a_term_that_its_original_has_seen() {
    let mut original = campaign(&TestLocks::new(), "flag:cloned").await;
    assert_eq!(next_change(&mut original).await, Some(true));
    assert_eq!(original.clone().changed().now_or_never(), Some(Some(true)));
    assert_eq!(original.changed().now_or_never(), None);
}

async fn resign(leadership: &Leadership) {
    let resigned = tokio::time::timeout(SECOND * 100, leadership.resign());
    resigned.await.unwrap();
}

/// How many tickets hold the key, and how many wait for it.
async fn count_tickets(observer: &TestLocks, key: &str) -> (usize, usize) {
    let snapshot = observer
        .manager()
        .snapshot(lockruntime::raw(key))
        .await
        .unwrap();
    (snapshot.held.iter().count(), snapshot.waiting.len())
}

#[tokio::test(start_paused = true)]
async fn resign_ends_the_election_for_all_clones_and_waits_for_the_release() {
    let observer = TestLocks::new();
    let process = observer.another_process();
    let leadership = campaign(&process, "flag:resigned").await;
    let mut clone = leadership.clone();
    assert_eq!(next_change(&mut clone).await, Some(true));
    process.slow_down(SECOND / 10);
    let resign_and_look = async |handle| {
        resign(handle).await;
        count_tickets(&observer, "flag:resigned").await
    };
    let tickets = tokio::join!(resign_and_look(&leadership), resign_and_look(&clone));
    assert_eq!(tickets, ((0, 0), (0, 0)));
    assert_eq!(next_change(&mut clone).await, Some(false));
    assert_eq!(next_change(&mut clone).await, None);
    assert_eq!(leadership.resign().now_or_never(), Some(()));
    assert_eq!(warnings("flag:resigned", ""), [""; 0]);

    let mut again = campaign(&process, "flag:resigned").await;
    assert_eq!(next_change(&mut again).await, Some(true));
    assert!(!leadership.is_leader());
}

#[tokio::test(start_paused = true)]
async fn resign_lowers_the_flag_first_and_goes_on_if_its_future_is_dropped() {
    let process = TestLocks::new();
    let leadership = campaign(&process, "flag:hasty").await;
    let mut next = campaign(&process.another_process(), "flag:hasty").await;
    // No other task runs before the next await, so nothing has been released yet.
    assert_eq!(leadership.resign().now_or_never(), None);
    assert!(!leadership.is_leader());
    assert_eq!(next_change(&mut next).await, Some(true));
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_resigns_has_left_the_queue_and_disturbs_no_other_candidate() {
    let observer = TestLocks::new();
    let process = observer.another_process();
    let leader = campaign(&process, "flag:follower").await;
    let follower = campaign(&process, "flag:follower").await;
    let _patient = campaign(&process, "flag:follower").await;
    process.slow_down(SECOND / 10);
    resign(&follower).await;
    assert_eq!(count_tickets(&observer, "flag:follower").await, (1, 1));
    assert!(leader.is_leader());
}

#[tokio::test(start_paused = true)]
async fn resign_leaves_no_lock_at_any_moment_of_the_first_request() {
    for millis in [0, 50, 100, 150] {
        let observer = TestLocks::new();
        let process = observer.another_process();
        process.slow_down(SECOND / 10);
        let leadership = process.manager().leader("flag:early").campaign().unwrap();
        sleep(Duration::from_millis(millis)).await;
        resign(&leadership).await;
        // This is like an exit: only the requests that are on their way still arrive.
        process.cut();
        sleep(SECOND).await;
        let tickets = count_tickets(&observer, "flag:early").await;
        assert_eq!(tickets, (0, 0), "{millis}");
    }
}

#[tokio::test(start_paused = true)]
async fn in_an_outage_resign_returns_after_the_release_timeout_and_the_release_goes_on() {
    let observer = TestLocks::new();
    let process = observer.another_process();
    let leader = campaign(&process, "flag:outage").await;
    let follower = campaign(&process, "flag:outage").await;
    process.cut();
    for candidate in [&leader, &follower] {
        let start = Instant::now();
        resign(candidate).await;
        assert_eq!(start.elapsed().as_secs(), 1);
    }
    process.heal();
    sleep(SECOND).await;
    assert_eq!(count_tickets(&observer, "flag:outage").await, (0, 0));
}

#[tokio::test(start_paused = true)]
async fn resign_returns_after_a_shutdown_even_if_that_could_not_release() {
    let process = TestLocks::new();
    let leader = campaign(&process, "flag:late").await;
    let follower = campaign(&process, "flag:late").await;
    process.cut();
    process.manager().shutdown(SECOND / 10).await;
    let start = Instant::now();
    resign(&leader).await;
    resign(&follower).await;
    assert!(start.elapsed() <= SECOND, "one release timeout at most");
}

/// The guide's loop.
async fn evict_as_leader(locks: LockManager, journal: Journal) -> Result<(), Failure> {
    let evict_expired = || async { journal.add("evict") };
    // Begin background.md
    let leadership = locks.leader("leader:cache").campaign()?;
    while !locks.is_shutting_down() {
        if leadership.is_leader() {
            evict_expired().await;
        }
        sleep(Duration::from_secs(1)).await;
    }
    leadership.resign().await; // the next instance leads at once
    // End background.md
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_guides_loop_works_on_one_instance_and_moves_at_a_deploy() {
    let first = TestLocks::new();
    let second = first.another_process();
    let ours = Journal::new();
    let theirs = Journal::new();
    let leader = tokio::spawn(evict_as_leader(first.manager().clone(), ours.clone()));
    sleep(SECOND / 10).await;
    tokio::spawn(evict_as_leader(second.manager().clone(), theirs.clone()));
    let serving = first
        .manager()
        .serve(sleep(SECOND * 5 / 2), BUDGET, |_stop| {
            leader.map(Result::unwrap)
        });
    serving.await.unwrap();
    sleep(SECOND * 3 / 2).await;
    assert_eq!(ours.seconds_of("evict"), [1, 2]);
    assert_eq!(theirs.seconds_of("evict"), [3, 4]);
}

#[tokio::test]
async fn a_campaign_that_can_never_lead_fails_at_once() {
    logs::listen();
    let locks = LockManager::memory();
    let name = "";
    let without_name = lockruntime::key!("flag:<name>");
    let others = [
        (
            locks.leader("flag:invalid").timeout(SECOND),
            "use `run_term`",
        ),
        (locks.leader(without_name), "invalid lock key"),
    ];
    for (request, words) in invalid_requests("flag:invalid").into_iter().chain(others) {
        let error = request.campaign().unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(warnings("flag:invalid", "can't run").len(), 5);
}

#[test]
fn outside_a_runtime_a_campaign_asks_for_one() {
    let error = LockManager::memory().leader("flag:no-runtime").campaign();
    assert!(error.unwrap_err().to_string().contains("tokio runtime"));
}

#[test]
#[should_panic(expected = "timers are disabled")]
fn without_timers_a_campaign_panics_in_its_caller() {
    let runtime = Builder::new_current_thread().build().unwrap();
    let _entered = runtime.enter();
    drop(LockManager::memory().leader("flag:no-timers").campaign());
}

#[test]
fn the_end_of_its_runtime_ends_the_election_and_frees_the_key() {
    let build = || Builder::new_current_thread().enable_time().build().unwrap();
    let locks = LockManager::memory();
    let lead = async || {
        let request = locks.leader("flag:runtime").lease(timing::timeout() * 2);
        let mut leadership = request.campaign().unwrap();
        assert_eq!(
            timing::soon("it leads", leadership.changed()).await,
            Some(true)
        );
        leadership
    };
    let mut former = build().block_on(lead());
    assert!(!former.is_leader());
    assert_eq!(former.changed().now_or_never(), Some(Some(false)));
    assert_eq!(former.changed().now_or_never(), Some(None));
    assert_eq!(former.resign().now_or_never(), Some(()));
    drop(build().block_on(lead()));
}
