//! The marks of interrupted attempts: what sets one, what keeps it, and what clears it.

use std::sync::Arc;
use std::time::Duration;

use lockruntime::{Done, LockError, LockManager, OnInterrupted, OnMark};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::Scene;
use crate::timing;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn told() -> bool {
    lockruntime::current().unwrap().was_interrupted()
}

impl Scene {
    /// Whether a function is told of an interrupted attempt. The function returns an error, which must change nothing.
    async fn is_told(&self, manager: &LockManager) -> bool {
        let asks = manager
            .lock(lockruntime::raw(&self.key))
            .once(DAY)
            .on_interrupted(OnInterrupted::Run)
            .run(async || Err::<(), _>(told()));
        asks.await.unwrap().unwrap_err()
    }

    /// Starts an attempt that panics when it is notified, and waits until it has begun.
    async fn attempt(
        &self,
        manager: &LockManager,
        keep: Duration,
    ) -> (JoinHandle<Result<(), LockError>>, Arc<Notify>) {
        let (manager, key) = (manager.clone(), self.key.clone());
        let (begun, panics) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let function = {
            let (begun, panics) = (Arc::clone(&begun), Arc::clone(&panics));
            async move {
                begun.notify_one();
                panics.notified().await;
                std::panic::resume_unwind(Box::new("the function panics"))
            }
        };
        let call = tokio::spawn(async move {
            manager
                .lock(lockruntime::raw(&key))
                .once(keep)
                .on_interrupted(OnInterrupted::Run)
                .run::<(), (), _>(|| function)
                .await
                .map(drop)
        });
        timing::soon("the attempt begins", begun.notified()).await;
        (call, panics)
    }

    /// Checks that an attempt has left a mark, which errors and `forget_result` keep, and clears it.
    async fn assert_marked(&self, manager: &LockManager, cause: &str) {
        assert!(self.is_told(manager).await, "{cause}");
        assert!(
            self.is_told(manager).await,
            "{cause}: an error keeps the mark"
        );
        let left = self.mark().await;
        assert!(
            left > Some(DAY / 2) && left <= Some(DAY),
            "{cause}: {left:?}"
        );
        self.clear_mark(manager).await;
        assert!(!self.is_told(manager).await, "{cause}: forgotten");
    }
}

pub async fn every_interruption_leaves_a_mark(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    assert!(!scene.is_told(&other).await);
    assert!(!scene.is_told(&other).await, "an error sets no mark");

    let (call, _panics) = scene.attempt(&manager, DAY).await;
    assert_eq!(scene.mark().await, None, "it still runs");
    assert_eq!(
        other
            .forget_result(lockruntime::raw(&scene.key))
            .await
            .unwrap(),
        lockruntime::Forgotten::Missing
    );
    call.abort();
    scene.assert_marked(&other, "a drop").await;

    let (call, panics) = scene.attempt(&manager, DAY).await;
    panics.notify_one();
    assert!(call.await.unwrap_err().is_panic());
    scene.assert_marked(&other, "a panic").await;

    let capped = manager
        .lock(lockruntime::raw(&scene.key))
        .max_hold(timing::lease() / 2)
        .once(DAY)
        .on_interrupted(OnInterrupted::Run);
    let capped = capped.run(std::future::pending::<Result<(), ()>>).await;
    assert!(matches!(capped, Err(LockError::HoldCapReached { .. })));
    scene.assert_marked(&other, "max_hold").await;

    let inner = format!("{}-inner", scene.key);
    let inner = manager
        .lock(lockruntime::raw(&inner))
        .max_hold(timing::lease() / 2)
        .run(std::future::pending::<()>);
    let outer = manager
        .lock(lockruntime::raw(&scene.key))
        .once(DAY)
        .on_interrupted(OnInterrupted::Run)
        .run(|| inner)
        .await;
    assert!(matches!(outer, Ok(Err(LockError::HoldCapReached { .. }))));
    scene
        .assert_marked(&other, "the error of an inner function that was stopped")
        .await;

    let (call, _panics) = scene.attempt(&manager, DAY).await;
    manager.shutdown(timing::lease() / 2).await;
    assert!(call.await.unwrap().unwrap_err().is_lost());
    scene.assert_marked(&other, "a shutdown").await;
    // the drop, and the lock that the shutdown has ended
    scene.end(2).await;
}

/// The storage hears nothing more of the holder, as after a crash. The next call is waiting already.
pub async fn a_lost_lock_leaves_a_mark(scene: Scene) {
    let (manager, (fragile, connection)) = (scene.manager(), scene.fragile());
    let (call, _panics) = scene.attempt(&fragile, DAY).await;
    connection.cut();
    assert!(timing::soon("the lease ends", scene.is_told(&manager)).await);
    assert!(call.await.unwrap().unwrap_err().is_lost());
    connection.heal();
    fragile.shutdown(timing::TIMEOUT).await;
    scene.assert_marked(&manager, "a lost lock").await;
    drop((fragile, connection));
    scene.end(1).await;
}

