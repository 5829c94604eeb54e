//! The maximum and minimum time that a lock is held.

use std::future::pending;
use std::time::Instant;

use lockruntime::LockError;
use tests::{RedisServer, tidy, timing};

use super::{long_lived, soon};

/// The body is dropped at `max_hold`, and the next caller acquires the lock.
///
/// Taken out, in `acquisition/state.rs`: `self.works_since + most` in `cap`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_end_at_their_cap() {
    let server = RedisServer::start();
    let locks = long_lived(&server);
    let key = "boleto:cap";
    let most = timing::millis(300);
    let start = Instant::now();
    let capped = locks.lock(key).max_hold(most).run(pending::<()>());
    let error = timing::soon("the cap ends it", capped).await.unwrap_err();
    assert!(
        matches!(error, LockError::HoldCapReached { .. }),
        "{error:?}"
    );
    let taken = start.elapsed();
    assert!(taken >= most - timing::tick() * 2, "{taken:?}");
    assert!(taken < most + soon(), "{taken:?}");
    let next = locks.lock(key).wait(soon());
    next.run(async {}).await.unwrap();
    // reaching the cap is logged once
    let warnings = tests::logs::warnings_about(&[key]).len();
    tidy::end(&server, key, timing::lease(), warnings).await;
    assert!(warnings <= 1);
}

/// A call with a short body returns at once, but the lock stays held until `min_hold` has passed.
///
/// Taken out, in `acquisition/state.rs`: `spec.min_hold` in `leave`, which delays the release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_bodies_keep_their_lock() {
    let server = RedisServer::start();
    let (locks, other) = (long_lived(&server), long_lived(&server));
    let key = "boleto:least";
    let least = timing::millis(1_500);
    let start = Instant::now();
    locks.lock(key).min_hold(least).run(async {}).await.unwrap();
    assert!(start.elapsed() < least, "{:?}", start.elapsed());
    assert!(other.lock(key).try_acquire().await.unwrap_err().is_busy());
    let next = timing::soon("its turn comes", other.lock(key).acquire()).await;
    let taken = start.elapsed();
    assert!(taken >= least - timing::tick() * 2, "{taken:?}");
    assert!(taken < least + soon(), "{taken:?}");
    next.unwrap().release().await.unwrap();
    tidy::end(&server, key, timing::lease(), 0).await;
}

/// A function with `once` that has succeeded doesn't run again, in any process.
///
/// Taken out, in `backend/redis/scripts/once/acquire.lua`: `if result`, which returns the stored result.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_done_stays_done() {
    let server = RedisServer::start();
    let key = "boleto:once";
    for replayed in [false, true, true] {
        let locks = long_lived(&server);
        let once = locks.lock(key).once(timing::long_lease());
        let done = once
            .run(async { Ok::<_, String>(7) })
            .await
            .unwrap()
            .unwrap();
        assert_eq!((done.value, done.replayed), (7, replayed));
    }
    long_lived(&server).forget_result(key).await.unwrap();
    tidy::end(&server, key, timing::lease(), 0).await;
}
