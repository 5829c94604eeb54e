//! Sentinels and clusters on another continent: finding the master takes several round trips.

use std::time::Duration;

use lockruntime::LockManager;
use tests::fault::Proxy;
use tests::topology::{Cluster, Sentinel, Topology};
use tests::{RedisServer, timing};

fn slow_proxy(server: &RedisServer) -> Proxy {
    let proxy = Proxy::before(&server.address());
    proxy.delay(Duration::from_millis(300));
    proxy
}

async fn locks_work(url: &str) {
    let locks = LockManager::from_url(url).unwrap();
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
