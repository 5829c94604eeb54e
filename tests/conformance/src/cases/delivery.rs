//! A function has succeeded and its process lives, but its result is late. The function doesn't run again.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::BackendErrorKind::{self, Protocol, Timeout, Unreachable};
use lockruntime::{Done, LockError, LockManager};
use tokio::sync::{Barrier, Notify};

use super::Scene;
use crate::obstacles::{Obstacles, Obstructed};
use crate::timing;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

type Paid = Result<Result<Done<String>, ()>, LockError>;

async fn receipt(text: &str) -> Result<String, ()> {
    Ok(text.to_owned())
}

#[track_caller]
fn assert_replayed(paid: Paid, what: &str) {
    let done = paid.unwrap().unwrap();
    assert_eq!((&*done.value, done.replayed), ("first", true), "{what}");
}

impl Scene {
    /// A manager whose calls don't wait long for their releases.
    fn obstructed(
        &self,
        refuses: Option<(usize, BackendErrorKind)>,
    ) -> (LockManager, Arc<Mutex<Obstacles>>) {
        let obstacles = Arc::<Mutex<Obstacles>>::default();
        obstacles.lock().unwrap().refuses = refuses;
        let backend = Arc::new(Obstructed {
            inner: self.storage.backend(),
            obstacles: Arc::clone(&obstacles),
        });
        let builder = LockManager::builder().backend(backend);
        let manager = self.manager_with(builder, |builder| builder.release_timeout(timing::TICK));
        (manager, obstacles)
    }

    /// Deletes results when their dropped manager has ended. Until then it may store them again.
    async fn forget_after(&self, obstacles: &Arc<Mutex<Obstacles>>, keys: &[String]) {
        let has_ended = async || Arc::strong_count(obstacles) == 1;
        timing::until("the manager ends", has_ended).await;
        for key in keys {
            _ = self
                .ask(async |locks| locks.forget_result(lockruntime::raw(key)).await)
                .await;
        }
    }
}

/// No result gets through for two leases, while a duplicate waits in another process.
pub async fn a_lock_is_renewed_while_its_result_is_on_the_way(scene: Scene) {
    let (scene, other) = (&scene, &scene.manager());
    let case = async |how: &str| {
        let key = format!("{}-{how}", scene.key);
        let (manager, obstacles) = scene.obstructed(Some((0, Timeout)));
        let request = manager.lock(lockruntime::raw(&key)).lease(timing::lease());
        let request = match how {
            "no-watchdog" => request.watchdog(false),
            "min-hold" => request.min_hold(timing::lease() / 2),
            _ => request,
        };
        request
            .once(DAY)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(|| receipt("first"))
            .await
            .unwrap()
            .unwrap();
        if how == "shutdown" {
            manager.shutdown(timing::TICK).await;
        }
        let manager = (how != "dropped-manager").then_some(manager);
        let duplicate = other
            .lock(lockruntime::raw(&key))
            .once(DAY)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(|| receipt("second"));
        let opens = async {
            timing::pass(timing::lease() * 2).await;
            obstacles.lock().unwrap().refuses = None;
        };
        assert_replayed(tokio::join!(duplicate, opens).0, how);
        drop(manager);
        scene.forget_after(&obstacles, &[key]).await;
    };
    let cases = [
        "plain",
        "no-watchdog",
        "min-hold",
        "shutdown",
        "dropped-manager",
    ];
    timing::soon("all duplicates end", join_all(cases.map(case))).await;
    scene.end(0).await;
}

/// The lease ends, and the storage gives the lock to whoever asks.
pub async fn a_call_never_overtakes_a_result_of_its_own_manager(scene: Scene) {
    let (manager, obstacles) = scene.obstructed(Some((0, Timeout)));
    let (request, begun) = (
        || {
            manager
                .lock(lockruntime::raw(&scene.key))
                .once(DAY)
                .on_interrupted(lockruntime::OnInterrupted::Run)
        },
        Notify::new(),
    );
    let first = manager
        .lock(lockruntime::raw(&scene.key))
        .lease(timing::lease())
        .once(DAY)
        .on_interrupted(lockruntime::OnInterrupted::Run);
    let first = first.run(async || {
        begun.notify_one();
        scene.until_waiting(2).await;
        obstacles.lock().unwrap().loses_renewals = true;
        receipt("first").await
    });
    let waiting = async {
        begun.notified().await;
        join_all([(); 2].map(|()| request().run(|| receipt("second")))).await
    };
    let both = async { tokio::join!(first, waiting) };
    let (first, waiting) = timing::soon("the waiting calls end", both).await;
    first.unwrap().unwrap();
    for paid in waiting {
        assert_replayed(paid, "a call that waited");
    }
    scene.until_unused(&scene.key).await;
    assert_replayed(request().run(|| receipt("third")).await, "a retry");
    assert_replayed(request().try_run(|| receipt("third")).await, "reject mode");
    assert_eq!(scene.result().await, None, "the storage has none yet");
    manager
        .lock(lockruntime::raw(&scene.key))
        .run(async || {})
        .await
        .unwrap();

    obstacles.lock().unwrap().refuses = None;
    timing::until("it is stored", async || scene.result().await.is_some()).await;
    drop(manager);
    let keys = std::slice::from_ref(&scene.key);
    scene.forget_after(&obstacles, keys).await;
    scene.end(0).await;
}

/// The storage replies with an error, closes the connection, or doesn't reply.
pub async fn a_success_is_stored_without_a_value_that_the_storage_refuses(scene: Scene) {
    let (scene, other) = (&scene, &scene.manager());
    let case = async |kind| {
        let (key, large) = (format!("{}-{kind:?}", scene.key), "x".repeat(20_000));
        let (manager, obstacles) = scene.obstructed(Some((10_000, kind)));
        let first = manager
            .lock(lockruntime::raw(&key))
            .lease(timing::lease())
            .once(DAY)
            .on_interrupted(lockruntime::OnInterrupted::Run);
        let first = first.run(|| receipt(&large)).await;
        assert_eq!(first.unwrap().unwrap().value, large);
        let again = other
            .lock(lockruntime::raw(&key))
            .once(DAY)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(|| receipt("second"))
            .await;
        let is_refused = matches!(again, Err(LockError::NoResult { .. }));
        assert!(is_refused, "{kind:?}: {again:?}");
        drop(manager);
        scene.forget_after(&obstacles, &[key]).await;
    };
    let cases = [Protocol, Unreachable, Timeout].map(case);
    timing::soon("all duplicates end", join_all(cases)).await;
    scene.end(0).await;
}

/// On a slow network, renewals wait behind all results that are under way.
pub async fn large_results_take_turns(scene: Scene) {
    let (manager, obstacles) = scene.obstructed(None);
    let keys = Vec::from_iter((0..12).map(|id| format!("{}-{id}", scene.key)));
    let (large, together) = ("x".repeat(100_000), Barrier::new(keys.len()));
    let calls = keys.iter().map(|key| {
        manager
            .lock(lockruntime::raw(key))
            .once(DAY)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(async || {
                together.wait().await;
                receipt(&large).await
            })
    });
    for paid in timing::soon("all calls end", join_all(calls)).await {
        paid.unwrap().unwrap();
    }
    drop(manager);
    scene.forget_after(&obstacles, &keys).await;
    let most = obstacles.lock().unwrap().most_under_way;
    assert!((100_000..=512 * 1_024).contains(&most), "{most} bytes");
    scene.end(0).await;
}
