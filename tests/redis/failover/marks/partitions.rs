//! A master that may be cut off together with this process, while the other side replaces it.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use tests::fault::Proxy;
use tests::topology::{MASTER, Network, Topology};
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, timing};

use super::promotions::{KEY, await_listed, cut_link, start_cluster, start_sentinel};
use super::{BRIEFLY, Bank, checked};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_replica_is_not_enough_once_most_sentinels_are_cut_off_with_the_other() {
    let sentinel = start_sentinel();
    let network = Network::to_sentinel(&sentinel);
    let locks = checked(&network.url()).build().unwrap();
    let bank = Bank::default();
    bank.pay(&locks, "early").await.unwrap();
    // After an idle time, and just after a regular query, the last answers would serve longest.
    timing::pass(Duration::from_millis(1_100)).await;
    let raw = sentinel.sentinels[0].raw();
    let count_connections = || {
        let stats: String = raw.run(&["INFO", "stats"]);
        stats
            .lines()
            .find(|it| it.starts_with("total_connections"))
            .map(str::to_owned)
    };
    let before = count_connections();
    timing::until("it queries", timing::timeout(), || {
        count_connections() != before
    })
    .await;
    timing::pass(Duration::from_millis(100)).await;

    network.proxies[4..].iter().for_each(Proxy::refuse);
    cut_link(&sentinel.servers()[2]);
    let error = bank
        .assert_unconfirmed(&locks, &sentinel.servers()[0].raw(), KEY)
        .await;
    assert!(error.contains("most sentinels are unreachable"), "{error}");

    network.proxies.iter().for_each(Proxy::heal);
    bank.pay(&locks, KEY).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_sentinel_in_a_url_is_no_majority_of_its_group() {
    let mut sentinel = start_sentinel();
    sentinel.sentinels[1].kill();
    sentinel.sentinels[2].kill();
    sentinel.server(1).kill();
    sentinel.server(2).kill();
    let raw = sentinel.sentinels[0].raw();
    timing::block_until("it sees both replicas down", timing::timeout(), || {
        let replicas: Vec<Vec<String>> = raw.run(&["SENTINEL", "REPLICAS", MASTER]);
        replicas.concat().concat().matches("s_down").count() == 2
    });
    let address = sentinel.sentinels[0].address();
    let url = format!("redis+sentinel://{address}/{MASTER}?app={APP}&env={ENVIRONMENT}");
    let locks = checked(&url).build().unwrap();
    let master = sentinel.servers()[0].raw();
    let error = Bank::default()
        .assert_unconfirmed(&locks, &master, KEY)
        .await;
    assert!(
        error.contains("unreachable") && error.contains("SENTINEL RESET"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_that_spell_their_master_differently_are_a_majority_together() {
    let mut sentinel = start_sentinel();
    let network = Network::to_sentinel(&sentinel);
    network.proxies[3].replace_in_replies("127.0.0.1", "localhost");
    sentinel.sentinels[2].kill();
    // Without a majority, this replica would have to confirm.
    sentinel.server(2).kill();
    let locks = checked(&network.url()).build().unwrap();
    Bank::default().pay(&locks, KEY).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_cluster_one_replica_is_not_enough_while_the_other_is_listed() {
    let (cluster, master, _) = start_cluster();
    let second = cluster.replica_of((master + 1) % 3).unwrap();
    let raw = cluster.servers()[master].raw();
    let id: String = raw.run(&["CLUSTER", "MYID"]);
    cluster.servers()[second]
        .raw()
        .run::<()>(&["CLUSTER", "REPLICATE", &id]);
    cluster.servers()[master].await_replicas(2);
    await_listed(&cluster, master, second);
    cut_link(&cluster.servers()[second]);
    let locks = checked(&cluster.url_in(ENVIRONMENT)).build().unwrap();
    let error = Bank::default().assert_unconfirmed(&locks, &raw, KEY).await;
    assert!(error.contains("CLUSTER FORGET"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_error_says_that_the_sentinels_disagree() {
    let mut sentinel = start_sentinel();
    sentinel.sentinels[2].kill();
    sentinel.server(2).kill();
    let locks = checked(&sentinel.url_in(ENVIRONMENT)).build().unwrap();
    let bank = Bank::default();
    bank.pay(&locks, "early").await.unwrap();
    let stranger = RedisServer::start();
    let port = stranger.port().to_string();
    let raw = sentinel.sentinels[1].raw();
    raw.run::<()>(&["SENTINEL", "REMOVE", MASTER]);
    raw.run::<()>(&["SENTINEL", "MONITOR", MASTER, "127.0.0.1", &port, "2"]);
    let number = AtomicU32::new(0);
    let is_explained = || async {
        let key = format!("disagree:{}", number.fetch_add(1, SeqCst));
        let paid = bank.pay_within(&locks, &key, BRIEFLY).await;
        paid.is_err_and(|error| format!("{error:#}").contains("the sentinels disagree"))
    };
    timing::until_async("an error names the cause", is_explained).await;
}
