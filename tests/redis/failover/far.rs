//! Sentinels and clusters on another continent: finding the master takes several round trips.

use std::time::Duration;

use lockruntime::LockManager;
use tests::calls::{connect, outlast_a_silent_drop_after_a_slow_period};
use tests::fault::Proxy;
use tests::server::manager_builder;
use tests::topology::{Cluster, Network, Sentinel, Topology};
use tests::{RedisServer, timing};

fn slow_proxy(server: &RedisServer) -> Proxy {
    let proxy = Proxy::before(&server.address());
    proxy.delay(Duration::from_millis(300));
    proxy
}

async fn locks_work(url: &str) {
    let locks = LockManager::from_url(&tests::server::named(url)).unwrap();
    let guard = locks.lock("boleto:far").wait(timing::timeout()).acquire();
    guard.await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn far_sentinels_are_found() {
    let topology = Sentinel::start();
    let all = topology.servers().iter().chain(&topology.sentinels);
    let proxies: Vec<_> = all.map(slow_proxy).collect();
    locks_work(&topology.place_through(&proxies)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_far_cluster_is_found() {
    let topology = Cluster::start();
    let proxies: Vec<_> = topology.servers().iter().map(slow_proxy).collect();
    locks_work(&topology.place_through(&proxies)).await;
}

async fn outlast_a_silent_drop(network: Network) {
    let locks = manager_builder(&network.url()).build().unwrap();
    connect(&locks).await;
    outlast_a_silent_drop_after_a_slow_period(&locks, &network.proxies).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_under_sentinels_survives_a_silent_drop_after_a_slow_period() {
    let topology = Sentinel::start();
    outlast_a_silent_drop(Network::to_sentinel(&topology)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_in_a_cluster_survives_a_silent_drop_after_a_slow_period() {
    let topology = Cluster::start();
    outlast_a_silent_drop(Network::to_cluster(&topology)).await;
}

/// The farthest master of a cluster decides the timeouts for all of them. Here, the timeout of a renewal outlasts the lease. The renewal
/// comes within a second of the last reply, because the limit for an idle connection is shorter.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_survives_a_silent_drop_although_another_master_is_far() {
    let (topology, lease, near) = (Cluster::start(), timing::millis(1_300), "boleto:near");
    let network = Network::to_cluster(&topology);
    let proxy_of = |key: &str| network.proxies.get(topology.master_of(key)).unwrap();
    let mut keys = (0..).map(|number| format!("boleto:far-{number}"));
    let far = keys
        .find(|key| proxy_of(key).port() != proxy_of(near).port())
        .unwrap();
    proxy_of(&far).delay(lease / 5);
    let locks = manager_builder(&network.url()).wait(timing::long_wait());
    let locks = locks.build().unwrap();
    let call = locks
        .lock(lockruntime::raw(&far))
        .lease(timing::long_lease());
    call.run(async || {}).await.unwrap();

    let guard = locks.lock(near).lease(lease).acquire().await.unwrap();
    proxy_of(near).forget(None);
    timing::pass(lease).await;
    assert!(guard.is_held(), "the lock is lost");
    guard.release().await.unwrap();
}
