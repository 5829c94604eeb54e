//! Permanent outages: of a master's replicas, of most sentinels, and of most masters of a cluster.

use std::time::{Duration, Instant};

use lockruntime::{LockError, LockManager};
use tests::calls::connect;
use tests::server::{Raw, Settings, manager_builder};
use tests::topology::{Cluster, Network, Sentinel, Topology};
use tests::{logs, timing};

use super::lease;
use super::load::say;

const KEY: &str = "boleto:outage";

/// A call that ends with an error of the storage.
async fn refused(locks: &LockManager, key: &str) {
    let outcome = timing::soon(
        "the call ends",
        locks.lock(lockruntime::raw(key)).try_acquire(),
    )
    .await
    .map(drop);
    let error = outcome.unwrap_err();
    assert!(matches!(error, LockError::Backend { .. }), "{error:?}");
}

async fn works(locks: &LockManager, key: &str) -> bool {
    match locks.lock(lockruntime::raw(key)).try_acquire().await {
        Ok(guard) => guard.release().await.is_ok(),
        Err(_) => false,
    }
}

/// A master is paused until it is replaced, and continues with a client that doesn't know the new master. Returns how often this client got
/// a lock that somebody else holds on the new master.
async fn grants_of_an_old_master(settings: &Settings) -> usize {
    let mut topology = Sentinel::with(settings, &Settings::default(), &[]);
    let old = topology.master();
    let network = Network::to_sentinel(&topology);
    let cut_off = manager_builder(&network.url()).build().unwrap();
    connect(&cut_off).await;
    for (place, proxy) in network.proxies.iter().enumerate() {
        if place != old {
            proxy.black_hole();
        }
    }
    topology.server(old).pause();
    timing::until("another is the master", timing::timeout() * 2, || {
        topology.names_another(old)
    })
    .await;
    let locks = topology.manager();
    timing::until_async("it takes locks", || works(&locks, KEY)).await;
    let guard = locks.lock(KEY).lease(lease() * 3).acquire().await.unwrap();
    topology.server(old).resume();
    let start = Instant::now();
    let (mut grants, mut last) = (0, Duration::ZERO);
    let is_demoted = || {
        let raw = Raw::try_connect(&topology.servers().get(old).unwrap().address());
        let info = raw.and_then(|raw| raw.attempt::<String>(&["INFO", "replication"]).ok());
        info.is_some_and(|info| info.contains("role:slave"))
    };
    while !is_demoted() {
        assert!(
            start.elapsed() < timing::timeout(),
            "the sentinels don't demote it"
        );
        if works(&cut_off, KEY).await {
            grants += 1;
            last = start.elapsed();
        }
        timing::pass(timing::millis(20)).await;
    }
    say(&format!(
        "{grants} grants of an old master, the last after {last:?}"
    ));
    assert!(!works(&cut_off, KEY).await);
    assert!(guard.is_held());
    guard.release().await.unwrap();
    assert_eq!(logs::panics(), Vec::<String>::new());
    grants
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_a_master_that_is_cut_off() {
    let grants = grants_of_an_old_master(&Settings::default()).await;
    assert!(grants > 0, "two bodies are what the table of promises says");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_a_master_that_wants_replicas() {
    let settings = Settings::default()
        .line("min-replicas-to-write 1")
        .line("min-replicas-max-lag 2");
    assert_eq!(grants_of_an_old_master(&settings).await, 0);
}

/// Without most sentinels, locks still work, but there is no failover.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn most_sentinels_are_down() {
    let mut topology = Sentinel::start();
    let locks = topology.manager();
    let held = locks.lock("boleto:held").acquire().await.unwrap();
    for sentinel in topology.sentinels.iter_mut().take(2) {
        sentinel.kill();
    }
    timing::pass(timing::lease() * 2).await;
    assert!(held.is_held());
    assert!(works(&locks, KEY).await);
    let new = topology.manager();
    timing::until_async("a new process finds the master", || works(&new, KEY)).await;
    let master = topology.master_of(KEY);
    topology.server(master).kill();
    timing::until("the holder is stopped", timing::timeout(), || {
        !held.is_held()
    })
    .await;
    refused(&locks, KEY).await;
    for sentinel in topology.sentinels.iter_mut().take(2) {
        sentinel.restart();
    }
    timing::until_async("another master works", || works(&locks, KEY)).await;
    assert_eq!(logs::panics(), Vec::<String>::new());
}

/// A master and its replica are down. Locks on the other masters still work.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slots_of_a_cluster_are_down() {
    let mut cluster = Cluster::start();
    let locks = cluster.manager();
    let gone = cluster.master_of(KEY);
    let replica = cluster.replica_of(gone).unwrap();
    let other = (0..)
        .map(|number| format!("{KEY}:{number}"))
        .find(|key| cluster.master_of(key) != gone)
        .unwrap();
    let held = locks
        .lock(lockruntime::raw(&other))
        .acquire()
        .await
        .unwrap();
    let lost = locks.lock(KEY).acquire().await.unwrap();
    cluster.server(replica).kill();
    cluster.server(gone).kill();
    timing::until("the holder is stopped", timing::timeout(), || {
        !lost.is_held()
    })
    .await;
    refused(&locks, KEY).await;
    timing::pass(timing::lease() * 2).await;
    assert!(held.is_held());
    assert_eq!(logs::panics(), Vec::<String>::new());
}

/// Most masters are down. No replica can be promoted, and the last master refuses writes too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn most_masters_of_a_cluster_are_down() {
    let mut cluster = Cluster::start();
    let locks = cluster.manager();
    let keys: Vec<_> = (0..12).map(|number| format!("{KEY}:{number}")).collect();
    let mut held = Vec::new();
    for key in &keys {
        held.push(locks.lock(lockruntime::raw(key)).acquire().await.unwrap());
    }
    for place in 0..2 {
        cluster.server(place).kill();
    }
    timing::until("all are stopped", timing::timeout(), || {
        held.iter().all(|held| !held.is_held())
    })
    .await;
    for key in &keys {
        refused(&locks, key).await;
    }
    for place in 0..2 {
        cluster.server(place).restart();
    }
    for key in &keys {
        timing::until_async("they are back", || works(&locks, key)).await;
    }
    assert_eq!(logs::panics(), Vec::<String>::new());
}
