//! A master is paused until another one has replaced it. When it continues, it still believes that it is the master.

use std::time::Duration;

use tests::topology::{Cluster, Sentinel, Topology};
use tests::{logs, timing, wire};
use tokio::task::JoinSet;

use super::lease;
use super::load::survives;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_of_sentinels_is_frozen() {
    let pause = |topology: &mut Sentinel, place| topology.server(place).pause();
    let resume = |topology: &mut Sentinel, place| topology.server(place).resume();
    survives("frozen, Sentinel", Sentinel::start(), pause, resume).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_of_a_cluster_is_frozen() {
    let pause = |topology: &mut Cluster, place| topology.server(place).pause();
    let resume = |topology: &mut Cluster, place| topology.server(place).resume();
    survives("frozen, Cluster", Cluster::start(), pause, resume).await;
}

/// The old master replies to requests from the time of its pause. These replies must not grant a lock, because there is a new master.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_master_grants_nothing_that_was_requested_before() {
    let mut topology = Sentinel::start();
    let locks = topology.manager();
    let guard = locks.lock("boleto:warm").acquire().await.unwrap();
    guard.release().await.unwrap();
    let old = topology.master();
    topology.server(old).pause();
    // an acquire request may be executed for half a second after it was sent
    let mut acquiring = JoinSet::new();
    let stands_again = tokio::spawn({
        let locks = locks.clone();
        async move {
            loop {
                if let Ok(guard) = locks.lock("boleto:again").acquire().await {
                    return guard;
                }
            }
        }
    });
    for number in 0.. {
        let key = format!("boleto:late:{number}");
        let locks = locks.clone();
        acquiring.spawn(async move {
            let attempt = locks
                .lock(lockruntime::raw(&key))
                .lease(lease())
                .try_acquire();
            attempt.await.ok()
        });
        if stands_again.is_finished() {
            break;
        }
        timing::pass(Duration::from_millis(10)).await;
    }
    topology.server(old).resume();
    let mut guards = Vec::new();
    while let Some(attempt) = timing::soon("all calls end", acquiring.join_next()).await {
        guards.extend(attempt.unwrap());
    }
    // ask the sentinels, because they close all connections of a replica when they give it its new master
    timing::until("most sentinels name another", timing::timeout(), || {
        topology.master() != old
    })
    .await;
    let new = topology.servers()[topology.master()].raw();
    for guard in guards {
        let record = wire::record(guard.key().as_str());
        assert!(new.has(&record), "{record} was granted by the old master");
        guard.release().await.unwrap();
    }
    stands_again.await.unwrap().release().await.unwrap();
    assert_eq!(logs::panics(), Vec::<String>::new());
}
