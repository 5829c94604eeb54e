//! Shutdowns without a budget, two at the same time, and functions that take long to stop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lockruntime::{LockError, LockManager};
use tests::{RedisServer, timing};
use tokio::sync::oneshot;

/// With a budget of zero, functions are stopped at once.
#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_without_budget_stops_bodies() {
    let locks = LockManager::memory();
    let (begun, body) = oneshot::channel();
    let call = {
        let locks = locks.clone();
        tokio::spawn(async move {
            let body = async || {
                begun.send(()).expect("the test waits for it");
                std::future::pending::<()>().await;
            };
            locks.lock("k").run(body).await
        })
    };
    timing::soon("the body begins", body)
        .await
        .expect("it begins");
    locks.shutdown(Duration::ZERO).await;
    let result = timing::soon("the body is stopped", call)
        .await
        .expect("no panic");
    assert!(matches!(result, Err(LockError::Lost { .. })), "{result:?}");
}

/// A second shutdown returns after its own budget, even if a guard is still held.
#[tokio::test(flavor = "multi_thread")]
async fn every_shutdown_keeps_its_own_budget() {
    let locks = LockManager::memory();
    let guard = locks.lock("k").acquire().await.expect("the lock is free");
    for _ in 0..2 {
        timing::soon("the shutdown ends", locks.shutdown(timing::millis(50))).await;
    }
    drop(guard);
}

/// Blocks for two leases when it is dropped, and then sets its flag.
struct SlowCleanup(Arc<AtomicBool>);

impl Drop for SlowCleanup {
    fn drop(&mut self) {
        timing::block(timing::lease() * 2);
        self.0.store(true, Ordering::SeqCst);
    }
}

/// A function is stopped by `max_hold` or by a shutdown, and its destructors take longer than its lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_enters_while_a_stopped_function_cleans_up() {
    let server = RedisServer::start();
    for shutdown in [false, true] {
        let (locks, other) = (server.manager(), server.manager());
        let cleaned = Arc::new(AtomicBool::new(false));
        let (begun, running) = oneshot::channel();
        let (first, cleanup) = (locks.clone(), SlowCleanup(Arc::clone(&cleaned)));
        let call = tokio::spawn(async move {
            let mut request = first.lock("k").lease(timing::lease());
            if !shutdown {
                request = request.max_hold(timing::lease() / 2);
            }
            let function = async move || {
                let _cleanup = cleanup;
                begun.send(()).expect("the test waits for it");
                std::future::pending::<()>().await;
            };
            request.run(function).await
        });
        timing::soon("it runs", running).await.unwrap();
        if shutdown {
            locks.shutdown(Duration::ZERO).await;
        }
        let next = other.lock("k").run(async || cleaned.load(Ordering::SeqCst));
        let was_cleaned = timing::soon("the next call runs", next).await.unwrap();
        assert!(was_cleaned, "two at once; shutdown: {shutdown}");
        call.await.unwrap().unwrap_err();
    }
}
