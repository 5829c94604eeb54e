//! Calls that block their thread, for code that isn't async.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use lockruntime::{LockError, LockManager, LossReason, OnLost};
use tests::fault::Proxy;
use tests::{RedisServer, tidy, timing};

/// Panics if two calls run at the same time.
fn alone(inside: &AtomicBool) {
    assert!(!inside.swap(true, Ordering::SeqCst), "two at once");
    timing::block(timing::millis(1));
    inside.store(false, Ordering::SeqCst);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_and_async_callers_exclude_each_other() {
    static INSIDE: AtomicBool = AtomicBool::new(false);
    const KEY: &str = "boleto:blocking-and-async";
    let server = RedisServer::start();
    let (ours, theirs) = (server.manager(), server.manager());
    let run = |locks: &LockManager| {
        for _ in 0..20 {
            locks.lock(KEY).blocking_run(|| alone(&INSIDE)).unwrap();
            let guard = locks.lock(KEY).blocking_acquire().unwrap();
            alone(&INSIDE);
            guard.blocking_release().unwrap();
        }
    };
    let threads = [ours.clone(), theirs.clone()].map(|locks| thread::spawn(move || run(&locks)));
    let tasks =
        [ours.clone(), theirs].map(|locks| tokio::task::spawn_blocking(move || run(&locks)));
    for _ in 0..40 {
        let work = async || alone(&INSIDE);
        timing::soon("its turn", ours.lock(KEY).run(work))
            .await
            .unwrap();
    }
    for task in tasks {
        timing::soon("the blocking tasks end", task).await.unwrap();
    }
    for thread in threads {
        thread.join().unwrap();
    }
    tidy::end(&server, KEY, timing::lease(), 0).await;
}

#[tokio::test]
async fn a_lock_is_renewed_while_its_function_blocks() {
    const KEY: &str = "boleto:blocks-for-long";
    let server = RedisServer::start();
    let (ours, theirs) = (server.manager(), server.manager());
    let lease = timing::short_lease();
    let (started, starts) = tokio::sync::oneshot::channel();
    let long = thread::spawn(move || {
        ours.lock(KEY).lease(lease).blocking_run(|| {
            started.send(()).unwrap();
            timing::block(lease * 4);
            let lock = lockruntime::current().unwrap();
            assert!(lock.is_held());
            lock.fencing_token()
        })
    });
    starts.await.unwrap();
    let next = timing::soon("the next one enters", theirs.lock(KEY).acquire()).await;
    let next = next.unwrap();
    assert!(next.fencing_token() > long.join().unwrap().unwrap());
    next.release().await.unwrap();
    tidy::end(&server, KEY, lease, 0).await;
}

/// The function runs to its end, and its call returns `Lost`.
#[test]
fn a_loss_is_reported_when_the_function_has_ended() {
    const KEY: &str = "boleto:lost-while-blocking";
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let (fragile, other) = (server.manager_at(&proxy.address()), server.manager());
    let lock = fragile.lock(KEY).lease(timing::short_lease());
    let lose = || {
        proxy.black_hole();
        let next = other.lock(KEY).blocking_acquire().unwrap();
        assert!(!lockruntime::current().is_some_and(|lock| lock.is_held()));
        next.blocking_release().unwrap();
        proxy.heal();
        "done"
    };
    let error = lock.clone().blocking_run(lose).unwrap_err();
    let reason = LossReason::LeaseOver;
    assert!(
        matches!(&error, LockError::Lost { reason: seen, .. } if *seen == reason),
        "{error:?}"
    );
    let value = lock.clone().on_lost(OnLost::Continue).blocking_run(lose);
    assert_eq!(value.unwrap(), "done");
    let guard = lock.blocking_acquire().unwrap();
    lose();
    assert!(guard.blocking_release().unwrap_err().is_lost());
    let end = tidy::end(&server, KEY, timing::lease(), 3);
    tokio::runtime::Runtime::new().unwrap().block_on(end);
}

/// Nobody else gets the lock before the function has returned.
#[test]
fn max_hold_is_reported_when_the_function_has_ended() {
    let locks = LockManager::memory();
    let lock = locks.lock("boleto:capped-while-blocking");
    let most = timing::millis(50);
    let error = lock.clone().max_hold(most).blocking_run(|| {
        timing::block(most * 4);
        thread::scope(|scope| {
            let rival = lock.clone().wait(timing::millis(20));
            let rival = scope.spawn(|| rival.blocking_acquire().map(drop));
            assert!(rival.join().unwrap().unwrap_err().is_busy());
        });
    });
    let error = error.unwrap_err();
    assert!(
        matches!(error, LockError::HoldCapReached { .. }),
        "{error:?}"
    );
    lock.blocking_acquire().unwrap().blocking_release().unwrap();
}
