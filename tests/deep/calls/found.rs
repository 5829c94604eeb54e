//! Named tests for combinations that have gone wrong, and for their neighbours. Unlike a seed, they
//! survive a change of the generator.

use std::future::pending;
use std::time::Duration;

use futures_util::future::try_join_all;
use lockruntime::testing::TestLocks;
use lockruntime::{LockError, LockManager, distributed_lock};
use tests::lookups::Lookups;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tracing::Level;

use crate::recorder::record;

type Error = Box<dyn std::error::Error + Send + Sync>;
type Done = Result<(), Error>;

const MILLI: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

#[distributed_lock(
    key = "order",
    once = "24h",
    on_interrupted = "refuse",
    allow(effect_in_helper, expiring_mark),
    ignore(work)
)]
async fn checkout(work: impl Future<Output = Done>) -> Done {
    work.await
}

#[distributed_lock(key = "invoice", once = "24h", on_interrupted = "run", ignore(work))]
async fn run_once(work: impl Future<Output = Done>) -> Done {
    work.await
}

#[distributed_lock(key = "plain:<name>")]
async fn run_locked<T>(
    name: &str,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    work.await
}

/// The bank charges, and then hangs.
#[distributed_lock(key = "account", max_hold = "14s")]
async fn charge() -> Done {
    pending().await
}

async fn succeed_after(ms: u32) -> Done {
    sleep(ms * MILLI).await;
    Ok(())
}

fn spawn_in_scope(work: impl Future<Output = Done> + Send + 'static) -> JoinHandle<Done> {
    tokio::spawn(LockManager::current().unwrap().scope(work))
}

/// Runs a checkout whose work fails, and then retries it.
async fn is_retry_refused(work: impl AsyncFnOnce(&TestLocks) -> Done) -> bool {
    let process = TestLocks::new();
    let locks = process.manager();
    locks.scope(checkout(work(&process))).await.unwrap_err();
    process.heal();
    let Err(error) = locks.scope(checkout(async { Ok(()) })).await else {
        return false;
    };
    assert!(
        matches!(error.downcast_ref(), Some(LockError::Interrupted { .. })),
        "{error}"
    );
    true
}