pub async fn refuse_runs_nothing_until_the_mark_is_gone(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let (call, panics) = scene.attempt(&manager, DAY).await;
    let refusing = async |manager: &LockManager| {
        // a refusal does no work, so it doesn't keep the key
        let request = manager
            .lock(lockruntime::raw(&scene.key))
            .min_hold(DAY / 2)
            .once(DAY)
            .on_interrupted(OnInterrupted::Run);
        let function = async || Ok::<_, ()>(told());
        request
            .on_interrupted(OnInterrupted::RefuseAfter(
                lockruntime::EffectStart::AtStartEffect,
            ))
            .run(function)
            .await
    };
    let interrupts = async {
        scene.until_waiting(2).await;
        panics.notify_one();
    };
    let both = async { tokio::join!(refusing(&manager), refusing(&other), interrupts) };
    let (here, there, ()) = timing::soon("both are refused", both).await;
    for refused in [here, there, refusing(&other).await] {
        let error = refused.unwrap_err();
        assert!(
            matches!(error, LockError::Interrupted { .. }) && !error.is_safe_to_retry(),
            "{error}"
        );
    }
    assert!(call.await.unwrap_err().is_panic());
    // a call that may run is told, and its success clears the mark
    let checked = other
        .lock(lockruntime::raw(&scene.key))
        .once(DAY)
        .on_interrupted(OnInterrupted::Run)
        .run(async || Ok::<_, ()>(told()))
        .await;
    assert!(checked.unwrap().unwrap().value);
    scene.assert_no_mark().await;
    let (value, replayed) = (true, true);
    assert_eq!(
        refusing(&manager).await.unwrap(),
        Ok(Done { value, replayed })
    );
    assert_eq!(
        other
            .forget_result(lockruntime::raw(&scene.key))
            .await
            .unwrap(),
        lockruntime::Forgotten::Deleted
    );
    scene.end(3).await;
}

pub async fn a_call_that_never_began_leaves_no_mark(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    for waits in [false, true] {
        let guard = match waits {
            true => Some(
                other
                    .lock(lockruntime::raw(&scene.key))
                    .acquire()
                    .await
                    .unwrap(),
            ),
            false => None,
        };
        let begun = std::sync::OnceLock::new();
        let function = async || Ok::<_, ()>(*begun.get_or_init(|| 1));
        let mut call = Box::pin(
            manager
                .lock(lockruntime::raw(&scene.key))
                .once(DAY)
                .on_interrupted(OnInterrupted::Run)
                .run(function),
        );
        let returned = futures_util::poll!(&mut call).is_ready();
        if begun.get().is_some() {
            // the watchdog's thread was faster than this one
            if !returned {
                call.await.unwrap().unwrap();
            }
            assert_eq!(
                manager
                    .forget_result(lockruntime::raw(&scene.key))
                    .await
                    .unwrap(),
                lockruntime::Forgotten::Deleted
            );
            continue;
        }
        if let Some(guard) = guard {
            scene.until_waiting(1).await;
            guard.release().await.unwrap();
        }
        // the call has its lock, and isn't polled again
        scene
            .until("it has the lock", |snapshot| snapshot.held.is_some())
            .await;
        drop(call);
        assert!(!scene.is_told(&other).await, "waits: {waits}");
    }
    scene.end(0).await;
}

pub async fn an_error_that_arrives_late_still_removes_its_mark(scene: Scene) {
    let (manager, (fragile, connection)) = (scene.manager(), scene.fragile());
    let function = async || {
        connection.cut();
        Err::<(), _>("no")
    };
    let failed = fragile
        .lock(lockruntime::raw(&scene.key))
        .once(DAY)
        .on_interrupted(OnInterrupted::Run)
        .run(function)
        .await;
    assert_eq!(failed.unwrap(), Err("no"));
    assert!(
        timing::soon("the lease ends", scene.is_told(&manager)).await,
        "nobody can know yet"
    );
    connection.heal();
    timing::until("the mark is removed", async || scene.mark().await.is_none()).await;
    assert!(!scene.is_told(&manager).await);
    drop((fragile, connection));
    scene.end(0).await;
}

pub async fn a_mark_ends_with_the_time_of_once(scene: Scene) {
    let (manager, keep) = (scene.manager(), timing::millis(100));
    let (call, panics) = scene.attempt(&manager, keep).await;
    panics.notify_one();
    assert!(call.await.unwrap_err().is_panic());
    timing::pass(keep + timing::TICK).await;
    assert!(!scene.is_told(&manager).await);
    scene.end(0).await;
}

pub async fn a_mark_can_be_forgotten_during_min_hold(scene: Scene) {
    let manager = scene.manager();
    let request = manager
        .lock(lockruntime::raw(&scene.key))
        .min_hold(DAY / 2)
        .max_hold(timing::lease() / 2);
    let capped = request
        .once(DAY)
        .on_interrupted(OnInterrupted::Run)
        .run(std::future::pending::<Result<(), ()>>)
        .await;
    assert!(matches!(capped, Err(LockError::HoldCapReached { .. })));
    timing::until("the mark shows", async || scene.mark().await.is_some()).await;

    let owner = scene.held().await.owner;
    _ = manager
        .evict(lockruntime::raw(&scene.key), owner)
        .await
        .unwrap();
    scene.clear_mark(&manager).await;
    assert!(!scene.is_told(&manager).await);
    scene.end(0).await;
}

/// The refusing call is waiting already, so it gets the lock by a handoff.
pub async fn a_plain_call_with_on_mark_finds_the_mark_of_the_previous_holder(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let (call, panics) = scene.attempt(&manager, DAY).await;
    let plain = |on_mark| {
        other
            .lock(lockruntime::raw(&scene.key))
            .on_mark(on_mark)
            .run(async || told())
    };
    let interrupt = async {
        scene.until_waiting(1).await;
        panics.notify_one();
    };
    let (refused, ()) = tokio::join!(plain(OnMark::Refuse), interrupt);
    assert!(
        matches!(refused, Err(LockError::Interrupted { .. })),
        "{refused:?}"
    );
    assert!(call.await.unwrap_err().is_panic());
    assert!(plain(OnMark::Run).await.unwrap());

    scene.assert_marked(&other, "a plain call").await;
    assert!(!plain(OnMark::Refuse).await.unwrap());
    scene.end(1).await;
}
