//! Renewed locks, and lost ones.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Mutex, OnceLock};

use lockruntime::{LockError, LossReason};
use tokio::time::Instant;

use super::Scene;
use crate::timing;

/// A lock is held for several leases under the same token, while another caller waits.
pub async fn a_held_lock_is_renewed_under_the_same_token(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let lease = timing::lease();
    let guard = manager
        .lock(lockruntime::raw(&scene.key))
        .lease(lease)
        .acquire()
        .await
        .unwrap();
    let rival = tokio::spawn({
        let key = scene.key.clone();
        async move { other.lock(lockruntime::raw(&key)).acquire().await }
    });
    scene.until_waiting(1).await;
    for _ in 0..if scene.is_virtual() { 10 } else { 2 } {
        timing::pass(lease).await;
        assert!(guard.is_held() && guard.remaining() <= lease);
        let held = scene.held().await;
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
pub async fn a_function_is_stopped_before_it_is_replaced(scene: Scene) {
    let (fragile, connection) = scene.fragile();
    let other = scene.manager();
    // The function counts as running from the moment at which its call is polled. The call checks the lease after that, so a pause of this
    // thread can't make a timely poll look late.
    let (polled, ran) = (Mutex::new(Instant::now()), Mutex::new(None));
    let replaced = OnceLock::new();
    let body = async || {
        loop {
            let now = *polled.lock().unwrap();
            *ran.lock().unwrap() = Some(now);
            // A function that is never stopped would not reach the comparison at the end.
            let overlaps = replaced.get().is_some_and(|since| now >= *since);
            assert!(!overlaps, "it ran after the next holder had started");
            timing::pass(timing::millis(1)).await;
        }
    };
    let mut call = pin!(fragile.lock(lockruntime::raw(&scene.key)).run(body));
    let first = poll_fn(|context| {
        *polled.lock().unwrap() = Instant::now();
        call.as_mut().poll(context)
    });
    let second = async {
        timing::until("the function begins", async || {
            ran.lock().unwrap().is_some()
        })
        .await;
        connection.cut();
        let body = async || *replaced.get_or_init(Instant::now);
        other.lock(lockruntime::raw(&scene.key)).run(body).await
    };
    let both = async { tokio::join!(first, second) };
    let (first, entered) = timing::soon("both calls return", both).await;
    let error: LockError = first.map(|(): ()| ()).unwrap_err();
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
    assert!(
        ran.lock().unwrap().unwrap() < entered.unwrap(),
        "they overlapped"
    );
    connection.heal();
    scene.end(1).await;
}

/// If another caller has the lock by now, the old holder's release changes nothing.
pub async fn a_late_release_leaves_the_next_holder_alone(scene: Scene) {
    let (fragile, connection) = scene.fragile();
    let other = scene.manager();
    let guard = fragile
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    connection.cut();
    let second = timing::soon(
        "the lease ends",
        other.lock(lockruntime::raw(&scene.key)).acquire(),
    )
    .await
    .unwrap();
    assert!(second.fencing_token() > guard.fencing_token() && !guard.is_held());
    connection.heal();
    let error = guard.release().await.unwrap_err();
    assert!(error.is_lost(), "{error}");
    let held = scene.held().await;
    assert_eq!(
        (held.owner, held.token),
        (second.owner_token(), second.fencing_token())
    );
    let refused = scene
        .manager()
        .lock(lockruntime::raw(&scene.key))
        .try_acquire()
        .await;
    assert!(second.is_held() && refused.unwrap_err().is_busy());
    second.release().await.unwrap();
    scene.end(1).await;
}

/// The guard's `lost` completes.
pub async fn a_guard_learns_of_its_loss(scene: Scene) {
    let (fragile, connection) = scene.fragile();
    let guard = fragile
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    connection.cut();
    let start = Instant::now();
    assert_eq!(
        timing::soon("the guard learns of it", guard.lost()).await,
        LossReason::LeaseOver
    );
    scene.assert_by(start.elapsed(), timing::lease());
    assert!(!guard.is_held() && guard.remaining().is_zero());
    connection.heal();
    drop(guard);
    scene.end(1).await;
}

/// An operator releases the lock long before its next renewal, and somebody else takes it.
pub async fn a_release_reports_a_loss_that_nobody_had_noticed(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let guard = manager
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    let owner = guard.owner_token();
    _ = scene
        .ask(async |locks| locks.evict(lockruntime::raw(&scene.key), owner).await)
        .await;
    let theirs = other
        .lock(lockruntime::raw(&scene.key))
        .acquire()
        .await
        .unwrap();
    assert!(guard.release().await.unwrap_err().is_lost());
    assert_eq!(scene.held().await.token, theirs.fencing_token());
    theirs.release().await.unwrap();
    scene.end(0).await;
}
