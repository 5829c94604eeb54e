//! What the log says about a function that didn't finish.

use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use lockruntime::testing::TestLocks;
use lockruntime::{LockError, LockManager, Redact, distributed_lock};
use tests::{logs, timing};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);
const AT_LIMIT: &str = "reached its maximum hold time";
const DROPPED: &str = "was dropped by its caller";
const MARKED: &str = "its key stays marked";
const RERUN: &str = "running the function again";

#[distributed_lock(key = "<key>")]
async fn hang(key: &str) -> Result<(), LockError> {
    pending().await
}

#[distributed_lock(key = "<key>", max_hold = "1s")]
async fn hang_briefly(key: &str) -> Result<(), LockError> {
    pending().await
}

async fn panic_midway() -> Result<(), LockError> {
    tokio::task::yield_now().await;
    panic!("a bug in the function")
}

fn start() -> TestLocks {
    logs::listen();
    TestLocks::new()
}

async fn give_up(locks: &LockManager, call: impl Future) {
    assert!(timeout(5 * SECOND, locks.scope(call)).await.is_err());
}

fn drops_of(key: &str) -> Vec<String> {
    let mut lines = logs::notices_about(key);
    lines.retain(|line| line.contains(DROPPED));
    lines
}

#[track_caller]
fn assert_lines(lines: &[String], phrases: &[&str]) {
    assert_eq!(lines.len(), phrases.len(), "{lines:#?}");
    for (line, phrase) in lines.iter().zip(phrases) {
        assert!(line.contains(phrase), "{phrase}: {lines:#?}");
    }
}

/// Also asserts that no line says that a caller has dropped the function.
#[track_caller]
fn assert_warnings(key: &str, phrases: &[&str]) {
    assert_lines(&logs::warnings_about(&[key]), phrases);
    assert_lines(&drops_of(key), &[]);
}

#[tokio::test(start_paused = true)]
async fn a_limit_that_cancels_a_function_is_one_warning() {
    let process = start();
    let locks = process.manager();
    locks.scope(hang_briefly("cap-named")).await.unwrap_err();
    assert_warnings("cap-named", &["::hang_briefly"]);
    for (key, request) in [
        ("cap-lease", locks.lock("cap-lease").watchdog(false)),
        (
            "cap-list",
            locks.lock_all(["cap-list", "cap-list-2"]).max_hold(SECOND),
        ),
        (
            "cap-background",
            locks
                .lock("cap-background")
                .max_hold(SECOND)
                .release_in_background(),
        ),
    ] {
        let inner_calls = async || tokio::join!(hang(key), hang("cap-inner"));
        locks.scope(request.run(inner_calls)).await.unwrap_err();
        assert_warnings(key, &[AT_LIMIT]);
    }
    assert_warnings("cap-inner", &[]);
}

