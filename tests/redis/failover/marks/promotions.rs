//! Which replicas count on Sentinel and Cluster, and what a failover does to a call that waits.

use futures_util::future::join;
use tests::server::Settings;
use tests::topology::{Cluster, MASTER, Sentinel, Topology};
use tests::wire::ENVIRONMENT;
use tests::{RedisServer, timing};

use super::{Bank, await_mark, checked};

pub(super) const KEY: &str = "boleto:marked";

pub(super) fn durable() -> Settings {
    Settings::default().durable()
}

/// A replica is only promoted with a finished file, or the calls would be refused for that.
pub(super) fn await_files(topology: &impl Topology) {
    for server in topology.servers() {
        let raw = server.raw();
        timing::block_until("the file is written", timing::timeout(), || {
            let text: String = raw.run(&["INFO", "persistence"]);
            text.contains("aof_rewrite_in_progress:0") && text.contains("aof_rewrite_scheduled:0")
        });
    }
}

pub(super) fn start_sentinel() -> Sentinel {
    let sentinel = Sentinel::with(&durable(), &Settings::default(), &[]);
    sentinel.servers()[0].await_replicas(2);
    await_files(&sentinel);
    sentinel
}

/// Returns the cluster, the master of [`KEY`], and that master's replica.
pub(super) fn start_cluster() -> (Cluster, usize, usize) {
    let cluster = Cluster::with(&durable());
    let master = cluster.master_of(KEY);
    let replica = cluster.replica_of(master).unwrap();
    cluster.servers()[master].await_replicas(1);
    await_listed(&cluster, master, replica);
    await_files(&cluster);
    (cluster, master, replica)
}

/// A new replica is only listed once the cluster's gossip has brought its offset.
pub(super) fn await_listed(cluster: &Cluster, master: usize, replica: usize) {
    let raw = cluster.servers()[master].raw();
    let ids = [master, replica].map(|it| {
        cluster.servers()[it]
            .raw()
            .run::<String>(&["CLUSTER", "MYID"])
    });
    timing::block_until("the master lists its replica", timing::timeout(), || {
        let ranges: Vec<redis::Value> = raw.run(&["CLUSTER", "SLOTS"]);
        let mut ranges = ranges.iter().map(|range| format!("{range:?}"));
        ranges.any(|range| ids.iter().all(|id| range.contains(id)))
    });
}

/// The replica loses its master, which forgets it, but it stays up and can be promoted.
pub(super) fn cut_link(replica: &RedisServer) {
    let raw = replica.raw();
    raw.run::<()>(&["CONFIG", "SET", "masteruser", "nobody"]);
    raw.run::<()>(&["CONFIG", "SET", "masterauth", "wrong"]);
    raw.run::<()>(&["CLIENT", "KILL", "TYPE", "master"]);
}

