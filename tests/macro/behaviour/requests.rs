//! A lock without the attribute is as safe as one with it.

use std::cell::Cell;
use std::collections::HashSet;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::testing::TestLocks;
use lockruntime::{
    EffectStart, Event, Forgotten, Key, LockError, LockKey, LockManager, OnInterrupted,
    OnceRequest, Resolution, Resolved, ResultLookup, SingleFlight, distributed_lock, key, raw,
    start_effect,
};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

fn payment(locks: &LockManager, start: EffectStart) -> OnceRequest<'_> {
    let once = locks.lock("boleto:42").once(Duration::MAX);
    once.on_interrupted(OnInterrupted::RefuseAfter(start))
}

async fn leave_mark(locks: &LockManager) {
    let timed_out = payment(locks, EffectStart::WithFunction).run(async || Err::<u8, _>(()));
    timed_out.await.unwrap().unwrap_err();
}

async fn look_up(locks: &LockManager) -> ResultLookup<u8> {
    locks.result("boleto:42").await.unwrap()
}

#[tokio::test]
async fn work_that_starts_when_it_is_created_only_starts_for_the_call_that_runs() {
    let locks = LockManager::memory();
    let charges = Cell::new(0);
    let charge = || {
        charges.set(charges.get() + 1);
        assert!(lockruntime::current().is_some());
        tokio::task::spawn_blocking(|| 7)
    };
    let calls = [(); 3].map(|()| payment(&locks, EffectStart::WithFunction).run(charge));
    for done in join_all(calls).await {
        assert_eq!(done.unwrap().unwrap().value, 7);
    }
    assert_eq!(charges.get(), 1);
}

#[tokio::test]
async fn no_method_calls_work_that_must_not_start() {
    fn never<T>() -> std::future::Pending<T> {
        panic!("the work has started")
    }

    let locks = LockManager::memory();
    let unmarked = locks.resolve("boleto:42", never::<Result<Resolution<u8>, ()>>);
    assert_eq!(unmarked.await.unwrap(), Ok(Resolved::NotMarked));
    leave_mark(&locks).await;
    let refused = payment(&locks, EffectStart::WithFunction).run(never::<Result<u8, ()>>);
    assert!(matches!(refused.await, Err(LockError::Interrupted { .. })));

    let _guard = locks.lock("held").acquire().await.unwrap();
    let request = || locks.lock("held").wait(Duration::ZERO);
    assert!(request().run(never::<()>).await.unwrap_err().is_busy());
    let rejected = request().try_run(never::<()>).await;
    assert!(matches!(rejected, Err(LockError::Busy { .. })));
    assert_eq!(request().run_or_skip(never::<()>).await.unwrap(), None);

    let flights = SingleFlight::new();
    let first = flights.run(1, async || 7);
    assert_eq!(flights.run(1, never).await.unwrap(), 7);
    assert_eq!(first.await.unwrap(), 7);
}

