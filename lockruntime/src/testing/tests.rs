//! Tests of [`TestLocks`], written like a user's tests.
#![expect(
    clippy::disallowed_methods,
    reason = "as users write it: the time is the test's"
)]

use std::time::Duration;

use tokio::time::Instant;

use super::TestLocks;
use crate::error::{LockError, LossReason};

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn a_lock_is_kept_for_days_of_virtual_time() {
    let ours = TestLocks::new();
    let theirs = ours.another_process();
    let is_long = std::env::var_os("LOCK_TEST_LONG").is_some_and(|value| value == "1");
    let hours = MINUTE * 60 * if is_long { 1_000 } else { 100 };
    let lock = ours.manager().lock("boleto:42").lease(MINUTE * 5);
    let guard = lock.acquire().await.unwrap();
    let start = Instant::now();
    let next = async {
        tokio::time::sleep(hours - MINUTE).await;
        theirs.manager().lock("boleto:42").acquire().await
    };
    let held = async {
        tokio::time::sleep(hours).await;
        assert!(guard.is_held(), "more than a thousand leases later");
        guard.release().await.unwrap();
    };
    let (next, ()) = tokio::join!(next, held);
    assert!(next.unwrap().is_held());
    assert!(start.elapsed() < hours + Duration::from_secs(1));
}

/// A function whose process is cut off is stopped before its lease ends, and the next one starts after that.
#[tokio::test(start_paused = true)]
async fn a_process_that_is_cut_off_is_stopped_before_the_next_one_enters() {
    let ours = TestLocks::new();
    let theirs = ours.another_process();
    let start = Instant::now();
    let body = async || {
        ours.cut();
        std::future::pending::<()>().await;
    };
    let lost = async {
        let lock = ours.manager().lock("boleto:42").lease(MINUTE);
        let error = lock.run(body).await.unwrap_err();
        (error, start.elapsed())
    };
    let entered = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let guard = theirs.manager().lock("boleto:42").acquire().await.unwrap();
        (guard.fencing_token(), start.elapsed())
    };
    let ((error, stopped), (_, entered)) = tokio::join!(lost, entered);
    assert!(error.is_lost(), "{error}");
    assert!(
        stopped <= MINUTE && stopped < entered,
        "{stopped:?}, {entered:?}"
    );
    assert!(entered < MINUTE + Duration::from_secs(1), "{entered:?}");
}

#[tokio::test(start_paused = true)]
async fn an_outcome_that_nobody_knows_is_undone() {
    let ours = TestLocks::new();
    let theirs = ours.another_process();
    ours.lose_replies();
    let call = ours.manager().lock("boleto:42").wait(MINUTE).acquire();
    let error = call.await.unwrap_err();
    assert!(matches!(error, LockError::Backend { .. }), "{error:?}");
    ours.heal();
    // much less than a lease: the lock was released if it had been granted
    tokio::time::sleep(Duration::from_secs(2)).await;
    let guard = theirs.manager().lock("boleto:42").try_acquire().await;
    assert!(guard.unwrap().is_held());
}

#[tokio::test(start_paused = true)]
async fn slow_requests_take_their_time() {
    let ours = TestLocks::new();
    ours.slow_down(Duration::from_millis(200));
    let start = Instant::now();
    let guard = ours.manager().lock("boleto:42").acquire().await.unwrap();
    assert!(start.elapsed() >= Duration::from_millis(200));
    guard.release().await.unwrap();
    assert!(start.elapsed() >= Duration::from_millis(400));
}

