//! How managers connect to their server: URLs, TLS, users and their rights, the application's own client, and mixed versions.

mod client;
mod clusters;
mod credentials;
mod deployments;
mod durability;
mod forks;
mod groups;
mod health;
mod hosted;
mod lifetime;
mod names;
mod naming;
mod proxies;
mod quorum;
mod quorum_changes;
mod replies;
mod resources;
mod rights;
mod tls;
mod unusable;
mod urls;
mod versions;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use lockruntime::LockManager;
use tests::server::{Raw, Settings};
use tests::{RedisServer, timing};
use tokio::task::JoinSet;

/// Callers of two managers contend for one key; one body outlives its lease. No call fails, and no bodies overlap.
async fn contend(managers: [&LockManager; 2], key: &str) {
    const CALLERS: usize = 6;
    const ROUNDS: u64 = 5;
    let inside = Arc::new(AtomicBool::new(false));
    let count = Arc::new(AtomicU64::new(0));
    let mut callers = JoinSet::new();
    for caller in 0..CALLERS {
        let locks = managers[caller % 2].clone();
        let (inside, count, key) = (Arc::clone(&inside), Arc::clone(&count), key.to_owned());
        callers.spawn(async move {
            for round in 0..ROUNDS {
                let body = async || {
                    assert!(!inside.swap(true, Ordering::SeqCst), "two bodies at once");
                    let long = caller == 0 && round == 0;
                    timing::pass(if long {
                        timing::lease() * 3 / 2
                    } else {
                        timing::tick()
                    })
                    .await;
                    inside.store(false, Ordering::SeqCst);
                    count.fetch_add(1, Ordering::SeqCst);
                };
                let lock = locks.lock(lockruntime::raw(&key)).wait(timing::timeout());
                lock.run(body).await.unwrap();
            }
        });
    }
    timing::soon("all callers had their turns", callers.join_all()).await;
    assert_eq!(count.load(Ordering::SeqCst), CALLERS as u64 * ROUNDS);
}

/// The number of connections to the server, excluding `raw`.
fn connections(raw: &Raw) -> usize {
    let list: String = raw.run(&["CLIENT", "LIST"]);
    list.lines().count() - 1
}

/// A cluster of one server. At a plain URL it behaves like a sharded service behind one address.
fn one_shard(settings: Settings) -> RedisServer {
    let server = RedisServer::with(settings.cluster());
    let raw = server.raw();
    let slots: Vec<_> = (0..16_384).map(|slot| slot.to_string()).collect();
    let mut command = vec!["CLUSTER", "ADDSLOTS"];
    command.extend(slots.iter().map(String::as_str));
    raw.run::<()>(&command);
    timing::block_until("the cluster is up", timing::timeout(), || {
        raw.run::<String>(&["CLUSTER", "INFO"])
            .contains("cluster_state:ok")
    });
    server
}

/// Waits until `count` calls are in the queue of `key`.
async fn until_waiting(server: &RedisServer, key: &str, count: usize) {
    let (raw, queue) = (server.raw(), tests::wire::queue(key));
    let waits = || raw.run::<usize>(&["ZCARD", &queue]) == count;
    timing::until("the calls wait", timing::timeout(), waits).await;
}

/// Waits until the server has `count` connections besides `raw`. A connection that was replaced or only tried closes a moment later.
async fn until_connections(raw: &Raw, count: usize) {
    let what = format!("there are {count} connections");
    timing::until(&what, timing::timeout(), || connections(raw) == count).await;
}