#[tokio::test]
async fn a_function_that_sees_its_limit_before_the_watchdog_is_a_warning_too() {
    logs::listen();
    let locks = LockManager::memory();
    // On a busy machine, the limit can pass before a function starts, and that is no warning.
    let mut started = 0;
    let deadline = Instant::now() + timing::timeout();
    while started < 20 {
        assert!(Instant::now() < deadline, "only {started} have started");
        let request = locks.lock("cap-busy").max_hold(timing::tick());
        let busy = async || {
            started += 1;
            loop {
                tokio::task::yield_now().await;
            }
        };
        request.run(busy).await.unwrap_err();
    }
    assert_warnings("cap-busy", &[AT_LIMIT; 20]);
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_leaves_a_mark_and_its_rerun_are_one_warning_each() {
    let process = start();
    let locks = process.manager();
    let once = |key| {
        locks
            .lock(key)
            .max_hold(100 * SECOND)
            .once(HOUR)
            .on_interrupted(lockruntime::OnInterrupted::Run)
    };
    let charge = async || {
        lockruntime::start_effect();
        hang("mark-limit-inner").await
    };
    locks
        .scope(once("mark-limit").run(charge))
        .await
        .unwrap_err();
    let panics = AssertUnwindSafe(once("mark-panic").run(panic_midway));
    panics.catch_unwind().await.unwrap_err();
    let outer = once("mark-outer").run(|| hang_briefly("mark-inner"));
    locks.scope(outer).await.unwrap().unwrap_err();
    give_up(locks, once("mark-drop").run(|| hang("mark-drop-inner"))).await;
    let loses = once("mark-loss").run(async || {
        process.cut();
        pending::<Result<(), ()>>().await
    });
    loses.await.unwrap_err();
    process.heal();

    for (key, phrase) in [
        ("mark-limit", AT_LIMIT),
        ("mark-panic", MARKED),
        ("mark-outer", MARKED),
        ("mark-drop", "cancelled before it finished"),
        ("mark-loss", "lock lost"),
    ] {
        once(key)
            .run(async || Ok::<_, ()>(()))
            .await
            .unwrap()
            .unwrap();
        assert_warnings(key, &[phrase, RERUN]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_function_is_logged_once_a_minute_with_its_name_and_the_fix() {
    let process = start();
    let locks = process.manager();
    for id in 0..13 {
        give_up(locks, hang(&format!("gone-{id}"))).await;
    }
    let lines = drops_of("key=gone-");
    assert_lines(&lines, &["key=gone-0 ", "key=gone-12 "]);
    for part in ["::hang", "may still be in flight", "`guide::frameworks`"] {
        assert_lines(&lines, &[part; 2]);
    }
    assert_lines(&logs::warnings_about(&["key=gone-"]), &[]);
}

#[tokio::test(start_paused = true)]
async fn a_name_that_is_given_at_run_time_does_not_escape_the_limit() {
    let process = start();
    let locks = process.manager();
    for (template, name) in [("a", "first"), ("a", "second"), ("b", "third")] {
        let request = locks
            .lock(lockruntime::raw("renamed").template(template))
            .name_of(name);
        give_up(locks, request.run(pending::<()>)).await;
    }
    assert_lines(&drops_of("key=renamed"), &["first", "third"]);
}

#[tokio::test(start_paused = true)]
async fn only_the_outermost_dropped_function_is_logged() {
    let process = start();
    let locks = process.manager();
    // The second time, the limit swallows the outer line, which mustn't reveal the inner one.
    for _ in 0..2 {
        give_up(locks, locks.lock("both-outer").run(|| hang("both-inner"))).await;
    }
    assert_lines(&drops_of("key=both-"), &["both-outer"]);

    // This inner function shares the key, and its caller goes on.
    let outer = locks
        .lock("reentered")
        .run(|| give_up(locks, hang("reentered")));
    outer.await.unwrap();
    assert_lines(&drops_of("key=reentered"), &["::hang"]);

    sleep(60 * SECOND).await;
    give_up(
        locks,
        locks
            .lock("term-outer")
            .endless()
            .run(|| hang("term-inner")),
    )
    .await;
    assert_lines(&drops_of("key=term-"), &["term-inner"]);
}

#[tokio::test(start_paused = true)]
async fn guards_waiters_panics_and_endless_locks_add_no_line() {
    let process = start();
    let locks = process.manager();
    let request = || locks.lock("unlogged");
    let guard = request().max_hold(10 * SECOND).acquire().await.unwrap();
    give_up(locks, hang("unlogged")).await;
    guard.lost().await;
    drop(guard);
    drop(request().acquire().await.unwrap());
    let panics = AssertUnwindSafe(request().run(panic_midway));
    panics.catch_unwind().await.unwrap_err();
    give_up(locks, request().endless().run(pending::<()>)).await;
    for _ in 0..2 {
        let once = request()
            .endless()
            .max_hold(SECOND)
            .once(HOUR)
            .on_interrupted(lockruntime::OnInterrupted::Run);
        once.run(pending::<Result<(), ()>>).await.unwrap_err();
    }
    assert_warnings("unlogged", &[]);
}

#[tokio::test(start_paused = true)]
async fn these_lines_redact_their_keys() {
    logs::listen();
    let process = TestLocks::with(|builder| builder.redact(Redact::VALUES)).unwrap();
    let locks = process.manager();
    give_up(locks, hang("private-value")).await;
    locks
        .scope(hang_briefly("private-value"))
        .await
        .unwrap_err();
    assert_warnings("private-value", &[]);
    assert_lines(&drops_of("key=<key>"), &[DROPPED]);
    assert_lines(&logs::warnings_about(&["key=<key>"]), &[AT_LIMIT]);
}

#[tokio::test(start_paused = true)]
async fn a_healthy_service_with_a_job_a_leader_and_a_deploy_logs_none_of_these() {
    #[distributed_lock(key = "<key>", max_hold = "10s")]
    async fn work(key: &str) -> Result<(), LockError> {
        sleep(3 * SECOND).await;
        Ok(())
    }
    let old = start();
    let new = old.another_process();
    let run_instance = async |locks: &LockManager, lifetime: Duration| {
        let payments = async {
            while !locks.is_shutting_down() {
                let declined = work("healthy-bank").map(|_| Err::<(), _>("declined"));
                drop(
                    locks
                        .lock("healthy-payment")
                        .once(HOUR)
                        .on_interrupted(lockruntime::OnInterrupted::Run)
                        .run(|| declined)
                        .await,
                );
            }
        };
        let service = async |_stop| {
            let job = locks
                .every("healthy-job", 10 * SECOND)
                .until_success()
                .run(|_| work("healthy-run"));
            let leader = locks.leader("healthy-leader").run(|_| work("healthy-step"));
            let (job, leader, ()) = tokio::join!(job, leader, locks.scope(payments));
            job.and(leader)
        };
        locks
            .serve(sleep(lifetime), 20 * SECOND, service)
            .await
            .unwrap();
    };
    tokio::join!(
        run_instance(old.manager(), 31 * SECOND),
        run_instance(new.manager(), 62 * SECOND)
    );
    let log = logs::notices_about("key=healthy-leader").concat();
    assert_eq!(log.matches("is now the leader").count(), 2);
    assert_warnings("key=healthy-", &[]);
}

#[test]
fn the_runbook_quotes_these_lines() {
    let runbook = include_str!("../../lockruntime/src/docs/operating.md");
    for phrase in [AT_LIMIT, DROPPED, MARKED, RERUN] {
        assert!(runbook.contains(phrase), "{phrase}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_inside_run_to_end_warns_of_the_order_of_layers() {
    let process = start();
    let handler = async { timeout(SECOND, hang("timeout-inside")).await.is_err() };
    assert!(process.manager().run_to_end(handler).await);
    assert_warnings(
        "key=timeout-inside",
        &["add your timeout layer after `RunToEnd`"],
    );
}

#[tokio::test(start_paused = true)]
async fn a_success_after_did_not_happen_is_stored_with_a_warning() {
    #[distributed_lock(
        key = "<key>",
        once = "forever",
        on_interrupted = "refuse",
        ignore(cards)
    )]
    async fn pay(key: &str, cards: &[bool]) -> Result<bool, LockError> {
        for is_accepted in cards {
            let effect = lockruntime::start_effect();
            if *is_accepted {
                return Ok(true);
            }
            effect.did_not_happen();
        }
        Ok(false)
    }

    let process = start();
    let locks = process.manager();
    assert!(!locks.scope(pay("only-declined", &[false])).await.unwrap());
    assert!(!locks.scope(pay("only-declined", &[true])).await.unwrap());
    assert_lines(&logs::warnings_about(&["only-declined"]), &["return `Err`"]);
    assert!(
        locks
            .scope(pay("second-card", &[false, true]))
            .await
            .unwrap()
    );
    assert_lines(&logs::warnings_about(&["second-card"]), &[]);
}
