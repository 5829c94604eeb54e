//! On a Redis without replicas, a grant is safe at once, unless another server may have made it.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use lockruntime::{LockError, LockManager, OnInterrupted};
use tests::fault::{Close, Proxy};
use tests::server::{Raw, manager_builder};
use tests::{RedisServer, calls, timing, wire};

use super::changes::await_connection;
use super::{manager, pay};

const KEY: &str = "moved:1";

fn marks() -> String {
    wire::queue(KEY) + ":m"
}

/// Returns whether the server had the call's mark when its function started.
async fn finds_its_mark(locks: &LockManager, raw: &Raw) -> Result<bool, LockError> {
    let once = locks.lock(KEY).once(Duration::from_hours(1));
    let call = once.on_interrupted(OnInterrupted::RefuseAfter(
        lockruntime::EffectStart::AtStartEffect,
    ));
    let done = call.run(async || Ok::<_, ()>(raw.has(&marks()))).await?;
    Ok(done.unwrap().value)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_without_replicas_takes_two_requests() {
    let server = RedisServer::start_durable();
    let proxy = Proxy::before(&server.address());
    let builder = calls::patient(manager_builder(&server.url_at(&proxy.address())));
    let locks = builder
        .durability(lockruntime::Durability::Checked)
        .direct(false)
        .build()
        .unwrap();
    locks.scope(pay(0)).await.unwrap();
    let (sender, requests) = std::sync::mpsc::channel();
    drop(proxy.swallow_requests(move |request| {
        // The one trial of `WAIT` follows the first pass.
        if !(request.is("WAIT") && request.has("0")) {
            sender.send(request.is_script()).unwrap();
        }
        false
    }));
    locks.scope(pay(1)).await.unwrap();
    assert_eq!(Vec::from_iter(requests.try_iter()), [true; 2]);
}

/// Deleting the mark imitates a server that has the lock without it.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_is_older_than_its_connection_looks_for_its_mark() {
    let server = RedisServer::start_durable();
    let raw = server.raw();
    let proxy = Proxy::before(&server.address());
    let builder = calls::patient(manager_builder(&server.url_at(&proxy.address())));
    let locks = builder
        .durability(lockruntime::Durability::Checked)
        .direct(false)
        .build()
        .unwrap();
    let holder = manager(&server.url());
    let guard = holder.lock(KEY).acquire().await.unwrap();
    let mut call = pin!(finds_its_mark(&locks, &raw));
    assert!(call.as_mut().now_or_never().is_none());
    guard.release().await.unwrap();
    timing::until("it has its mark", timing::timeout(), || raw.has(&marks())).await;

    proxy.cut(Close::Reset);
    await_connection(&locks).await;
    locks.scope(pay(1)).await.unwrap();
    raw.run::<()>(&["DEL", &marks()]);
    assert!(call.await.unwrap());
}
