//! Announcements of new masters, and of handoffs.

use tests::server::manager_builder;
use tests::topology::{Cluster, MASTER, Sentinel, Topology};
use tests::{timing, wire};

use super::load::Load;

/// The URL names one sentinel, but another one leads the failover, and only that one announces it. Locks that were released on the old
/// master don't stay locked on the new one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_is_followed_if_a_sentinel_outside_of_the_url_leads_it() {
    let topology = Sentinel::start();
    let named = topology.sentinels[0].address();
    let (app, environment) = (wire::APP, wire::ENVIRONMENT);
    let url = format!("redis+sentinel://{named}/{MASTER}?app={app}&env={environment}");
    let locks = manager_builder(&url)
        .lease(timing::timeout() * 10)
        .build()
        .unwrap();
    let keys: Vec<_> = (0..20)
        .map(|key| format!("boleto:other-leader-{key}"))
        .collect();
    let load = Load::start(&locks, &keys);
    timing::until("it works", timing::timeout(), || load.successes() > 500).await;
    let old = topology.master();
    let leader = topology.sentinels[2].raw();
    leader.run::<()>(&["SENTINEL", "FAILOVER", MASTER]);
    timing::until("it is done", timing::timeout(), || {
        topology.names_another(old)
    })
    .await;
    let before = load.successes();
    timing::until("it works again", timing::timeout(), || {
        load.successes() > before + 500
    })
    .await;
    // if a released lock is still there on the new master, its waiter has to wait for the lease, which is too long
    load.stop("led by another sentinel").await;
}

/// A message reaches subscribers on the same server first, and those on other servers through the cluster. So each process subscribes on
/// the server that has its keys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handoffs_are_received_on_the_master_of_the_key() {
    let topology = Cluster::start();
    let locks = topology.manager();
    for number in 0..20 {
        let key = format!("boleto:own-master-{number}");
        let guard = locks.lock(lockruntime::raw(&key)).acquire().await.unwrap();
        guard.release().await.unwrap();
    }
    for master in topology.masters() {
        let channels: Vec<String> = master.run(&["PUBSUB", "CHANNELS", "lib_lock_wake:*"]);
        assert_eq!(channels.len(), 1);
    }
}
