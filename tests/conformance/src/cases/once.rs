//! Functions that run once: who runs, who gets the stored value, and what isn't stored.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lockruntime::{Done, LockError, LockManager, distributed_lock};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::whole_lease::check_each_way;
use super::{Log, Scene};
use crate::timing;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

type Paid = Result<Result<Done<usize>, String>, LockError>;

/// Counts how often it runs, and returns the count.
async fn pay(runs: &AtomicUsize) -> Result<usize, String> {
    timing::pass(timing::millis(2)).await;
    Ok(runs.fetch_add(1, Ordering::SeqCst) + 1)
}

fn done(value: usize, replayed: bool) -> Done<usize> {
    Done { value, replayed }
}

impl Scene {
    async fn once(&self, manager: &LockManager, runs: &AtomicUsize) -> Paid {
        manager
            .lock(lockruntime::raw(&self.key))
            .once(DAY)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(|| pay(runs))
            .await
    }

    /// Deletes the result, so that nothing is left.
    async fn forget(&self, manager: &LockManager) {
        assert!(self.result().await > Some(DAY / 2));
        assert_eq!(
            manager
                .forget_result(lockruntime::raw(&self.key))
                .await
                .unwrap(),
            lockruntime::Forgotten::Deleted
        );
        assert_eq!(
            manager
                .forget_result(lockruntime::raw(&self.key))
                .await
                .unwrap(),
            lockruntime::Forgotten::Missing
        );
    }
}

/// Later calls return the first value, in every manager. An error, a cancelled call and a panic store nothing.
pub async fn later_calls_get_the_value(scene: Scene) {
    let (manager, other, runs) = (scene.manager(), scene.manager(), AtomicUsize::new(0));
    let lock = || {
        manager
            .lock(lockruntime::raw(&scene.key))
            .once(DAY)
            .on_interrupted(lockruntime::OnInterrupted::Run)
    };
    let failed = lock().run(async || Err::<usize, _>("no")).await;
    assert_eq!(failed.unwrap(), Err("no"));
    let begun = Notify::new();
    let endless = lock().run(async || {
        begun.notify_one();
        std::future::pending::<Result<usize, String>>().await
    });
    tokio::select! {
        ended = endless => panic!("{ended:?}"),
        () = begun.notified() => {}
    }
    assert_eq!(scene.result().await, None);
    assert_eq!(scene.once(&other, &runs).await.unwrap(), Ok(done(1, false)));
    for manager in [&manager, &other, &manager] {
        assert_eq!(scene.once(manager, &runs).await.unwrap(), Ok(done(1, true)));
    }
    let tried = lock().try_run(|| pay(&runs)).await.unwrap();
    assert_eq!(tried, Ok(done(1, true)));
    scene.assert_free(&manager).await;
    scene.forget(&other).await;
    assert_eq!(
        scene.once(&manager, &runs).await.unwrap(),
        Ok(done(2, false))
    );
    scene.forget(&other).await;
    // the cancelled call
    scene.end(1).await;
}

/// Waiting calls with `once` get the value together, and the lock goes to the first call without it.
pub async fn waiting_calls_get_the_value(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let (runs, finish, log) = (
        Arc::new(AtomicUsize::new(0)),
        Arc::new(Notify::new()),
        Arc::new(Log::default()),
    );
    let mut calls = JoinSet::new();
    let first = {
        let (manager, key, finish) = (manager.clone(), scene.key.clone(), Arc::clone(&finish));
        tokio::spawn(async move {
            let function = async || {
                finish.notified().await;
                Ok::<_, String>(0)
            };
            manager
                .lock(lockruntime::raw(&key))
                .once(DAY)
                .on_interrupted(lockruntime::OnInterrupted::Run)
                .run(function)
                .await
                .unwrap()
        })
    };
    scene
        .until("the first runs", |snapshot| snapshot.held.is_some())
        .await;
    for waiting in 0..12 {
        let manager = [&manager, &other][waiting % 2].clone();
        let (key, runs, log) = (scene.key.clone(), Arc::clone(&runs), Arc::clone(&log));
        calls.spawn(async move {
            if waiting == 3 || waiting == 8 {
                let guard = manager
                    .lock(lockruntime::raw(&key))
                    .acquire()
                    .await
                    .unwrap();
                log.note(waiting.to_string());
                return guard.release().await.unwrap();
            }
            let paid = manager
                .lock(lockruntime::raw(&key))
                .once(DAY)
                .on_interrupted(lockruntime::OnInterrupted::Run)
                .run(|| pay(&runs))
                .await;
            assert_eq!(paid.unwrap(), Ok(done(0, true)), "{waiting}");
        });
        scene.until_waiting(waiting + 1).await;
    }
    finish.notify_one();
    assert_eq!(first.await.unwrap(), Ok(done(0, false)));
    timing::soon("all have the value", calls.join_all()).await;
    assert_eq!(log.all(), ["3", "8"]);
    assert_eq!(runs.load(Ordering::SeqCst), 0);
    scene.forget(&manager).await;
    scene.end(0).await;
}

