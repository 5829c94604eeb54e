//! The advice in a cluster's errors fits the URL that was used.

use tests::masters::redlock;
use tests::server::manager_builder;
use tests::topology::{Cluster, Topology, is_master};
use tests::{RedisServer, calls, timing};

#[tokio::test]
async fn only_a_url_of_another_topology_is_told_to_use_the_clusters_scheme() {
    let cluster = Cluster::start();
    let masters = cluster.servers().iter().filter(|it| is_master(&it.raw()));
    let masters: Vec<_> = masters.collect();
    let addresses: Vec<_> = masters.iter().copied().map(RedisServer::address).collect();
    let quorum = manager_builder(&redlock("", &addresses)).build().unwrap();
    let request = quorum.lock("moving").wait(timing::millis(2_000));
    let error = request.acquire().await.unwrap_err().to_string();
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
    let error = request.acquire().await.unwrap_err().to_string();
    assert!(error.contains("its slot is moving"), "{error}");
    assert!(!error.contains("redis+cluster://"), "{error}");
}
