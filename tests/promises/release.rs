//! A lock is released however its call ends, and only by its owner.

use std::future::pending;

use tests::{RedisServer, tidy, timing, wire};
use tokio::sync::oneshot;

use super::{long_lived, soon};

/// The lock is released at once if the body fails or panics, if the call is cancelled, or if the guard is dropped.
///
/// Taken out, in `guard/mod.rs`: `self.lock.leave` in `LockGuard`'s `Drop`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_exit_path() {
    let server = RedisServer::start();
    let locks = long_lived(&server);
    let key = "boleto:ways-out";
    let value: Result<(), &str> = locks
        .lock(key)
        .run(async { Err("declined") })
        .await
        .unwrap();
    assert_eq!(value, Err("declined"));
    tidy::gone_within(&server, soon()).await;

    let panics = {
        let locks = locks.clone();
        tokio::spawn(async move {
            let body = async { panic!("this panic belongs to the test") };
            locks
                .lock(key)
                .run::<_>(async {
                    let () = body.await;
                })
                .await
        })
    };
    assert!(panics.await.unwrap_err().is_panic());
    tidy::gone_within(&server, soon()).await;

    let (begun, begins) = oneshot::channel();
    let cancelled = {
        let locks = locks.clone();
        tokio::spawn(async move {
            let body = async {
                begun.send(()).unwrap();
                pending::<()>().await;
            };
            locks.lock(key).run(body).await
        })
    };
    timing::soon("the body begins", begins).await.unwrap();
    cancelled.abort();
    assert!(cancelled.await.unwrap_err().is_cancelled());
    tidy::gone_within(&server, soon()).await;

    drop(locks.lock(key).acquire().await.unwrap());
    tidy::gone_within(&server, soon()).await;
    tidy::end(&server, key, timing::lease(), 0).await;
}

/// If the lock has a new holder, a release by the old holder doesn't change it.
///
/// Taken out, in `handoff.lua`: `owner_of(record) ~= ticket` in `not_held`.
#[tokio::test]
async fn only_ones_own() {
    let server = RedisServer::start();
    let (old, new, raw) = (long_lived(&server), long_lived(&server), server.raw());
    let key = "boleto:own";
    let guard = old.lock(key).acquire().await.unwrap();
    raw.run::<()>(&["DEL", &wire::record(key)]);
    let theirs = new.lock(key).acquire().await.unwrap();
    let record: String = raw.run(&["GET", &wire::record(key)]);
    assert!(guard.release().await.unwrap_err().is_lost());
    assert_eq!(
        raw.run::<Option<String>>(&["GET", &wire::record(key)]),
        Some(record)
    );
    theirs.release().await.unwrap();
    tidy::end(&server, key, timing::lease(), 0).await;
}