/// Cuts the replicas off, and kills the master under a call that waits for them.
async fn assert_one_charge(mut topology: impl Topology, master: usize, replicas: &[usize]) {
    let url = topology.url_in(ENVIRONMENT);
    let locks = checked(&url).build().unwrap();
    let raw = topology.servers()[master].raw();
    let bank = Bank::default();
    for replica in replicas {
        cut_link(&topology.servers()[*replica]);
    }
    bank.assert_unconfirmed(&locks, &raw, KEY).await;
    let failover = async {
        await_mark(&raw, KEY).await;
        assert_eq!(bank.charges(), 0);
        topology.server(master).kill();
        // The links may work again, so that the new master gets a replica if there is another one.
        for replica in replicas {
            let raw = topology.servers()[*replica].raw();
            raw.run::<()>(&["CONFIG", "SET", "masterauth", ""]);
        }
    };
    join(bank.pay(&locks, KEY), failover).await.0.unwrap();
    bank.pay(&checked(&url).build().unwrap(), KEY)
        .await
        .unwrap();
    assert_eq!(bank.charges(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_sentinel_a_replica_that_is_cut_off_counts_and_a_queued_call_follows_the_failover() {
    assert_one_charge(start_sentinel(), 0, &[1, 2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_cluster_a_replica_that_is_cut_off_counts_and_a_queued_call_follows_the_failover() {
    let (cluster, master, replica) = start_cluster();
    // A replica whose link has been down for long is otherwise never promoted.
    let raw = cluster.servers()[replica].raw();
    raw.run::<()>(&["CONFIG", "SET", "cluster-replica-validity-factor", "1000"]);
    assert_one_charge(cluster, master, &[replica]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_is_never_promoted_does_not_confirm_in_place_of_the_other() {
    let sentinel = start_sentinel();
    let [master, promotable, backup] = sentinel.servers() else {
        unreachable!()
    };
    let raw = backup.raw();
    raw.run::<()>(&["CONFIG", "SET", "replica-priority", "0"]);
    for raw in sentinel.sentinels.iter().map(RedisServer::raw) {
        timing::block_until("the sentinel knows the priority", timing::timeout(), || {
            let replicas: Vec<Vec<String>> = raw.run(&["SENTINEL", "REPLICAS", MASTER]);
            replicas.concat().join(" ").contains("slave-priority 0")
        });
    }
    let locks = checked(&sentinel.url_in(ENVIRONMENT)).build().unwrap();
    let bank = Bank::default();
    bank.pay(&locks, "early").await.unwrap();
    cut_link(promotable);
    // The first process still waits for both replicas, so its call would fail by any rule.
    let newcomer = checked(&sentinel.url_in(ENVIRONMENT)).build().unwrap();
    bank.assert_unconfirmed(&newcomer, &master.raw(), KEY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sentinel_user_without_its_permissions_is_reported_and_a_deaf_one_starts_no_payment() {
    let watching = Settings::default()
        .line("user deaf on >pw resetchannels +sentinel")
        .line(
            "user blind on >pw allchannels +subscribe +sentinel|get-master-addr-by-name \
             +sentinel|master +sentinel|sentinels +sentinel|myid",
        );
    let mut sentinel = Sentinel::with(&durable(), &watching, &[]);
    sentinel.servers()[0].await_replicas(2);
    let url = |user| sentinel.url_in(ENVIRONMENT) + "&sentinel_password=pw&sentinel_user=" + user;
    let bank = Bank::default();
    let blind = checked(&url("blind")).build().unwrap();
    bank.pay(&blind, "blind").await.unwrap();
    let deaf = checked(&url("deaf")).build().unwrap();
    for (locks, advice) in [(&blind, "SENTINEL REPLICAS"), (&deaf, "+subscribe")] {
        let is_reported = || async { format!("{:?}", locks.server_info().await).contains(advice) };
        timing::until_async("doctor names the permission", is_reported).await;
    }
    let error = bank.pay(&deaf, "deaf").await.unwrap_err();
    assert!(!error.is_safe_to_retry() && format!("{error:#}").contains("+subscribe"));
    assert_eq!(bank.charges(), 1);

    sentinel.sentinels[0].kill();
    for raw in sentinel.sentinels[1..].iter().map(RedisServer::raw) {
        raw.run::<()>(&["ACL", "SETUSER", "deaf", "allchannels", "+subscribe"]);
    }
    let pays = || async { bank.pay(&deaf, "deaf").await.is_ok() };
    timing::until_async("no running sentinel denies it", pays).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sentinel_user_that_may_not_list_the_others_pays_once_the_replicas_are_down() {
    let watching = Settings::default()
        .line("user lone on >pw allchannels +subscribe +sentinel -sentinel|sentinels");
    let mut sentinel = Sentinel::with(&durable(), &watching, &[]);
    sentinel.servers()[0].await_replicas(2);
    let url = sentinel.url_in(ENVIRONMENT) + "&sentinel_password=pw&sentinel_user=lone";
    let locks = checked(&url).build().unwrap();
    sentinel.server(1).kill();
    sentinel.server(2).kill();
    Bank::default().pay(&locks, "with none").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_two_replicas_is_enough_and_none_once_both_are_declared_down() {
    let mut sentinel = start_sentinel();
    let locks = checked(&sentinel.url_in(ENVIRONMENT)).build().unwrap();
    let bank = Bank::default();
    // This replica counts for as long as the test runs, but never confirms.
    cut_link(&sentinel.servers()[1]);
    bank.pay(&locks, "with one").await.unwrap();
    sentinel.server(1).kill();
    sentinel.server(2).pause();
    bank.pay(&locks, "with none").await.unwrap();
    assert_eq!(bank.charges(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_only_counts_as_down_while_most_sentinels_reply() {
    let mut sentinel = start_sentinel();
    let locks = checked(&sentinel.url_in(ENVIRONMENT)).build().unwrap();
    let bank = Bank::default();
    sentinel.server(1).kill();
    sentinel.server(2).kill();
    bank.pay(&locks, "with none").await.unwrap();
    sentinel.sentinels[0].kill();
    sentinel.sentinels[1].kill();
    let number = std::sync::atomic::AtomicU32::new(0);
    let is_paused = || async {
        let key = format!("minority:{}", number.fetch_add(1, super::SeqCst));
        let paid = bank.pay_within(&locks, &key, super::BRIEFLY).await;
        matches!(&paid, Err(lockruntime::LockError::Backend { source, .. }) if source.kind() == lockruntime::BackendErrorKind::NotReplicated)
    };
    timing::until_async("the payments pause", is_paused).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_pays_again_once_its_only_replica_is_declared_down() {
    let (mut cluster, _, replica) = start_cluster();
    let locks = checked(&cluster.url_in(ENVIRONMENT)).build().unwrap();
    cluster.server(replica).pause();
    Bank::default().pay(&locks, KEY).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queued_call_follows_its_slot_to_a_master_whose_replica_confirms() {
    let (cluster, master, replica) = start_cluster();
    let locks = checked(&cluster.url_in(ENVIRONMENT)).build().unwrap();
    let bank = Bank::default();
    cut_link(&cluster.servers()[replica]);
    let resharding = async {
        await_mark(&cluster.servers()[master].raw(), KEY).await;
        assert_eq!(bank.charges(), 0);
        cluster.move_slot(cluster.slot_of(KEY), master, (master + 1) % 3, || {});
    };
    join(bank.pay(&locks, KEY), resharding).await.0.unwrap();
    assert_eq!(bank.charges(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_the_sentinels_hide_counts_while_it_is_cut_off() {
    let hidden = durable().line("replica-announced no");
    let sentinel = Sentinel::with(&hidden, &Settings::default(), &[]);
    for raw in sentinel.sentinels.iter().map(RedisServer::raw) {
        timing::block_until("the sentinel hides both", timing::timeout(), || {
            raw.run::<Vec<Vec<String>>>(&["SENTINEL", "REPLICAS", MASTER])
                .is_empty()
        });
    }
    let locks = checked(&sentinel.url_in(ENVIRONMENT)).build().unwrap();
    let bank = Bank::default();
    bank.pay(&locks, "early").await.unwrap();
    sentinel.servers()[1..].iter().for_each(cut_link);
    let raw = sentinel.servers()[0].raw();
    let newcomer = checked(&sentinel.url_in(ENVIRONMENT)).build().unwrap();
    let error = bank.assert_unconfirmed(&newcomer, &raw, KEY).await;
    assert!(error.contains("replica-announced"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_process_starts_no_payment_while_a_sentinel_promotes_a_replica() {
    let mut sentinel = start_sentinel();
    // The replicas refuse their promotion, so the failover stays in that state.
    for raw in sentinel.servers()[1..].iter().map(RedisServer::raw) {
        raw.run::<()>(&["ACL", "SETUSER", "default", "-slaveof", "-replicaof"]);
    }
    sentinel.sentinels[1].kill();
    sentinel.sentinels[2].kill();
    let leader = sentinel.sentinels[0].raw();
    leader.run::<()>(&["SENTINEL", "SET", MASTER, "failover-timeout", "600000"]);
    timing::block_until("it promotes a replica", timing::timeout(), || {
        drop(leader.attempt::<()>(&["SENTINEL", "FAILOVER", MASTER]));
        let fields: Vec<String> = leader.run(&["SENTINEL", "MASTER", MASTER]);
        fields.iter().any(|field| field == "wait_promotion")
    });
    let locks = checked(&sentinel.url_in(ENVIRONMENT)).build().unwrap();
    let raw = sentinel.servers()[0].raw();
    let error = Bank::default().assert_unconfirmed(&locks, &raw, KEY).await;
    assert!(error.contains("is promoting"), "{error}");
}