#[tokio::test(start_paused = true)]
async fn a_handoff_message_that_is_lost_costs_a_heartbeat() {
    for deaf in [false, true] {
        let ours = TestLocks::new();
        let theirs = ours.another_process();
        if deaf {
            theirs.lose_handoffs();
        }
        let guard = ours.manager().lock("boleto:42").acquire().await.unwrap();
        let waits = theirs.manager().lock("boleto:42").acquire();
        let released = async {
            // between two heartbeats
            tokio::time::sleep(MINUTE + Duration::from_millis(100)).await;
            guard.release().await.unwrap();
            Instant::now()
        };
        let (next, released) =
            tokio::join!(async { waits.await.map(|_| Instant::now()) }, released);
        let late = next.unwrap() - released;
        assert_eq!(late > Duration::from_millis(1), deaf, "{late:?}");
        assert!(late <= Duration::from_secs(1), "{late:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_lock_is_lost() {
    let ours = TestLocks::new();
    for all in [false, true] {
        let guard = ours.manager().lock("boleto:42").acquire().await.unwrap();
        let other = ours.manager().lock("boleto:7").acquire().await.unwrap();
        if all {
            ours.forget_all()
        } else {
            ours.forget("boleto:42")
        }
        assert_eq!(guard.lost().await, LossReason::Taken);
        assert_eq!(other.is_held(), !all);
    }
}

#[test]
#[should_panic(expected = "#[tokio::test(start_paused = true)]")]
fn outside_of_a_runtime_the_panic_says_what_to_do() {
    drop(TestLocks::new());
}

/// A thread can run several tests one after the other, each with its own runtime and paused time.
#[test]
fn a_second_runtime_of_the_thread_has_a_time_that_goes_on() {
    for _ in 0..3 {
        let runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = { runtime }
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(async {
            let locks = TestLocks::new();
            let start = Instant::now();
            let lock = locks.manager().lock("boleto:42").lease(MINUTE);
            let capped = lock.max_hold(MINUTE * 60).run(std::future::pending::<()>);
            let error = capped.await.unwrap_err();
            assert!(
                matches!(error, LockError::HoldCapReached { .. }),
                "{error:?}"
            );
            let took = start.elapsed();
            assert!(took >= MINUTE * 60 && took < MINUTE * 61, "{took:?}");
        });
    }
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_a_nested_call_share_one_wait() {
    let test = TestLocks::new();
    let (locks, second) = (test.manager(), Duration::from_secs(1));
    let hold = |key, time| {
        locks
            .lock(key)
            .run(async move || tokio::time::sleep(time).await)
    };
    let both = locks.lock_all(["a", "b"]).wait(second * 3).run(async || {});
    let body = async || tokio::join!(hold("a", second * 2), hold("b", second * 4), both);
    let (.., both) = locks.lock_all(["a", "b"]).run(body).await.unwrap();
    let Err(LockError::WaitTimedOut { waited, .. }) = both else {
        panic!("{both:?}")
    };
    assert_eq!(waited.as_secs(), 3);
}

#[tokio::test(start_paused = true)]
async fn after_its_wait_a_call_tries_the_other_keys_together_and_names_that_wait() {
    let ours = TestLocks::new();
    let theirs = ours.another_process();
    let (wait, request) = (Duration::from_millis(500), Duration::from_millis(5));
    let keys: Vec<_> = (0..1_000).map(|key| format!("seat:{key:03}")).collect();
    let all = || {
        let all = ours.manager().lock_all(keys.iter().map(crate::raw));
        all.wait(wait).acquire()
    };
    let last = theirs.manager().lock("seat:999").acquire().await.unwrap();
    ours.slow_down(request);
    let start = Instant::now();
    let error = all().await.unwrap_err();
    assert!(
        error.to_string().starts_with("timed out after 500 ms"),
        "{error}"
    );
    // one after the other, they take 5 s
    assert!(start.elapsed() < wait * 2, "{:?}", start.elapsed());
    assert_eq!(theirs.manager().list("*").await.unwrap().locks.len(), 1);

    last.release().await.unwrap();
    let _free_keys_need_no_wait = all().await.unwrap();
    assert_eq!(theirs.manager().list("*").await.unwrap().locks.len(), 1_000);
}

#[tokio::test(start_paused = true)]
async fn a_result_is_stored_although_the_function_releases_early() {
    let test = TestLocks::new();
    for replayed in [false, true] {
        let call = test
            .manager()
            .lock("boleto:42")
            .once(MINUTE)
            .on_interrupted(crate::OnInterrupted::Run);
        let done = call.run(async || crate::call::nesting::current().unwrap().release().await);
        assert_eq!(done.await.unwrap().unwrap().replayed, replayed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_result_does_not_come_back_after_min_hold() {
    let test = TestLocks::new();
    let locks = test.manager();
    let call = locks
        .lock("boleto:42")
        .min_hold(MINUTE)
        .once(MINUTE * 10)
        .on_interrupted(crate::OnInterrupted::Run);
    call.run(async || Ok::<_, ()>(7)).await.unwrap().unwrap();
    assert_eq!(
        locks.forget_result("boleto:42").await.unwrap(),
        crate::Forgotten::Deleted
    );
    tokio::time::sleep(MINUTE * 2).await;
    let lookup = locks.result::<u64>("boleto:42").await.unwrap();
    assert!(matches!(lookup, crate::ResultLookup::Missing));
}

#[tokio::test(start_paused = true)]
async fn keys_are_renewed_while_a_nested_call_waits_for_its_turn() {
    let test = TestLocks::new();
    let locks = test.manager();
    let slow = locks.lock("b").run(|| tokio::time::sleep(MINUTE * 2));
    let both = locks.lock_all(["a", "b"]).watchdog(false).lease(MINUTE);
    let body = async || tokio::join!(slow, both.run(async || {}));
    let (_, both) = locks.lock("b").run(body).await.unwrap();
    both.unwrap();
}

/// The function polls the other task itself, as it does if it blocks on a runtime.
#[tokio::test(start_paused = true)]
async fn a_task_of_a_local_set_is_not_nested() {
    let test = TestLocks::new();
    let (locks, tasks) = (test.manager().clone(), tokio::task::LocalSet::new());
    let other = tasks.spawn_local(async move {
        assert!(crate::call::nesting::current().is_none());
        locks.lock("k").wait(MINUTE).run(async || {}).await
    });
    let other = test
        .manager()
        .lock("k")
        .run(|| tasks.run_until(other))
        .await;
    assert!(other.unwrap().unwrap().unwrap_err().is_busy());
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_the_release_of_the_keys_that_it_still_has() {
    let (test, delay) = (TestLocks::new(), Duration::from_millis(50));
    test.slow_down(delay);
    let call = test.manager().lock_all(["a", "b"]).run(async || {
        let lock = crate::call::nesting::current().unwrap();
        lock.of("a").unwrap().release().await.unwrap();
        Instant::now()
    });
    assert!(call.await.unwrap().elapsed() >= delay);
}

#[tokio::test(start_paused = true)]
async fn keys_are_renewed_during_many_short_waits() {
    let test = TestLocks::new();
    let keys = ["a", "b", "c", "d", "e", "f"];
    for (quarters, key) in (0..).zip(keys) {
        let guard = test.manager().lock(key).acquire().await.unwrap();
        tokio::spawn(async move {
            tokio::time::sleep(MINUTE / 4 * quarters).await;
            drop(guard);
        });
    }
    let all = test.manager().lock_all(keys).watchdog(false).lease(MINUTE);
    all.run(async || {}).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_call_inside_once_can_release_its_own_key() {
    for keys in [["a", "b"], ["b", "a"]] {
        let test = TestLocks::new();
        let inner = test.manager().lock_all(keys).run(async || {
            let lock = crate::call::nesting::current().unwrap();
            lock.release().await.unwrap();
            ["a", "b"].map(|key| lock.of(key).unwrap().is_held())
        });
        let done = test
            .manager()
            .lock("a")
            .once(MINUTE)
            .on_interrupted(crate::OnInterrupted::Run)
            .run(|| inner)
            .await;
        assert_eq!(done.unwrap().unwrap().value, [true, false], "{keys:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_from_an_ended_nested_function_uses_the_outer_lock() {
    let test = TestLocks::new();
    let lock = |key| test.manager().lock(key);
    let mut job = Box::pin(lock("b").run(async || {
        tokio::time::sleep(MINUTE * 2).await;
        lock("a").run(async || {}).await
    }));
    let outer = async || {
        let middle = async || tokio::time::timeout(MINUTE, &mut job).await.is_err();
        assert!(lock("a").run(middle).await.unwrap(), "the job still runs");
        job.await
    };
    lock("a").run(outer).await.unwrap().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_lock_from_an_ended_nested_function_is_not_held() {
    let test = TestLocks::new();
    let lock = || test.manager().lock("a");
    let inner = lock().run(async || crate::call::nesting::current().unwrap());
    let outer = async || {
        let inner = lock().run(|| inner).await.unwrap().unwrap();
        assert!(!inner.is_held() && inner.remaining().is_zero());
        assert_eq!(inner.lost().await, LossReason::Released);
        let extended = inner.extend(MINUTE).await;
        assert!(matches!(extended, Err(LockError::Lost { .. })));
    };
    lock().run(outer).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_list_names_no_single_owner_of_a_shared_lock() {
    let test = TestLocks::new();
    let read = || test.manager().lock("a").read().acquire();
    let (_first, latest) = (read().await.unwrap(), read().await.unwrap());
    let listed = test.manager().list("*").await.unwrap().locks.remove(0);
    let crate::backend::LockState::Held(held) = listed.state else {
        panic!("{listed:?}");
    };
    assert!(held.is_of_several());
    assert_eq!(held.token, latest.fencing_token());
}

/// One request gives the lock to at most 64 readers.
#[tokio::test(start_paused = true)]
async fn many_readers_enter_within_two_heartbeats() {
    let test = TestLocks::new();
    let lock = || test.manager().lock("a");
    let writer = lock().acquire().await.unwrap();
    let readers = (0..1_000).map(|_| async { lock().read().acquire().await.unwrap() });
    let release = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        writer.release().await.unwrap();
        Instant::now()
    };
    let (_readers, released) = tokio::join!(futures_util::future::join_all(readers), release);
    let took = released.elapsed();
    assert!(took < Duration::from_secs(1), "{took:?}");
}
