//! A cluster's replica takes over without the latest releases of its master.

use std::time::Duration;

use tests::calls::patient;
use tests::lookups::Lookups;
use tests::topology::{Cluster, Topology};
use tests::{timing, wire};

const LOST: &str = "boleto:lagging";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The test imitates the lag by deleting the result on the master and its replica.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_failed_masters_results_are_stored_again_whatever_the_others_do() {
    let mut cluster = Cluster::start();
    let failed = cluster.master_of(LOST);
    let replica = cluster.replica_of(failed).unwrap();
    let mut keys = (0..).map(|number| format!("{LOST}:{number}"));
    let forgotten = keys.find(|key| cluster.master_of(key) != failed).unwrap();
    let locks = patient(cluster.builder()).build().unwrap();
    let operator = cluster.manager();
    let pay = async |key: &str| {
        let paid = locks
            .lock(lockruntime::raw(key))
            .once(DAY)
            .on_interrupted(lockruntime::OnInterrupted::Run)
            .run(async || Ok::<_, ()>(1));
        paid.await.unwrap().unwrap();
    };

    pay(LOST).await;
    let raw = cluster.server(failed).raw();
    assert_eq!(raw.run::<u64>(&["DEL", &(wire::queue(LOST) + ":d")]), 1);
    let has_arrived = || raw.run::<u64>(&["WAIT", "1", "100"]) == 1;
    timing::until("the replica has no result", timing::timeout(), has_arrived).await;
    // This is longer than the window of releases.
    timing::pass(Duration::from_millis(1_100)).await;
    pay(&forgotten).await;
    assert_eq!(
        operator
            .forget_result(lockruntime::raw(&forgotten))
            .await
            .unwrap(),
        lockruntime::Forgotten::Deleted
    );

    cluster.server(failed).kill();
    let successor = cluster.server(replica).raw();
    let is_stored = || {
        let exists = successor.attempt(&["EXISTS", &(wire::queue(LOST) + ":d")]);
        exists.unwrap_or(false)
    };
    timing::until("the result is stored", timing::timeout() * 3, is_stored).await;
    assert_eq!(locks.result_ttl(&forgotten).await.unwrap(), None);
}
