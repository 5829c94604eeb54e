//! The advice in a cluster's errors fits the URL that was used.

use lockruntime::{BackendErrorKind, LockError};
use tests::masters::redlock;
use tests::server::manager_builder;
use tests::topology::{Cluster, Network, Topology, is_master};
use tests::{RedisServer, calls, timing};

#[tokio::test]
async fn only_a_url_of_another_topology_is_told_to_use_the_clusters_scheme() {
    let cluster = Cluster::start();
    let masters = cluster.servers().iter().filter(|it| is_master(&it.raw()));
    let masters: Vec<_> = masters.collect();
    let addresses: Vec<_> = masters.iter().copied().map(RedisServer::address).collect();
    let quorum = manager_builder(&redlock("", &addresses)).build().unwrap();
    let request = quorum.lock("moving").wait(timing::millis(2_000));
    let error = format!("{:#}", request.acquire().await.unwrap_err());
    assert!(error.contains("use a redis+cluster:// URL"), "{error}");

    let locks = cluster.manager();
    calls::connect(&locks).await;
    // The target isn't importing yet, so the two masters redirect to each other.
    let source = &cluster.servers()[cluster.master_of("moving")];
    let target = masters
        .iter()
        .find(|it| it.port() != source.port())
        .unwrap();
    let target: String = target.raw().run(&["CLUSTER", "MYID"]);
    let slot = cluster.slot_of("moving").to_string();
    let migrate = ["CLUSTER", "SETSLOT", &slot, "MIGRATING", &target];
    source.raw().run::<()>(&migrate);
    let request = locks.lock("moving").wait(timing::millis(2_000));
    let error = format!("{:#}", request.acquire().await.unwrap_err());
    assert!(error.contains("its slot is moving"), "{error}");
    assert!(!error.contains("redis+cluster://"), "{error}");
    assert!(!error.contains("proxy"), "{error}");
}

/// As in a service mesh that routes by port, all addresses lead to one node.
#[tokio::test]
async fn a_node_that_redirects_to_the_address_that_was_asked_blames_a_proxy() {
    let cluster = Cluster::start();
    let network = Network::to_cluster(&cluster);
    let owner = cluster.master_of("misrouted");
    let mut others = cluster.servers().iter().enumerate();
    let other = others.find(|(place, it)| *place != owner && is_master(&it.raw()));
    let other = other.unwrap().1.address();
    for proxy in &network.proxies {
        proxy.lead_to(&other);
    }
    let locks = manager_builder(&network.url()).build().unwrap();
    let request = locks.lock("misrouted").wait(timing::millis(2_000));
    let error = request.acquire().await.unwrap_err();
    let LockError::Backend { source, .. } = &error else {
        panic!("{error}")
    };
    assert_eq!(source.kind(), BackendErrorKind::NotReady, "{error}");
    assert!(format!("{error:#}").contains("proxy"), "{error}");
}
