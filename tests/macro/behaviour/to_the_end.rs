//! A function that has begun gets to its end: after its caller has left, and in a shutdown. These tests run in virtual time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{Event, LockError, LockManager, distributed_lock};
use tests::lookups::Lookups;
use tests::timing::pass;
use tokio::time::{Instant, timeout};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Shop(Mutex<Vec<&'static str>>);

impl Shop {
    fn note(&self, what: &'static str) {
        self.0.lock().unwrap().push(what);
    }

    fn notes(&self) -> Vec<&'static str> {
        self.0.lock().unwrap().clone()
    }

    #[distributed_lock(
        key = "order:1",
        once = "24h",
        on_interrupted = "run",
        max_hold = "60s",
        ignore(takes)
    )]
    async fn checkout(&self, takes: Duration) -> Result<u8, LockError> {
        self.note("charged");
        pass(takes).await;
        self.book().await?;
        Ok(1)
    }

    #[distributed_lock(key = "ledger")]
    async fn book(&self) -> Result<(), LockError> {
        self.note("booked");
        Ok(())
    }

    /// Works on after its function with `once`, without a lock and with one.
    async fn handler(self: Arc<Self>, takes: Duration, then: Duration) -> Result<u8, LockError> {
        let receipt = self.checkout(takes).await?;
        pass(then).await;
        self.book().await?;
        self.note("answered");
        Ok(receipt)
    }
}

fn shop() -> (TestLocks, LockManager, Arc<Shop>) {
    let locks = TestLocks::new();
    let manager = locks.manager().clone();
    (locks, manager, Arc::default())
}

const WHOLE: [&str; 4] = ["charged", "booked", "booked", "answered"];

#[tokio::test(start_paused = true)]
async fn a_caller_that_gives_up_and_retries_is_charged_once() {
    let (_locks, manager, shop) = shop();
    let call = || manager.run_to_end(Arc::clone(&shop).handler(SECOND * 3, SECOND));
    for _ in 0..2 {
        assert!(timeout(SECOND, call()).await.is_err());
    }
    assert_eq!(manager.scope(shop.checkout(SECOND)).await.unwrap(), 1);
    pass(SECOND * 10).await;
    // the second call was dropped while it waited, so only the first handler has run on
    assert_eq!(shop.notes(), WHOLE);
}

#[tokio::test(start_paused = true)]
async fn a_future_inside_another_one_lets_both_run_on() {
    let (_locks, manager, shop) = shop();
    let (inner, outer) = (
        manager.run_to_end(Arc::clone(&shop).handler(SECOND * 3, SECOND)),
        Arc::clone(&shop),
    );
    let both = manager.run_to_end(async move { inner.await.map(|_| outer.note("outer")) });
    assert!(timeout(SECOND, both).await.is_err());
    pass(SECOND * 10).await;
    assert_eq!(shop.notes().last(), Some(&"outer"));
}

#[tokio::test(start_paused = true)]
async fn a_function_without_once_finishes_under_its_lock() {
    let (_locks, manager, shop) = shop();
    let inside = manager.clone();
    let own = Arc::clone(&shop);
    let write = async move || {
        pass(SECOND * 3).await;
        own.note("written");
    };
    let call = manager.run_to_end(async move { inside.lock("k").run(write).await });
    assert!(timeout(SECOND, call).await.is_err());
    let next = manager.lock("k").run(async || shop.notes()).await;
    assert_eq!(next.unwrap(), ["written"]);
}

#[test]
fn outside_of_tokio_the_rest_runs_in_a_thread() {
    let (manager, (go, goes)) = (LockManager::memory(), tokio::sync::oneshot::channel::<()>());
    let (begin, begun) = tokio::sync::oneshot::channel();
    let inside = manager.clone();
    let call = manager.run_to_end(async move {
        let function = async || {
            begin.send(()).unwrap();
            goes.await.map(|()| 1).map_err(drop)
        };
        inside
            .lock("k")
            .once(SECOND * 600)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(function)
            .await
    });
    drop(futures_executor::block_on(futures_util::future::select(
        Box::pin(call),
        begun,
    )));
    go.send(()).unwrap();
    let retry = manager
        .lock("k")
        .once(SECOND * 600)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(async || Ok::<_, ()>(2));
    assert_eq!(futures_executor::block_on(retry).unwrap().unwrap().value, 1);
}

