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
async fn d04_far_sentinels() {
    let topology = Sentinel::start();
    let all = topology.servers().iter().chain(&topology.sentinels);
    let proxies: Vec<_> = all.map(slow_proxy).collect();
    locks_work(&topology.place_through(&proxies)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn d04_a_far_cluster() {
    let topology = Cluster::start();
    let proxies: Vec<_> = topology.servers().iter().map(slow_proxy).collect();
    locks_work(&topology.place_through(&proxies)).await;
}