#[tokio::test]
async fn a_flight_whose_closure_panics_frees_its_key() {
    let flights = SingleFlight::<u8, u8>::new();
    let start = || drop(flights.run(1, || -> std::future::Ready<u8> { panic!("a bug") }));
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(start)).unwrap_err();
    assert_eq!(flights.run(1, async || 7).await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_in_the_work_does_not_count_the_time_in_the_queue() {
    let process = TestLocks::new();
    let locks = process.manager();
    let holder = locks.lock("boleto:42").run(|| sleep(5 * SECOND));
    let charge = || timeout(SECOND, sleep(SECOND / 2));
    let (_, second) = tokio::join!(biased; holder, locks.lock("boleto:42").run(charge));
    assert_eq!(second.unwrap(), Ok(()));
}

#[tokio::test]
async fn work_can_borrow_mutably_in_a_spawned_task() {
    let locks = LockManager::memory();
    let name = "ana".to_owned();
    let task = tokio::spawn(async move {
        let mut count = 0;
        let request = locks.lock(key!("user:<name>"));
        request.try_run(async || count += name.len()).await.unwrap();
        count
    });
    assert_eq!(task.await.unwrap(), 3);
}

#[tokio::test]
async fn every_method_refuses_a_literal_with_a_placeholder_and_raw_keeps_it() {
    let locks = LockManager::memory();
    for text in ["boleto:<id>", "boleto:{id}"] {
        let not_done = async || Ok::<_, ()>(Resolution::<u8>::NotDone);
        for error in [
            locks.lock(text).acquire().await.unwrap_err(),
            locks.lock_all(["a", text]).acquire().await.unwrap_err(),
            locks.snapshot(text).await.unwrap_err(),
            locks.result::<u8>(text).await.unwrap_err(),
            locks.forget_result(text).await.unwrap_err(),
            locks.resolve(text, not_done).await.unwrap_err(),
        ] {
            assert!(matches!(error, LockError::InvalidKey { .. }), "{error}");
            assert!(error.to_string().contains("key!"), "{error}");
        }
        locks.lock(raw(text)).run(async || {}).await.unwrap();
    }
}

#[tokio::test]
async fn a_text_that_an_older_key_macro_has_marked_names_no_lock() {
    let locks = LockManager::memory();
    let marked = "\u{fdd0}\u{fdd1}\u{fdd2}order:urn%3Aord%3A7";
    for key in [raw(marked), raw(format!("tenant:{marked}"))] {
        let error = locks.lock(key).acquire().await.unwrap_err();
        assert!(error.to_string().contains("hidden marker"), "{error}");
    }
}

#[tokio::test]
async fn a_key_from_the_debug_output_of_another_is_refused() {
    #[distributed_lock(key = "<order>:refund")]
    async fn refund(order: &str) -> Result<(), LockError> {
        Ok(())
    }

    let locks = LockManager::memory();
    let order = key!("order:<id>", id = 7);
    for text in [format!("{order:?}"), format!("{order:#?}")] {
        let mut errors = vec![locks.scope(refund(&text)).await.unwrap_err()];
        for key in [raw(format!("{text}:refund")), key!("<text>:refund")] {
            errors.push(locks.lock(key).acquire().await.unwrap_err());
        }
        for error in errors {
            assert!(error.to_string().contains("one `key!`"), "{error}");
        }
    }
    let own_type = raw("CacheKey { template: \"invoice\", id: 7 }");
    assert!(locks.lock(own_type).acquire().await.is_ok());
}

#[test]
fn keys_are_equal_if_they_name_one_lock_and_show_no_value() {
    let id = "a:b";
    let keys = [key!("order:<id>"), key!("order:{id}"), raw("order:a:b")];
    assert_eq!(HashSet::<Key>::from(keys.clone()).len(), 2);
    assert_eq!(key!("order:<id>", id = "50%"), raw("order:50%"));
    assert!(!format!("{keys:?}").contains('b'));
}

#[tokio::test]
async fn a_listed_key_names_its_own_lock_in_every_method() {
    #[distributed_lock(key = "order:<id>", mode = "reject")]
    async fn cancel(id: &str) -> Result<(), LockError> {
        Ok(())
    }

    let locks = LockManager::memory();
    for id in ["urn:ord:7", "50%", "{a}", &"é:".repeat(300)] {
        let guard = locks.lock(key!("order:<id>")).acquire().await.unwrap();
        let entry = locks.list("*").await.unwrap().locks.remove(0);
        let typed = LockKey::from_listed(&entry.key).unwrap();
        assert!(locks.snapshot(&entry).await.unwrap().held.is_some(), "{id}");
        assert!(guard.held_lock().of(&typed).is_some(), "{id}");
        guard.release().await.unwrap();

        let guard = locks.lock(&typed).acquire().await.unwrap();
        assert!(locks.scope(cancel(id)).await.unwrap_err().is_busy(), "{id}");
        _ = locks.evict(entry, guard.owner_token()).await.unwrap();
        locks.scope(cancel(id)).await.unwrap();
    }
}

#[tokio::test]
async fn each_key_of_a_call_is_labelled_with_its_own_template() {
    let templates = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&templates);
    let builder = LockManager::builder().url("memory://");
    let builder = builder.on_event(move |event| {
        if let Event::Acquired { lock, .. } = event {
            seen.lock().unwrap().push(lock.template);
        }
    });
    let locks = builder.build().unwrap();
    let id = 7;
    let keys = [key!("a:<id>"), raw("b:7").template("b:<n>"), raw("c:7")];
    locks.lock_all(&keys).run(async || {}).await.unwrap();
    assert_eq!(*templates.lock().unwrap(), ["a:<id>", "b:<n>", "(none)"]);
}