#[tokio::test(start_paused = true)]
async fn a_stopped_call_marks_its_caller_even_if_it_is_dropped_during_its_release() {
    for (limit, delay) in [(14_500, 800), (14_001, 0)] {
        let work = async |process: &TestLocks| {
            let slow_down = async {
                sleep(13 * SECOND).await;
                process.slow_down(delay * MILLI);
            };
            tokio::join!(timeout(limit * MILLI, charge()), slow_down).0?
        };
        assert!(is_retry_refused(work).await, "a timeout of {limit} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_past_its_limit_marks_its_caller_even_if_it_is_not_polled_again() {
    let work = async |_: &TestLocks| {
        tokio::select! {
            biased;
            () = sleep(14_001 * MILLI) => Err("timed out".into()),
            outcome = charge() => panic!("the call was polled again: {outcome:?}"),
        }
    };
    assert!(is_retry_refused(work).await);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_stopped_in_a_task_marks_its_maker_at_any_depth() {
    assert!(is_retry_refused(async |_| spawn_in_scope(charge()).await?).await);
    assert!(is_retry_refused(async |_| spawn_in_scope(run_locked("a", charge())).await?).await);

    let in_second_task = async { spawn_in_scope(run_locked("b", charge())).await? };
    assert!(
        is_retry_refused(async |_| spawn_in_scope(run_locked("a", in_second_task)).await?).await
    );

    let in_second_scope = async { LockManager::current().unwrap().scope(charge()).await };
    assert!(
        is_retry_refused(async |_| spawn_in_scope(run_locked("a", in_second_scope)).await?).await
    );
}

#[tokio::test(start_paused = true)]
async fn a_task_marks_nobody_once_its_maker_has_returned() {
    let work = async |_: &TestLocks| {
        let in_second_task = async { spawn_in_scope(run_locked("c", charge())).await? };
        let maker = async {
            let task = spawn_in_scope(run_locked("b", in_second_task));
            sleep(SECOND).await;
            Ok(task)
        };
        run_locked("a", maker).await?.await?.unwrap_err();
        Err("declined".into())
    };
    assert!(!is_retry_refused(work).await);
}

#[tokio::test(start_paused = true)]
async fn a_task_does_not_mark_the_maker_of_its_finished_maker() {
    let work = async |_: &TestLocks| {
        let in_first_task = async {
            let second_task = run_locked("a", async { Ok(spawn_in_scope(charge())) }).await?;
            second_task.await?
        };
        let error = spawn_in_scope(in_first_task).await.unwrap().unwrap_err();
        assert!(
            matches!(error.downcast_ref(), Some(LockError::HoldCapReached { .. })),
            "{error}"
        );
        Err("declined".into())
    };
    assert!(!is_retry_refused(work).await);
}

#[tokio::test(start_paused = true)]
async fn a_task_with_once_that_is_aborted_or_panics_marks_its_maker() {
    let abort = async |_: &TestLocks| {
        let task = spawn_in_scope(run_once(pending()));
        sleep(SECOND).await;
        task.abort();
        task.await?
    };
    assert!(is_retry_refused(abort).await);
    let panics = run_once(async { panic!("after the charge") });
    assert!(is_retry_refused(async |_| spawn_in_scope(panics).await?).await);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_around_an_inner_call_only_marks_with_once_or_an_effect() {
    assert!(!is_retry_refused(async |_| timeout(SECOND, charge()).await?).await);
    assert!(is_retry_refused(async |_| timeout(SECOND, run_once(pending())).await?).await);
    let with_effect = run_locked("a", async {
        lockruntime::start_effect();
        pending().await
    });
    assert!(is_retry_refused(async |_| timeout(SECOND, with_effect).await?).await);
}

#[tokio::test(start_paused = true)]
async fn an_unrenewed_call_only_waits_for_its_release_if_max_hold_has_ended_it() {
    // The lease's deadline is at 4,948 ms, and `release_timeout` is one second.
    for (max_hold, seconds) in [(None, 4), (Some(9), 4), (Some(5), 4), (Some(2), 3)] {
        for keys in [&["a"][..], &["a", "b"]] {
            let process = TestLocks::new();
            let request = process
                .manager()
                .lock_all(keys.iter().map(lockruntime::raw));
            let mut request = request.lease(5 * SECOND).watchdog(false);
            if let Some(seconds) = max_hold {
                request = request.max_hold(seconds * SECOND);
            }
            let start = Instant::now();
            let function = async || {
                process.cut();
                pending::<()>().await;
            };
            let outcome = request.run(function).await;
            assert!(matches!(outcome, Err(LockError::HoldCapReached { .. })));
            assert_eq!(start.elapsed().as_secs(), seconds, "{max_hold:?} {keys:?}");
        }
    }
}

#[test]
fn a_limit_that_passes_before_the_first_poll_leaves_no_warning_and_no_mark() {
    let history = record(async {
        let process = TestLocks::new();
        let locks = process.manager();
        let request = locks.lock("order").max_hold(Duration::from_nanos(1));
        let outcome = request
            .once(60 * SECOND)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(|| succeed_after(0))
            .await;
        assert!(matches!(outcome, Err(LockError::HoldCapReached { .. })));
        assert!(locks.mark_ttl("order").await.unwrap().is_none());
    });
    let has_warning = history.lines.iter().any(|line| line.level == Level::WARN);
    assert!(!has_warning, "{history}");
}

#[tokio::test(start_paused = true)]
async fn a_result_that_misses_the_end_of_its_lease_refuses_a_waiter_and_is_still_stored() {
    let process = TestLocks::new();
    let other = process.another_process();
    let request = process.manager().lock("order");
    let request = request
        .lease(SECOND)
        .watchdog(false)
        .once(60 * SECOND)
        .on_interrupted(lockruntime::OnInterrupted::Run);
    let retry = async || {
        let work = async { panic!("it ran twice") };
        other.manager().scope(checkout(work)).await
    };
    let waiter = async {
        sleep(100 * MILLI).await;
        process.slow_down(50 * MILLI);
        retry().await
    };
    let (first, second) = tokio::join!(request.run(|| succeed_after(980)), waiter);
    first.unwrap().unwrap();
    let error = second.unwrap_err();
    assert!(
        matches!(error.downcast_ref(), Some(LockError::Interrupted { .. })),
        "{error}"
    );
    assert!(other.manager().result_ttl("order").await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_brief_outage_during_the_release_does_not_repeat_a_success() {
    let process = TestLocks::new();
    let other = process.another_process();
    let first = process.manager().scope(run_once(async {
        process.cut();
        Ok(())
    }));
    let retry = other.manager().scope(async {
        sleep(100 * MILLI).await;
        process.heal();
        run_once(async { panic!("it ran twice") }).await
    });
    tokio::try_join!(first, retry).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_result_keeps_its_lock_if_an_outage_ends_just_before_the_lease() {
    let process = TestLocks::new();
    let other = process.another_process();
    let request = process.manager().lock("invoice").lease(3 * SECOND);
    // The release only times out after the lease, so the lock needs a renewal in between.
    let first = request
        .watchdog(false)
        .once(60 * SECOND)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(async || {
            sleep(2_900 * MILLI).await;
            process.cut();
            Done::Ok(())
        });
    let retry = other.manager().scope(async {
        sleep(2_950 * MILLI).await;
        process.heal();
        sleep(100 * MILLI).await;
        run_once(async { panic!("it ran twice") }).await
    });
    let (first, retry) = tokio::join!(first, retry);
    first.unwrap().unwrap();
    retry.unwrap();
}

#[test]
fn a_late_warning_of_a_deadlock_does_not_understate_the_wait() {
    let history = record(async {
        let process = TestLocks::new();
        let book = async || {
            sleep(5 * SECOND).await;
            Ok(())
        };
        let calls =
            (0..40).map(async |id| run_locked(&id.to_string(), run_locked("books", book())).await);
        process.manager().scope(try_join_all(calls)).await.unwrap();
    });
    let last = history.lines.last().unwrap();
    assert!(last.at.ms >= 70_000, "{history}");
    assert!(
        last.text.contains("has waited for at least 10 s"),
        "{history}"
    );
}
