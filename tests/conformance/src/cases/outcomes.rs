//! Unknown outcomes: an error after an effect leaves a mark, and `resolve` settles it.

use std::future::{pending, ready};
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::backend::InterruptedKey;
use lockruntime::{LockError, LockManager, OnInterrupted, Resolution, Resolved, start_effect};
use tokio::sync::Notify;

use super::Scene;
use crate::timing;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

type Answer = Result<Resolution<u32>, &'static str>;

async fn never_asked() -> Answer {
    panic!("the bank must not be asked")
}

impl Scene {
    /// Makes an attempt whose bank doesn't answer.
    async fn time_out(&self, manager: &LockManager, ttl: Duration) {
        let attempt = manager
            .lock(lockruntime::raw(&self.key))
            .once(ttl)
            .on_interrupted(OnInterrupted::Run)
            .run(async || {
                start_effect();
                Err::<u32, _>("no answer")
            });
        assert_eq!(attempt.await.unwrap(), Err("no answer"));
    }

    /// Retries with `"refuse"`, and returns the receipt. A retry that runs pays with receipt 0.
    async fn retry(&self, manager: &LockManager) -> Result<u32, LockError> {
        let once = manager
            .lock(lockruntime::raw(&self.key))
            .once(DAY)
            .fingerprint("any amount");
        let retry = once.on_interrupted(OnInterrupted::RefuseAfter(
            lockruntime::EffectStart::AtStartEffect,
        ));
        Ok(retry.run(|| ready(Ok::<_, ()>(0))).await?.unwrap().value)
    }

    async fn resolve(&self, manager: &LockManager, ask: impl Future<Output = Answer>) -> Resolved {
        manager
            .resolve(lockruntime::raw(&self.key), || ask)
            .await
            .unwrap()
            .unwrap()
    }

    /// Connects a fragile manager. `resolve` ignores `wait`, so it would only give a slow login
    /// that manager's short `release_timeout`.
    async fn connect(&self, manager: &LockManager) {
        let first = manager.lock(lockruntime::raw(&self.key)).run(async || {});
        timing::soon("it connects", first).await.unwrap();
        self.until_unused(&self.key).await;
    }

    async fn clean_up(&self, manager: &LockManager, warnings: usize) {
        let forgotten = manager.forget_result(lockruntime::raw(&self.key)).await;
        if forgotten.unwrap() == lockruntime::Forgotten::OnlyMarked {
            self.clear_mark(manager).await;
        }
        self.end(warnings).await;
    }
}

pub async fn an_error_after_an_effect_refuses_the_duplicates_in_the_queue(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let charges = AtomicU32::new(0);
    let pay = async |manager: &LockManager| {
        let once = manager
            .lock(lockruntime::raw(&scene.key))
            .once(DAY)
            .on_interrupted(OnInterrupted::Run);
        let call = once
            .on_interrupted(OnInterrupted::RefuseAfter(
                lockruntime::EffectStart::AtStartEffect,
            ))
            .run(async || {
                start_effect();
                if charges.fetch_add(1, SeqCst) == 0 {
                    scene.until_waiting(9).await;
                }
                Err::<u32, _>("no answer")
            });
        matches!(call.await, Err(LockError::Interrupted { .. }))
    };
    let refused = join_all([&manager, &other].repeat(5).into_iter().map(pay)).await;
    assert_eq!(charges.load(SeqCst), 1);
    assert_eq!(refused.iter().filter(|refused| **refused).count(), 9);
    scene.clean_up(&manager, 9).await;
}

pub async fn a_declined_effect_removes_only_its_own_mark(scene: Scene) {
    let manager = scene.manager();
    let decline = async || {
        let attempt = manager
            .lock(lockruntime::raw(&scene.key))
            .once(DAY)
            .on_interrupted(OnInterrupted::Run)
            .run(async || {
                start_effect().did_not_happen();
                Err::<u32, _>("declined")
            });
        attempt.await.unwrap().unwrap_err();
    };
    decline().await;
    scene.assert_no_mark().await;
    scene.time_out(&manager, DAY).await;
    decline().await;
    assert!(scene.mark().await.is_some());
    scene.clean_up(&manager, 0).await;
}

pub async fn done_becomes_the_result_for_the_remaining_ttl_of_the_mark(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    scene.time_out(&manager, DAY / 4).await;
    let done = scene.resolve(&other, ready(Ok(Resolution::Done(7)))).await;
    assert_eq!(done, Resolved::Done);
    scene.assert_no_mark().await;
    let ttl = scene.result().await.unwrap();
    assert!(ttl > DAY / 5 && ttl < DAY / 3, "{ttl:?}");
    assert_eq!(scene.retry(&manager).await.unwrap(), 7);
    assert_eq!(
        scene.resolve(&other, never_asked()).await,
        Resolved::NotMarked
    );
    scene.clean_up(&manager, 0).await;
}

pub async fn not_done_lets_the_next_call_run(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    for _ in 0..2 {
        scene.time_out(&manager, DAY).await;
    }
    let cleared = scene.resolve(&other, ready(Ok(Resolution::NotDone))).await;
    assert_eq!(cleared, Resolved::NotDone);
    assert_eq!((scene.mark().await, scene.result().await), (None, None));
    assert_eq!(
        scene.resolve(&other, never_asked()).await,
        Resolved::NotMarked
    );
    assert_eq!(scene.retry(&manager).await.unwrap(), 0);
    scene.clean_up(&manager, 0).await;
}

