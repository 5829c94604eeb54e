//! A manual failover of healthy servers. No lock is lost, and callers don't wait for long.

use std::time::Duration;

use tests::timing;
use tests::topology::{Cluster, MASTER, Sentinel, Topology};

use super::load::survives;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_fail_over_on_command() {
    let fail_over = |topology: &mut Sentinel, place: usize| {
        let sentinel = topology.sentinels.first().unwrap().raw();
        sentinel.run::<()>(&["SENTINEL", "FAILOVER", MASTER]);
        timing::block_until("it is done", timing::timeout(), || {
            topology.names_another(place)
        });
    };
    survives("by hand, Sentinel", Sentinel::start(), fail_over, |_, _| {}).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_of_a_cluster_takes_over_on_command() {
    let fail_over = |topology: &mut Cluster, place: usize| {
        // a replica that has just connected to its master delays the failover
        timing::block(Duration::from_millis(100));
        let replica = topology.replica_of(place).unwrap();
        let raw = topology.servers().get(replica).unwrap().raw();
        raw.run::<()>(&["CLUSTER", "FAILOVER"]);
    };
    survives("by hand, Cluster", Cluster::start(), fail_over, |_, _| {}).await;
}