/// The storage is out of reach when the function ends. The caller gets its value, and the result is stored as soon as possible, even after the
/// lease.
pub async fn a_result_is_stored_after_an_outage(scene: Scene) {
    let (manager, (fragile, connection)) = (scene.manager(), scene.fragile());
    let runs = AtomicUsize::new(0);
    let function = async || {
        connection.cut();
        Ok::<_, String>(7)
    };
    let paid = fragile
        .lock(lockruntime::raw(&scene.key))
        .once(DAY)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(function)
        .await;
    assert_eq!(paid.unwrap(), Ok(done(7, false)));
    scene
        .until("the lease is over", |snapshot| snapshot.held.is_none())
        .await;
    connection.heal();
    let stored = async {
        while scene.result().await.is_none() {
            timing::pass(timing::TICK).await;
        }
    };
    timing::soon("the result is stored", stored).await;
    assert_eq!(
        scene.once(&manager, &runs).await.unwrap(),
        Ok(done(7, true))
    );
    // until its release has a reply, it may store the result again
    fragile.shutdown(timing::TIMEOUT).await;
    scene.forget(&manager).await;
    drop((fragile, connection));
    scene.end(0).await;
}

/// After its time a result is gone, and the function runs again.
pub async fn results_expire(scene: Scene) {
    let (manager, runs) = (scene.manager(), AtomicUsize::new(0));
    let keep = timing::millis(100);
    let pay = || {
        manager
            .lock(lockruntime::raw(&scene.key))
            .once(keep)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(|| pay(&runs))
    };
    assert_eq!(pay().await.unwrap(), Ok(done(1, false)));
    let again = async {
        loop {
            let paid = pay().await.unwrap().unwrap();
            if !paid.replayed {
                return paid.value;
            }
            timing::pass(timing::TICK).await;
        }
    };
    assert_eq!(timing::soon("it runs again", again).await, 2);
    timing::until("it expires", async || scene.result().await.is_none()).await;
    scene.end(0).await;
}

/// Another fingerprint is another request. A value that can't be returned is an error, and never a second run.
pub async fn a_result_that_does_not_fit_is_an_error_and_no_second_run(scene: Scene) {
    let (manager, runs) = (scene.manager(), AtomicUsize::new(0));
    let lock = || {
        manager
            .lock(lockruntime::raw(&scene.key))
            .once(DAY)
            .on_interrupted(lockruntime::OnInterrupted::Run)
    };
    let paid = lock().fingerprint("100:ACME").run(|| pay(&runs)).await;
    assert_eq!(paid.unwrap(), Ok(done(1, false)));
    let same = lock().fingerprint("100:ACME").run(|| pay(&runs)).await;
    assert_eq!(same.unwrap(), Ok(done(1, true)));
    let other = lock().fingerprint("200:ACME").run(|| pay(&runs)).await;
    assert!(
        matches!(other, Err(LockError::OtherRequest { .. })),
        "{other:?}"
    );
    let text = lock()
        .run(async || Ok::<String, String>(String::new()))
        .await;
    assert!(matches!(text, Err(LockError::NoResult { .. })), "{text:?}");
    scene.forget(&manager).await;
    let large = lock()
        .run(async || Ok::<_, String>("x".repeat(300_000)))
        .await;
    assert_eq!(large.unwrap().unwrap().value.len(), 300_000);
    let again = lock()
        .run(async || Ok::<_, String>("x".repeat(300_000)))
        .await;
    let text = again.unwrap_err().to_string();
    assert!(
        text.contains("too large") && text.contains("--replace"),
        "{text}"
    );
    assert_eq!(runs.load(Ordering::SeqCst), 1);
    scene.forget(&manager).await;
    scene.end(0).await;
}