#[tokio::test]
async fn an_error_leaves_a_mark_from_where_the_effect_starts() {
    use EffectStart::{AtStartEffect, WithFunction};

    let fails_early: fn() = || {};
    let times_out: fn() = || drop(start_effect());
    let is_declined: fn() = || start_effect().did_not_happen();
    for (start, steps, is_marked) in [
        (WithFunction, fails_early, true),
        (WithFunction, is_declined, true),
        (AtStartEffect, fails_early, false),
        (AtStartEffect, is_declined, false),
        (AtStartEffect, times_out, true),
    ] {
        let locks = LockManager::memory();
        let first = payment(&locks, start).run(async || {
            steps();
            Err::<u8, _>(())
        });
        first.await.unwrap().unwrap_err();
        let retry = payment(&locks, start).run(async || Ok::<u8, ()>(1)).await;
        let is_refused = matches!(retry, Err(LockError::Interrupted { .. }));
        assert_eq!(is_refused, is_marked, "{start:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_error_after_the_start_of_work_is_safe_to_retry() {
    let process = TestLocks::new();
    let locks = process.manager();
    let answers = |error: LockError| (error.is_safe_to_retry(), error.may_have_run());
    let capped = locks.lock("a").max_hold(SECOND).run(pending::<()>).await;
    assert_eq!(answers(capped.unwrap_err()), (false, true));
    let lost = locks.lock("b").run(async || {
        process.forget("b");
        pending::<()>().await;
    });
    assert_eq!(answers(lost.await.unwrap_err()), (false, true));
    leave_mark(locks).await;
    let refused = payment(locks, EffectStart::WithFunction).run(async || Ok::<u8, ()>(1));
    assert_eq!(answers(refused.await.unwrap_err()), (false, true));

    let _guard = locks.lock("held").acquire().await.unwrap();
    let click = || locks.lock("held").try_run(async || {});
    assert_eq!(answers(click().await.unwrap_err()), (true, false));
    let nested = locks.lock("outer").run(click).await.flatten();
    assert_eq!(answers(nested.unwrap_err()), (false, true));
    let invalid = locks.lock("").acquire().await;
    assert_eq!(answers(invalid.unwrap_err()), (false, false));
    process.cut();
    let outage = locks.lock("c").try_acquire().await;
    assert_eq!(answers(outage.unwrap_err()), (true, false));
}

#[tokio::test]
async fn a_wrong_use_is_not_an_invalid_key() {
    let locks = LockManager::memory();
    let once = locks.lock("a").permits(2).once(SECOND);
    let call = once.on_interrupted(OnInterrupted::Run);
    let outcome = call.run(async || Ok::<u8, ()>(1)).await;
    assert!(matches!(outcome, Err(LockError::Misuse { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_mark_has_its_ttl_and_is_not_forgotten() {
    let process = TestLocks::new();
    let locks = process.manager();
    let forget = async || locks.forget_result("boleto:42").await.unwrap();
    assert_eq!(forget().await, Forgotten::Missing);
    leave_mark(locks).await;
    assert_eq!(forget().await, Forgotten::OnlyMarked);
    let ResultLookup::Interrupted { remaining, .. } = look_up(locks).await else {
        panic!("the mark is gone");
    };
    assert_eq!(remaining.as_secs().div_ceil(86_400), 36_525);
}

#[tokio::test(start_paused = true)]
async fn a_backend_that_forgets_all_loses_results_and_marks() {
    let process = TestLocks::new();
    let locks = process.manager();
    leave_mark(locks).await;
    process.forget_all();
    assert!(matches!(look_up(locks).await, ResultLookup::Missing));
    let paid = payment(locks, EffectStart::WithFunction).run(async || Ok::<u8, ()>(1));
    paid.await.unwrap().unwrap();
    process.forget_all();
    assert!(matches!(look_up(locks).await, ResultLookup::Missing));
}
