//! Locks the same few keys for a long time, with a mix of calls.

use std::time::{Duration, Instant};

use lockruntime::LockManager;
use rand::RngExt;
use tests::{RedisServer, memory, tidy, timing};
use tokio::task::JoinSet;

use super::{alone, clients, no_tasks, quiet};

const CALLERS: usize = 40;
const KEYS: u64 = 12;

/// Makes one random call. It tries once, queues with or without a short limit, is cancelled, outlives its lease, or drops its guard.
async fn call(locks: &LockManager) {
    let (key, kind, micros) = {
        let mut rng = rand::rng();
        let key = format!("boleto:soak-{}", rng.random_range(0..KEYS));
        (key, rng.random_range(0..1_000), rng.random_range(0..2_000))
    };
    let lock = locks.lock(lockruntime::raw(&key));
    let body = timing::pass(Duration::from_micros(micros));
    match kind {
        0..200 => drop(lock.try_acquire().await),
        200..350 => drop(lock.wait(timing::millis(4)).run(|| body).await),
        350..500 => {
            let limit = Duration::from_micros(micros * 4);
            drop(tokio::time::timeout(limit, lock.run(|| body)).await);
        }
        500 => {
            let lease = timing::lease();
            lock.lease(lease)
                .run(|| timing::pass(lease * 3 / 2))
                .await
                .unwrap();
        }
        501..550 => drop(lock.acquire().await.unwrap()),
        _ => lock.run(|| body).await.unwrap(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn load_leaves_nothing_and_memory_is_flat() {
    let _alone = alone().await;
    let time = Duration::from_secs(if timing::is_long() { 600 } else { 8 });
    let server = RedisServer::start();
    let raw = server.raw();
    let managers = [quiet(&server, 3), quiet(&server, 2)];
    for locks in &managers {
        assert!(locks.health().await.unwrap().is_sound());
    }
    assert_eq!(clients(&raw), (3, 2));
    let stop = Instant::now() + time;
    let mut callers = JoinSet::new();
    for caller in 0..CALLERS {
        let locks = managers.get(caller % 2).unwrap().clone();
        callers.spawn(async move {
            let mut calls = 0_u64;
            while Instant::now() < stop {
                call(&locks).await;
                calls += 1;
            }
            calls
        });
    }
    // warm up before measuring, because the process keeps its peak memory
    timing::pass(time / 4).await;
    let start = memory::resident();
    let calls: u64 = callers.join_all().await.into_iter().sum();
    memory::assert_flat(start, memory::resident());
    assert!(calls > 1_000, "{calls}");
    no_tasks(managers.len()).await;
    tidy::gone_within(&server, timing::presence() * 2).await;
    // this runtime can have one direct connection per manager
    let (connections, channels) = clients(&raw);
    assert!((3..=5).contains(&connections), "{connections}");
    assert_eq!(channels, 2);
    drop(managers);
    no_tasks(0).await;
    timing::until("the managers' connections end", timing::timeout(), || {
        clients(&raw) == (0, 0)
    })
    .await;
    tidy::end(&server, "boleto:soak", timing::lease(), 0).await;
}