/// What can't have a result of its own is refused before anything runs.
pub async fn once_needs_a_lock_of_its_own(scene: Scene) {
    let (manager, runs) = (scene.manager(), AtomicUsize::new(0));
    let other = format!("{}-other", scene.key);
    let mut requests = vec![manager.lock_all([&scene.key, &other].map(lockruntime::raw))];
    if scene.capabilities().shares {
        requests.extend([
            manager.lock(lockruntime::raw(&scene.key)).permits(2),
            manager.lock(lockruntime::raw(&scene.key)).read(),
        ]);
    }
    for request in requests {
        let refused = request
            .once(DAY)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(|| pay(&runs))
            .await;
        assert!(
            matches!(refused, Err(LockError::Misuse { .. })),
            "{refused:?}"
        );
    }
    let nested = manager
        .lock(lockruntime::raw(&scene.key))
        .run(|| scene.once(&manager, &runs))
        .await;
    let nested = nested.unwrap();
    assert!(
        matches!(nested, Err(LockError::Misuse { .. })),
        "{nested:?}"
    );
    let none = manager
        .lock(lockruntime::raw(&scene.key))
        .once(Duration::ZERO)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(|| pay(&runs))
        .await;
    assert!(
        matches!(none, Err(LockError::InvalidLease { .. })),
        "{none:?}"
    );
    assert_eq!(runs.load(Ordering::SeqCst), 0);
    scene.end(0).await;
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", fingerprint = "<amount>", ignore(runs), manager = locks)]
async fn attributed(
    locks: &LockManager,
    id: &str,
    amount: u32,
    runs: &AtomicUsize,
) -> Result<(u32, usize), LockError> {
    Ok((amount, runs.fetch_add(1, Ordering::SeqCst) + 1))
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", mode = "skip", manager = locks, ignore(fails, runs))]
async fn job(locks: &LockManager, id: &str, fails: bool, runs: &AtomicUsize) {
    runs.fetch_add(1, Ordering::SeqCst);
    assert!(!fails, "the job fails");
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", manager = locks, ignore(runs))]
async fn cancel(locks: &LockManager, id: &str, runs: &AtomicUsize) -> Result<(), LockError> {
    runs.fetch_add(1, Ordering::SeqCst);
    Ok(())
}

/// The same with the attribute. Another function doesn't get the result, and a job that panics runs again.
pub async fn the_attribute_stores_a_result_for_its_own_function(scene: Scene) {
    let (manager, runs) = (scene.manager(), Arc::new(AtomicUsize::new(0)));
    for _ in 0..3 {
        let paid = attributed(&manager, &scene.id, 100, &runs).await;
        assert_eq!(paid.unwrap(), (100, 1));
    }
    let other = attributed(&manager, &scene.id, 200, &runs).await;
    assert!(
        matches!(other, Err(LockError::OtherRequest { .. })),
        "{other:?}"
    );
    scene.forget(&manager).await;
    for _ in 0..2 {
        cancel(&manager, &scene.id, &runs).await.unwrap();
    }
    let other = attributed(&manager, &scene.id, 100, &runs).await;
    let text = other.unwrap_err().to_string();
    assert!(text.contains("function `cancel`"), "{text}");
    scene.forget(&manager).await;
    let panics = {
        let (manager, id, runs) = (manager.clone(), scene.id.clone(), Arc::clone(&runs));
        tokio::spawn(async move { job(&manager, &id, true, &runs).await })
    };
    assert!(panics.await.unwrap_err().is_panic());
    scene.assert_free(&manager).await;
    for _ in 0..3 {
        job(&manager, &scene.id, false, &runs).await;
    }
    assert_eq!(runs.load(Ordering::SeqCst), 4);
    scene.forget(&manager).await;
    scene.end(0).await;
}

/// The function takes longer than its result is kept. The calls that have waited for it get its value, and a later call runs again.
pub async fn waiting_calls_get_a_value_that_has_expired(scene: Scene) {
    let managers = [(); 3].map(|()| scene.manager());
    let (keep, runs) = (timing::millis(20), AtomicUsize::new(0));
    let call = async |manager: &LockManager| {
        let function = async || {
            scene.until_waiting(3).await;
            timing::pass(keep * 2).await;
            pay(&runs).await
        };
        let paid = manager
            .lock(lockruntime::raw(&scene.key))
            .once(keep)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(function)
            .await;
        paid.unwrap().unwrap().value
    };
    let calls = futures_util::future::join_all(managers.iter().cycle().take(4).map(call));
    assert_eq!(timing::soon("all have the value", calls).await, [1; 4]);
    timing::pass(keep).await;
    assert_eq!(
        scene.once(&managers[1], &runs).await.unwrap(),
        Ok(done(2, false))
    );
    scene.forget(&managers[0]).await;
    scene.end(0).await;
}

pub async fn a_function_with_once_outlasts_a_stall_of_half_its_lease(scene: Scene) {
    check_each_way(scene, async |manager, stall| {
        let payment = async || {
            stall.outlast().await;
            Ok::<(), ()>(())
        };
        let request = manager
            .lock(lockruntime::raw(stall.key()))
            .once(timing::lease())
            .on_interrupted(lockruntime::OnInterrupted::Run);
        let done = request.run(payment).await?.unwrap();
        assert!(!done.replayed, "{:?}", stall.way);
        Ok(())
    })
    .await;
}