#[tokio::test(start_paused = true)]
async fn max_hold_stops_a_function_that_runs_on() {
    let (_locks, manager, shop) = shop();
    let call = manager.run_to_end(Arc::clone(&shop).handler(SECOND * 100, SECOND));
    assert!(timeout(SECOND, call).await.is_err());
    pass(SECOND * 200).await;
    assert_eq!(shop.notes(), ["charged"]);
    assert!(manager.mark_ttl("order:1").await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_the_whole_future_and_gives_it_its_locks() {
    let (_locks, manager, shop) = shop();
    let call = manager.run_to_end(Arc::clone(&shop).handler(SECOND * 3, SECOND * 3));
    assert!(timeout(SECOND, call).await.is_err());
    let start = Instant::now();
    manager.shutdown(SECOND * 20).await;
    assert_eq!(shop.notes(), WHOLE);
    assert!(start.elapsed() < SECOND * 6, "it ends with the work");
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_shutdown_stops_a_future_that_runs_on() {
    let (_locks, manager, shop) = shop();
    let call = manager.run_to_end(Arc::clone(&shop).handler(SECOND * 3, SECOND * 100));
    assert!(timeout(SECOND, call).await.is_err());
    manager.shutdown(SECOND * 20).await;
    tokio::task::yield_now().await;
    assert_eq!(Arc::strong_count(&shop), 1, "the handler is dropped");
    assert_eq!(shop.notes(), ["charged", "booked"]);
}

/// The inner call begins before the shutdown or during it, and has to wait for another process.
#[tokio::test(start_paused = true)]
async fn a_running_function_gets_its_other_locks_in_a_shutdown() {
    for charge in [Duration::ZERO, SECOND * 3] {
        let (locks, manager, shop) = shop();
        let other = locks.another_process();
        let ledger = other.manager().lock("ledger").acquire().await.unwrap();
        let deploys = async {
            pass(SECOND).await;
            manager.shutdown(SECOND * 20).await;
        };
        let meanwhile = async {
            pass(SECOND * 5).await;
            let new = manager.lock("new").acquire().await.unwrap_err();
            assert!(matches!(new, LockError::ShuttingDown { inner: false, .. }));
            drop(ledger);
        };
        let (paid, (), ()) = tokio::join!(manager.scope(shop.checkout(charge)), deploys, meanwhile);
        assert_eq!(paid.unwrap(), 1);
        assert_eq!(
            other.manager().scope(shop.checkout(charge)).await.unwrap(),
            1
        );
        assert_eq!(shop.notes(), ["charged", "booked"]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_inner_call_that_waits_until_the_end_of_a_shutdown_leaves_a_mark() {
    let (locks, manager, shop) = shop();
    let other = locks.another_process();
    let _ledger = other.manager().lock("ledger").acquire().await.unwrap();
    let deploys = async {
        pass(SECOND).await;
        manager.shutdown(SECOND * 20).await;
    };
    let (paid, ()) = tokio::join!(manager.scope(shop.checkout(Duration::ZERO)), deploys);
    assert!(paid.unwrap_err().is_lost());
    assert!(other.manager().mark_ttl("order:1").await.unwrap().is_some());
    assert!(
        other
            .manager()
            .snapshot("ledger")
            .await
            .unwrap()
            .waiting
            .is_empty()
    );
}

#[tokio::test(start_paused = true)]
async fn the_error_of_an_inner_call_says_that_work_has_begun() {
    let (locks, manager, _) = shop();
    let other = locks.another_process();
    let _ledger = other.manager().lock("ledger").acquire().await.unwrap();
    let refusals = async || {
        let ledger = manager.lock("ledger");
        [
            ledger.clone().try_acquire().await.map(drop),
            ledger.clone().wait(SECOND).run(async || {}).await,
            manager
                .lock_all(["a", "ledger"])
                .try_acquire()
                .await
                .map(drop),
        ]
        .map(|refused| refused.unwrap_err().is_inner())
    };
    assert_eq!(refusals().await, [false; 3]);
    assert_eq!(
        manager.lock("order").run(refusals).await.unwrap(),
        [true; 3]
    );
}

#[tokio::test(start_paused = true)]
async fn a_function_that_is_dropped_half_way_is_reported() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let events = Arc::clone(&seen);
    let locks = TestLocks::with(|builder| {
        builder.on_event(move |event| {
            if let Event::Interrupted { dropped, .. } = event {
                events.lock().unwrap().push(("dropped", *dropped));
            } else if let Event::MarkFound { refused, .. } = event {
                events.lock().unwrap().push(("refused", *refused));
            }
        })
    })
    .unwrap();
    let (manager, shop) = (locks.manager(), Shop::default());
    assert!(
        timeout(SECOND, manager.scope(shop.checkout(SECOND * 3)))
            .await
            .is_err()
    );
    assert!(manager.scope(shop.checkout(SECOND * 100)).await.is_err());
    assert_eq!(
        *seen.lock().unwrap(),
        [("dropped", true), ("refused", false), ("dropped", false)]
    );
}

#[tokio::test(start_paused = true)]
async fn a_scoped_task_gets_its_locks_in_a_shutdown_while_its_function_runs() {
    let locks = TestLocks::new();
    let manager = locks.manager();
    let spawn = |after: Duration| {
        let inside = manager.clone();
        tokio::spawn(manager.scope(async move {
            pass(after).await;
            inside.lock("ledger:7").run(async || {}).await
        }))
    };
    let function = manager.lock("order:1").run(async || {
        let late = spawn(SECOND * 3);
        (spawn(SECOND * 2).await.unwrap(), late)
    });
    let keeps_it_going = manager.lock("order:2").run(|| pass(SECOND * 5));
    let deploys = async {
        pass(SECOND).await;
        manager.shutdown(SECOND * 20).await;
    };
    let (returned, _, ()) = tokio::join!(function, keeps_it_going, deploys);
    let (booked, late) = returned.unwrap();
    booked.unwrap();
    let late = late.await.unwrap();
    assert!(
        matches!(late, Err(LockError::ShuttingDown { .. })),
        "{late:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_shutdown_of_either_manager_waits_for_a_function_that_names_its_own() {
    for shuts_down_own in [false, true] {
        let (_locks, own, shop) = shop();
        let outer = TestLocks::new().manager().clone();
        let call = outer.run_to_end(own.scope(Arc::clone(&shop).handler(SECOND * 3, SECOND)));
        assert!(timeout(SECOND, call).await.is_err());
        let manager = if shuts_down_own { own } else { outer };
        manager.shutdown(SECOND * 20).await;
        assert_eq!(shop.notes(), WHOLE);
    }
}

#[tokio::test]
async fn a_shutdown_is_visible_from_its_first_poll_and_stays_so() {
    use futures_util::FutureExt;

    for url in ["memory://", "none://?app=billing&env=test"] {
        let manager = LockManager::from_url(url).unwrap();
        assert!(!manager.is_shutting_down());
        manager.clone().shutdown(SECOND).now_or_never();
        assert!(manager.is_shutting_down());
        manager.shutdown(SECOND).await;
        assert!(manager.is_shutting_down());
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_shutdown_does_not_stop_the_function_of_another_manager() {
    let (_locks, own, shop) = shop();
    let outer = TestLocks::new().manager().clone();
    let call = outer.run_to_end(own.scope(Arc::clone(&shop).handler(SECOND * 3, SECOND)));
    assert!(timeout(SECOND, call).await.is_err());
    outer.shutdown(SECOND).await;
    own.shutdown(SECOND * 20).await;
    assert_eq!(shop.notes(), WHOLE);
}

#[tokio::test(start_paused = true)]
async fn a_future_holds_on_to_no_manager_of_its_later_functions() {
    let (_locks, manager, shop) = shop();
    let tenant = TestLocks::new().manager().clone();
    let job = async move {
        let handler = || Arc::clone(&shop).handler(SECOND, SECOND);
        handler().await.unwrap();
        tenant.scope(handler()).await.unwrap();
        timeout(SECOND, tenant.shutdown(SECOND * 20)).await
    };
    assert!(manager.run_to_end(job).await.is_ok());
}
