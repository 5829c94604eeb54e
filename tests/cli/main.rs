//! `lockctl`: what it shows, what it does, and how it ends.

mod advice;
mod copying;
mod copying_faults;
mod expiry;
mod inspecting;
mod interrupted;
mod jobs;
#[path = "../pages/lasting_results/mod.rs"]
mod lasting_results;
mod lists;
mod marks;
mod names;
mod patience;
mod program;
mod reading;
mod recording;
mod recording_files;
mod releasing;
mod replacing;
mod replicas;
mod resolving;
mod restored;
mod results;
mod servers;
mod standbys;
mod topologies;
mod truthful;

use std::time::Duration;

use lockruntime::{LockGuard, LockManager};
use tests::postgres::{self, PostgresServer};
use tests::topology::{Cluster, Sentinel, Topology};
use tests::wire::ENVIRONMENT;
use tests::{RedisServer, timing};
use tokio::task::JoinHandle;

/// Starts a caller that waits for `key`, and returns when it is in the queue.
async fn waiter(locks: &LockManager, key: &'static str) -> JoinHandle<LockGuard> {
    let before = locks
        .snapshot(lockruntime::raw(key))
        .await
        .unwrap()
        .waiting
        .len();
    let waiting = locks.clone();
    let task = tokio::spawn(async move {
        waiting
            .lock(lockruntime::raw(key))
            .name_of("tests::wait")
            .acquire()
            .await
            .unwrap()
    });
    while locks
        .snapshot(lockruntime::raw(key))
        .await
        .unwrap()
        .waiting
        .len()
        == before
    {
        timing::pass(timing::millis(2)).await;
    }
    task
}

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Leaves the mark of an interrupted attempt on `key`, and returns when the lock is free.
async fn interrupt(locks: &LockManager, key: &str) {
    interrupt_with_ttl(locks, key, DAY).await;
}

async fn interrupt_with_ttl(locks: &LockManager, key: &str, ttl: Duration) {
    interrupt_key(locks, lockruntime::raw(key), ttl).await;
}

async fn interrupt_key(locks: &LockManager, key: lockruntime::Key, ttl: Duration) {
    let (started, has_started) = tokio::sync::oneshot::channel();
    let attempt = locks
        .lock(&key)
        .once(ttl)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(async || {
            started.send(()).unwrap();
            std::future::pending::<Result<u64, ()>>().await
        });
    tokio::select! {
        _ = attempt => panic!("{key:?} didn't run"),
        _ = has_started => {}
    }
    locks.lock(&key).run(async || {}).await.unwrap();
}

/// How a command that `lockctl` advises begins.
fn advised(server: &RedisServer, app: &str, environment: &str) -> String {
    format!(
        "lockctl --url '{}' --app {app} --env {environment}",
        server.url()
    )
}

/// Runs `check` with the URL and a manager of each backend that stores results and marks.
async fn on_each_backend(check: impl AsyncFn(&str, &LockManager)) {
    on_redis_and_postgres(&check).await;
    check_at(&Sentinel::start().url_in(ENVIRONMENT), &check).await;
    check_at(&Cluster::start().url_in(ENVIRONMENT), &check).await;
}

/// For a rule that doesn't depend on which server of Redis has the key.
async fn on_redis_and_postgres(check: impl AsyncFn(&str, &LockManager)) {
    // Each server is a temporary, so it runs until the end of its statement.
    check_at(&RedisServer::start().url(), &check).await;
    let server = PostgresServer::start(&[]);
    check_at(
        &postgres::url(&server.address(), postgres::DATABASE),
        &check,
    )
    .await;
}

async fn check_at(url: &str, check: impl AsyncFn(&str, &LockManager)) {
    let builder = tests::server::manager_builder(url);
    let locks = builder.lease(timing::long_lease()).build().unwrap();
    tests::calls::connect(&locks).await;
    check(url, &locks).await;
}
