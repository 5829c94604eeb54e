//! A runtime in which all threads are blocked.

use std::sync::Arc;

use lockruntime::LockError;
use tests::calls::connect;
use tests::server::manager_builder;
use tests::{RedisServer, tidy, timing};
use tokio::sync::Barrier;

/// Both threads of the caller's runtime are blocked for three leases, one of them by the locked function. The watchdog keeps the lock.
#[test]
fn a_blocked_runtime_keeps_its_lock() {
    let server = RedisServer::start();
    let (manager, other) = (server.manager(), server.manager());
    let runtime = || {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap()
    };
    let (callers, rivals) = (runtime(), runtime());
    let inside = Arc::new(Barrier::new(2));
    let task = callers.spawn({
        let inside = Arc::clone(&inside);
        async move {
            let body = async || {
                let held_lock = lockruntime::current().unwrap();
                inside.wait().await;
                // the runtime's other thread
                let blocked = tokio::spawn(async { timing::block(timing::lease() * 3) });
                timing::block(timing::lease() * 3);
                assert!(held_lock.is_held());
                blocked.await.unwrap();
                assert!(held_lock.is_held());
                held_lock.fencing_token()
            };
            manager.lock("boleto:blocked").run(body).await
        }
    });
    let (token, rival) = rivals.block_on(async {
        timing::soon("the body begins", inside.wait()).await;
        let rival = rivals.spawn(async move {
            let guard = other.lock("boleto:blocked").acquire().await.unwrap();
            let token = guard.fencing_token();
            guard.release().await.unwrap();
            token
        });
        let token = timing::soon("the call returns", task)
            .await
            .unwrap()
            .unwrap();
        (
            token,
            timing::soon("the rival enters", rival).await.unwrap(),
        )
    });
    assert!(rival > token);
    rivals.block_on(tidy::end(&server, "boleto:blocked", timing::lease(), 0));
}

/// A caller gets its lock while its thread is blocked, until its `wait` is over. The lock goes on, and the caller has timed out.
#[tokio::test]
async fn a_caller_that_is_blocked_has_timed_out() {
    const KEY: &str = "boleto:wait-is-blocked";
    let server = RedisServer::start();
    let builder = manager_builder(&server.url()).claim_timeout(timing::millis(100));
    let (manager, other) = (builder.build().unwrap(), server.manager());
    connect(&manager).await;
    let held = other.lock(KEY).acquire().await.unwrap();
    let wait = timing::millis(500);
    let blocks = async {
        while other.snapshot(KEY).await.unwrap().waiting.is_empty() {
            tokio::task::yield_now().await;
        }
        let release = std::thread::spawn(move || held.blocking_release());
        timing::block(wait);
        release.join().unwrap().unwrap();
    };
    let call = manager.lock(KEY).wait(wait).acquire();
    let (called, ()) = timing::soon("the call ends", async { tokio::join!(call, blocks) }).await;
    let error = called.unwrap_err();
    assert!(matches!(error, LockError::WaitTimedOut { .. }), "{error:?}");
    let next = other.lock(KEY).try_acquire().await.unwrap();
    next.release().await.unwrap();
    tidy::end(&server, KEY, timing::lease(), 0).await;
}
