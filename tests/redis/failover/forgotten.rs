//! Servers that lose locks early without a failover: one whose clock is set forward, and one that restarts without its data.

use lockruntime::{LockGuard, LockManager};
use tests::server::Settings;
use tests::topology::{Cluster, Sentinel, Topology};
use tests::{logs, timing};

const KEY: &str = "boleto:forgotten";

/// Another caller gets the lock although `old` still holds it. `old` notices.
async fn is_replaced(locks: &LockManager, old: LockGuard) {
    // a cluster refuses writes for a while after both faults
    let next = locks.lock(KEY).wait(timing::timeout()).acquire();
    let next = next.await.unwrap();
    assert!(next.fencing_token() > old.fencing_token());
    timing::soon("the old one is stopped", old.lost()).await;
    next.release().await.unwrap();
}

/// `replicas` returns the replicas of a master.
async fn forgets<T: Topology>(mut topology: T, replicas: impl Fn(&T, usize) -> Vec<usize>) {
    let (holder, locks) = (topology.manager(), topology.manager());
    let master = topology.master_of(KEY);
    let replicas = replicas(&topology, master);

    let held = holder.lock(KEY).acquire().await.unwrap();
    topology.server(master).set_clock_ahead(timing::lease() * 3);
    is_replaced(&locks, held).await;

    // replicas that restart without data cause no loss
    let long = holder.lock(KEY).lease(timing::long_lease());
    let held = long.wait(timing::timeout()).acquire().await.unwrap();
    for place in &replicas {
        topology.server(*place).kill();
        topology.server(*place).restart();
    }
    assert!(locks.lock(KEY).try_acquire().await.unwrap_err().is_busy());
    assert!(held.is_held());

    // without replicas there is no failover
    for place in &replicas {
        topology.server(*place).kill();
    }
    topology.server(master).kill();
    topology.server(master).restart();
    is_replaced(&locks, held).await;
    assert_eq!(logs::panics(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_of_sentinels_forgets() {
    let data = Settings::default().own_clock();
    let topology = Sentinel::with(&data, &Settings::default(), &[]);
    let others = |topology: &Sentinel, master| {
        let all = 0..topology.servers().len();
        all.filter(|place| *place != master).collect()
    };
    forgets(topology, others).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_of_a_cluster_forgets() {
    let topology = Cluster::with(&Settings::default().own_clock());
    let replica = |topology: &Cluster, master| topology.replica_of(master).into_iter().collect();
    forgets(topology, replica).await;
}
