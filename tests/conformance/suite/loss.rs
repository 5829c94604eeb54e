//! Renewed locks, and lost ones.

use std::sync::Arc;

use lockruntime::{LockError, LossReason};
use tests::timing;

use super::{Log, Scene, Storage};

/// A lock is held for ten leases under the same token, while another caller waits.
pub(crate) async fn renewal_past_many_leases<S: Storage>(scene: Scene<S>) {
    let (manager, other) = (scene.storage.manager(), scene.storage.manager());
    let lease = timing::millis(200);
    let guard = manager
        .lock(&scene.key)
        .lease(lease)
        .acquire()
        .await
        .unwrap();
    let rival = tokio::spawn({
        let key = scene.key.clone();
        async move { other.lock(&key).acquire().await }
    });
    scene.until_waiting(&manager, 1).await;
    for _ in 0..10 {
        timing::pass(lease).await;
        assert!(guard.is_held() && guard.remaining() <= lease);
        let held = manager.snapshot(&scene.key).await.unwrap().held.unwrap();
        assert_eq!(
            (held.owner, held.token),
            (guard.owner_token(), guard.fencing_token())
        );
        assert!(!rival.is_finished());
    }
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    let rival = timing::soon("the rival enters", rival)
        .await
        .unwrap()
        .unwrap();
    assert!(rival.fencing_token() > token);
    rival.release().await.unwrap();
    scene.end(0).await;
}

/// The storage is unreachable for longer than the lease. The function is stopped before the other caller gets the lock, and the call
/// returns `Lost`.
pub(crate) async fn lost_lease<S: Storage>(scene: Scene<S>) {
    let (fragile, connection) = scene.storage.fragile();
    let other = scene.storage.manager();
    let log = Arc::new(Log::default());
    let task = tokio::spawn({
        let (key, log) = (scene.key.clone(), Arc::clone(&log));
        async move {
            let body = async {
                log.note("first");
                loop {
                    timing::pass(timing::millis(1)).await;
                    log.note("first");
                }
            };
            fragile.lock(&key).run(body).await
        }
    });
    let begun = || !log.all().is_empty();
    timing::until("the body begins", timing::timeout(), begun).await;
    connection.cut();
    let second = timing::soon(
        "the rival enters",
        other.lock(&scene.key).run(async { log.note("second") }),
    )
    .await;
    second.unwrap();
    let error: LockError = timing::soon("the call returns", task)
        .await
        .unwrap()
        .map(|(): ()| ())
        .unwrap_err();
    assert!(
        matches!(
            error,
            LockError::Lost {
                reason: LossReason::LeaseOver,
                ..
            }
        ),
        "{error:?}"
    );
    assert!(error.is_lost() && !error.is_busy());
    let log = log.all();
    assert_eq!(log.last().unwrap(), "second");
    assert_eq!(log.iter().filter(|line| *line == "second").count(), 1);
    connection.heal();
    scene.end(1).await;
}

/// If another caller has the lock by now, the old holder's release changes nothing.
pub(crate) async fn owner_check<S: Storage>(scene: Scene<S>) {
    let (fragile, connection) = scene.storage.fragile();
    let other = scene.storage.manager();
    let guard = fragile.lock(&scene.key).acquire().await.unwrap();
    let another = fragile.lock(&scene.key);
    let waiting = another.clone().wait(timing::moment());
    assert!(waiting.acquire().await.unwrap_err().is_busy());
    connection.cut();
    let second = timing::soon("the lease ends", other.lock(&scene.key).acquire())
        .await
        .unwrap();
    assert!(second.fencing_token() > guard.fencing_token() && !guard.is_held());
    connection.heal();
    let error = guard.release().await.unwrap_err();
    assert!(error.is_lost(), "{error}");
    let held = other.snapshot(&scene.key).await.unwrap().held.unwrap();
    assert_eq!(
        (held.owner, held.token),
        (second.owner_token(), second.fencing_token())
    );
    assert!(second.is_held() && another.try_acquire().await.unwrap_err().is_busy());
    second.release().await.unwrap();
    scene.end(1).await;
}

/// The guard's `lost` completes.
pub(crate) async fn guard_learns_of_the_loss<S: Storage>(scene: Scene<S>) {
    let (fragile, connection) = scene.storage.fragile();
    let guard = fragile.lock(&scene.key).acquire().await.unwrap();
    connection.cut();
    let start = tokio::time::Instant::now();
    assert_eq!(
        timing::soon("the guard learns of it", guard.lost()).await,
        LossReason::LeaseOver
    );
    assert!(
        start.elapsed() < timing::lease() + timing::moment(),
        "{:?}",
        start.elapsed()
    );
    assert!(!guard.is_held() && guard.remaining().is_zero());
    connection.heal();
    drop(guard);
    scene.end(1).await;
}
