//! Connections break, scripts are flushed, and callers are cancelled all the time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use lockruntime::LockManager;
use lockruntime::backend::Released;
use rand::RngExt;
use tests::calls::connect;
use tests::server::RedisServer;
use tests::{timing, wire};

const KEYS: usize = 2;
const CALLERS: usize = 12;

/// Detects functions that run at the same time.
#[derive(Clone, Default)]
struct Room(Arc<AtomicBool>);

impl Room {
    async fn visit(self, time: Duration) {
        assert!(!self.0.swap(true, Ordering::SeqCst), "two bodies at once");
        let leaves = Leaves(self);
        timing::pass(time).await;
        drop(leaves);
    }
}

struct Leaves(Room);

impl Drop for Leaves {
    fn drop(&mut self) {
        self.0.0.store(false, Ordering::SeqCst);
    }
}

/// Makes calls until `stop`, at least ten, and cancels every fifth one after a moment. No call may fail or wait forever.
async fn call(locks: LockManager, rooms: [Room; KEYS], stop: Instant) {
    let mut calls = 0;
    while Instant::now() < stop || calls < 10 {
        let (room, time, gives_up) = {
            let mut rng = rand::rng();
            let gives_up = rng.random_bool(0.2).then(|| rng.random_range(0..40));
            (rng.random_range(0..KEYS), rng.random_range(0..8), gives_up)
        };
        let key = format!("room:{room}");
        let body = rooms.get(room).cloned().unwrap_or_default();
        let call = locks
            .lock(lockruntime::raw(&key))
            .run(|| body.visit(Duration::from_millis(time)));
        match gives_up {
            Some(limit) => drop(tokio::time::timeout(Duration::from_millis(limit), call).await),
            None => timing::soon("the turn comes", call)
                .await
                .expect("no outage is longer than a lease"),
        }
        calls += 1;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bodies_stay_alone_and_nobody_starves() {
    let redis = RedisServer::start();
    let raw = redis.raw();
    let managers = [redis.manager(), redis.manager(), redis.manager()];
    for locks in &managers {
        connect(locks).await;
    }
    let rooms: [Room; KEYS] = Default::default();
    let stop = Instant::now() + timing::millis(2_500);
    let callers: Vec<_> = managers
        .iter()
        .cycle()
        .take(CALLERS)
        .map(|locks| tokio::spawn(call(locks.clone(), rooms.clone(), stop)))
        .collect();
    while Instant::now() < stop {
        let (pause, forget) = (
            rand::rng().random_range(20..150),
            rand::rng().random_bool(0.3),
        );
        timing::pass(Duration::from_millis(pause)).await;
        raw.run::<u64>(&["CLIENT", "KILL", "SKIPME", "yes"]);
        if forget {
            raw.run::<()>(&["SCRIPT", "FLUSH"]);
        }
    }
    for caller in callers {
        timing::soon("the caller ends", caller)
            .await
            .expect("no panic");
    }
    timing::until(
        "nothing is left but the counters",
        timing::timeout(),
        || raw.keys("lib_*").iter().all(|key| key.ends_with(":n")),
    )
    .await;
}

/// A server that replaces another one may still have a lock that was released a moment ago. The release is repeated on the new connection,
/// also if an operator released the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_that_an_operator_released_does_not_come_back() {
    let redis = RedisServer::start();
    let (raw, key) = (redis.raw(), "boleto:evicted");
    let (holder, operator) = (redis.manager(), redis.manager());
    let lock = holder.lock(key).lease(timing::long_lease());
    let held = lock.watchdog(false).acquire().await.unwrap();
    let record = wire::record(key);
    let before: String = raw.run(&["GET", &record]);
    let released = operator.evict(key, held.owner_token()).await.unwrap();
    assert_eq!(released, Released::Free);
    let lease = timing::long_lease().as_millis().to_string();
    raw.run::<()>(&["SET", &record, &before, "PX", &lease]);
    raw.run::<u64>(&["CLIENT", "KILL", "SKIPME", "yes"]);
    let free = || !raw.has(&record);
    timing::until("it is released again", timing::timeout(), free).await;
    drop(held);
}