pub async fn a_question_without_an_answer_keeps_the_mark_and_its_ttl(scene: Scene) {
    let manager = scene.manager();
    scene.time_out(&manager, DAY / 4).await;
    let ttl = scene.mark().await;
    let unknown = manager.resolve(lockruntime::raw(&scene.key), || {
        ready(Answer::Err("unknown"))
    });
    assert_eq!(unknown.await.unwrap(), Err("unknown"));

    let asking = Notify::new();
    let hangs = async {
        asking.notify_one();
        pending().await
    };
    tokio::select! {
        resolved = scene.resolve(&manager, hangs) => panic!("{resolved:?}"),
        () = asking.notified() => {}
    }
    scene.until_unused(&scene.key).await;

    let (fragile, connection) = scene.fragile();
    scene.connect(&fragile).await;
    let crashes = fragile.resolve(lockruntime::raw(&scene.key), async || {
        connection.cut();
        pending::<Answer>().await
    });
    let error = crashes.await.unwrap_err();
    assert!(error.is_lost(), "{error}");
    scene.until_unused(&scene.key).await;

    let left = scene.mark().await;
    assert!(left > Some(DAY / 5) && left <= ttl, "{left:?} of {ttl:?}");
    connection.heal();
    drop((fragile, connection));
    scene.clean_up(&manager, 1).await;
}

pub async fn retries_and_a_second_resolve_stay_out_during_the_question(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    scene.time_out(&manager, DAY).await;
    let asking = Notify::new();
    let raced = Notify::new();
    let ask = async {
        asking.notify_one();
        raced.notified().await;
        Ok(Resolution::Done(7))
    };
    let race = async {
        asking.notified().await;
        assert_eq!(scene.resolve(&other, never_asked()).await, Resolved::Busy);
        let answers = async {
            scene.until_waiting(2).await;
            raced.notify_one();
        };
        let (here, there, ()) = tokio::join!(scene.retry(&manager), scene.retry(&other), answers);
        [here.unwrap(), there.unwrap()]
    };
    let outcomes = tokio::join!(scene.resolve(&manager, ask), race);
    assert_eq!(outcomes, (Resolved::Done, [7, 7]));
    scene.clean_up(&manager, 0).await;
}

pub async fn no_answer_replaces_a_late_result_that_arrives_during_the_question(scene: Scene) {
    let manager = scene.manager();
    for answer in [Resolution::NotDone, Resolution::Done(7)] {
        scene.time_out(&manager, DAY).await;
        let (paused, connection) = scene.fragile();
        let pays = paused
            .lock(lockruntime::raw(&scene.key))
            .once(DAY)
            .on_interrupted(OnInterrupted::Run)
            .run(async || {
                connection.cut();
                Ok::<u32, ()>(5)
            });
        pays.await.unwrap().unwrap();
        scene.until_unused(&scene.key).await;
        let ask = async {
            connection.heal();
            timing::until("the result arrives", async || {
                scene.result().await.is_some()
            })
            .await;
            Ok(answer)
        };
        assert_ne!(scene.resolve(&manager, ask).await, Resolved::Done);
        assert_eq!(scene.retry(&manager).await.unwrap(), 5, "{answer:?}");
        paused.shutdown(timing::TIMEOUT).await;
        assert_eq!(
            manager
                .forget_result(lockruntime::raw(&scene.key))
                .await
                .unwrap(),
            lockruntime::Forgotten::Deleted
        );
    }
    scene.end(0).await;
}

pub async fn a_late_not_done_is_an_error_and_keeps_the_mark_of_a_newer_attempt(scene: Scene) {
    let (manager, (fragile, connection)) = (scene.manager(), scene.fragile());
    scene.time_out(&manager, DAY).await;
    scene.connect(&fragile).await;
    let late = fragile.resolve(lockruntime::raw(&scene.key), async || {
        connection.stall();
        Answer::Ok(Resolution::NotDone)
    });
    late.await.unwrap_err();
    scene.time_out(&manager, DAY).await;
    connection.heal();
    fragile.shutdown(timing::TIMEOUT).await;
    assert!(scene.mark().await.is_some());
    drop((fragile, connection));
    scene.clean_up(&manager, 0).await;
}

pub async fn an_entry_does_not_resolve_an_attempt_that_is_younger_than_it_says(scene: Scene) {
    let manager = scene.manager();
    scene.time_out(&manager, DAY / 2).await;
    let entry = InterruptedKey::new(&scene.key, scene.mark().await.unwrap());
    // A longer TTL stands for the time that passes until the next attempt.
    scene.time_out(&manager, DAY).await;
    let stale = manager.resolve(&entry, never_asked).await.unwrap();
    assert_eq!(stale, Ok(Resolved::Busy));

    let entry = InterruptedKey::new(&scene.key, scene.mark().await.unwrap());
    let fresh = manager.resolve(entry, || ready(Answer::Ok(Resolution::NotDone)));
    assert_eq!(fresh.await.unwrap(), Ok(Resolved::NotDone));
    scene.end(0).await;
}
