//! What is released when a call or a shutdown returns, after which the process may never run again.

use std::future::pending;
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{LockError, LockManager};
use tests::fault::Proxy;
use tests::{RedisServer, calls, logs, timing};
use tokio::time::Instant;

const SECOND: Duration = Duration::from_secs(1);

async fn is_free(locks: &LockManager, key: &str) -> bool {
    locks
        .lock(lockruntime::raw(key))
        .try_acquire()
        .await
        .is_ok()
}

#[tokio::test(start_paused = true)]
async fn a_call_that_max_hold_ends_returns_after_its_release() {
    let process = TestLocks::new();
    let other = process.another_process();
    process.slow_down(SECOND / 10);
    for keys in [&["a"][..], &["b", "c"]] {
        let request = process
            .manager()
            .lock_all(keys.iter().map(lockruntime::raw))
            .max_hold(SECOND);
        let outcome = request.run(pending::<()>).await;
        assert!(matches!(outcome, Err(LockError::HoldCapReached { .. })));
        for key in keys {
            assert!(is_free(other.manager(), key).await, "{key}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_function_that_returns_after_max_hold_waits_for_its_release() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let builder = server
        .manager_builder()
        .url(&server.url_at(&proxy.address()));
    let builder = calls::patient(builder).release_timeout(timing::timeout());
    let locks = builder.build().unwrap();
    let function = async || {
        proxy.delay(timing::millis(100));
        timing::block(timing::lease());
    };
    let request = locks.lock("overrun").max_hold(timing::lease());
    request.run(function).await.unwrap();
    assert!(!server.raw().has(&tests::wire::record("overrun")));
}

#[tokio::test(start_paused = true)]
async fn after_max_hold_only_an_awaited_call_waits_and_only_for_its_release_timeout() {
    for (is_in_background, seconds) in [(false, 4), (true, 1)] {
        let process = TestLocks::with(|builder| builder.release_timeout(3 * SECOND)).unwrap();
        let mut request = process.manager().lock("cut").max_hold(SECOND);
        if is_in_background {
            request = request.release_in_background();
        }
        let start = Instant::now();
        let function = async || {
            process.cut();
            pending::<()>().await;
        };
        let outcome = request.run(function).await;
        assert!(matches!(outcome, Err(LockError::HoldCapReached { .. })));
        assert_eq!(start.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_warns_of_what_the_backend_has_not_confirmed() {
    logs::listen();
    for (budget, has_once, warning) in [
        (2, true, Some("1 result(s)")),
        (3, false, Some("1 key(s)")),
        (4, true, None),
    ] {
        let process = TestLocks::new();
        let request = process.manager().lock("unconfirmed");
        let function = async || {
            process.cut();
            Ok::<u8, ()>(1)
        };
        if has_once {
            request
                .once(60 * SECOND)
                .on_interrupted(lockruntime::OnInterrupted::Run)
                .run(function)
                .await
                .unwrap()
                .unwrap();
        } else {
            request.run(function).await.unwrap().unwrap();
        }
        if warning.is_none() {
            process.heal();
        }
        process.manager().shutdown(budget * SECOND).await;
        let lines = logs::warnings_about(&[&format!("budget of {budget}s")]);
        assert_eq!(lines.len(), warning.iter().len(), "{lines:?}");
        assert!(lines.concat().contains(warning.unwrap_or("")), "{lines:?}");
    }
}
