//! The address of a sentinel or a cluster's node, which the URL doesn't name, gets another server.

use lockruntime::{LockError, LockManager};
use tests::masters::Masters;
use tests::server::{Raw, Settings};
use tests::topology::{MASTER, Sentinel, Topology};
use tests::{RedisServer, calls, logs, timing, wire};

use super::{Site, builder, locks_on, sentinel_url, start_sentinel};

/// Sentinels with a user who may do all that a manager needs, but not ask for an id.
fn start_without_ids() -> (Sentinel, &'static str) {
    let group = Sentinel::with(&Settings::default(), &user_without_ids(), &[]);
    (group, "&sentinel_user=reader&sentinel_password=word")
}

fn user_without_ids() -> Settings {
    Settings::default().line(
        "user reader on >word allchannels +subscribe +ping +sentinel|master +sentinel|sentinels \
         +sentinel|get-master-addr-by-name",
    )
}

async fn until_listened_to(sentinel: &RedisServer) {
    let raw = sentinel.raw();
    timing::until("the manager has found it", timing::timeout(), || {
        let clients: String = raw.run(&["CLIENT", "LIST", "TYPE", "pubsub"]);
        clients.contains("sub=2")
    })
    .await;
}

/// A manager whose URL only names the first sentinel, once it has found the others.
async fn connect(group: &Sentinel, parameters: &str) -> LockManager {
    let url = sentinel_url(&group.sentinels[0].address()) + parameters;
    let locks = builder(&url).build().unwrap();
    calls::connect(&locks).await;
    for sentinel in &group.sentinels {
        until_listened_to(sentinel).await;
    }
    locks
}

async fn start_failover(sentinel: &Raw) {
    let starts = || {
        sentinel
            .attempt::<()>(&["SENTINEL", "FAILOVER", MASTER])
            .is_ok()
    };
    timing::until("a failover starts", timing::timeout(), starts).await;
}

/// Waits until the sentinel has been queried this many more times.
async fn until_queried(sentinel: &RedisServer, times: u64) {
    let raw = sentinel.raw();
    let connections = || -> u64 {
        let info: String = raw.run(&["INFO", "stats"]);
        let name = "total_connections_received:";
        let count = info.lines().find_map(|line| line.strip_prefix(name));
        count.unwrap().parse().unwrap()
    };
    let before = connections();
    let is_done = || connections() >= before + times;
    timing::until("it is queried", timing::timeout(), is_done).await;
}

fn warnings_of_strangers(address: &str) -> Vec<String> {
    let mut warnings = logs::warnings_about(&[address]);
    warnings.retain(|line| line.contains("ignores it"));
    warnings
}

async fn assert_stranger_is_ignored(mut ours: Sentinel, parameters: &str) {
    let locks = connect(&ours, parameters).await;
    let theirs = Sentinel::start();
    ours.sentinels.iter_mut().for_each(RedisServer::kill);
    let address = ours.sentinels[1].address();
    let settings = user_without_ids().at(address.parse().unwrap());
    let stranger = start_sentinel(&theirs.servers()[0], settings);
    until_listened_to(&stranger).await;
    let raw = stranger.raw();
    timing::until("it knows its peers", timing::timeout(), || {
        raw.run::<Vec<redis::Value>>(&["SENTINEL", "SENTINELS", MASTER])
            .len()
            == 3
    })
    .await;
    // It announces this, and then has the higher epoch.
    start_failover(&raw).await;
    let has_warned = || !warnings_of_strangers(&address).is_empty();
    timing::until("it warns", timing::timeout(), has_warned).await;
    until_queried(&stranger, 3).await;
    assert!(locks_on(&locks, &ours.servers()[0]).await);
    assert_eq!(
        ours.servers()[0].raw().calls("hello"),
        1,
        "it has reconnected"
    );
    assert_eq!(warnings_of_strangers(&address).len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sentinel_of_another_installation_is_ignored_with_one_warning() {
    assert_stranger_is_ignored(Sentinel::start(), "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_who_may_not_ask_for_ids_recognizes_a_stranger_by_its_peers() {
    let (group, parameters) = start_without_ids();
    assert_stranger_is_ignored(group, parameters).await;
}

/// The URL's only sentinel is dead, so the manager depends on those that it has found.
async fn assert_failover_is_followed(group: &Sentinel, locks: &LockManager) {
    start_failover(&group.sentinels[1].raw()).await;
    timing::until("it is done", timing::timeout(), || group.master() != 0).await;
    let new = &group.servers()[group.master()];
    timing::until_async("it follows", || locks_on(locks, new)).await;
    until_queried(&group.sentinels[1], 4).await;
    assert_eq!(
        warnings_of_strangers(&group.sentinels[0].address()),
        [""; 0]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_that_restart_with_new_ids_at_their_old_addresses_still_count() {
    let mut group = Sentinel::start();
    let locks = connect(&group, "").await;
    group.sentinels.iter_mut().for_each(RedisServer::kill);
    for sentinel in &mut group.sentinels[1..] {
        sentinel.forget();
        sentinel.restart();
    }
    until_queried(&group.sentinels[1], 4).await;
    assert_failover_is_followed(&group, &locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn found_sentinels_count_for_a_user_who_may_not_ask_for_ids() {
    let (mut group, parameters) = start_without_ids();
    let locks = connect(&group, parameters).await;
    group.sentinels[0].kill();
    assert_failover_is_followed(&group, &locks).await;
}

async fn assert_node_is_ignored(start_stranger: fn(&Site, u8) -> RedisServer) {
    let site = Site::new();
    let ours = site.start_cluster(2);
    let locks = builder(&site.url("redis+cluster")).build().unwrap();
    calls::connect(&locks).await;
    site.name.point(&[]);
    drop(ours);
    let theirs = start_stranger(&site, 2);
    let call = locks.lock("boleto:stranger").try_acquire().await.map(drop);
    assert!(matches!(call, Err(LockError::Backend { .. })), "{call:?}");
    site.until_warned().await;
    let rebuilt = site.start_cluster(3);
    site.name.point(&[3]);
    assert!(locks_on(&locks, &rebuilt).await);
    assert_eq!(theirs.raw().keys("*"), [""; 0]);
    assert_eq!(warnings_of_strangers(&site.address()).len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_another_cluster_grants_no_lock_and_gets_one_warning() {
    assert_node_is_ignored(Site::start_cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redis_without_cluster_mode_grants_no_lock_and_gets_one_warning() {
    assert_node_is_ignored(Site::start).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_is_built_anew_at_the_same_addresses_is_followed_in_silence() {
    let site = Site::new();
    let first = site.start_cluster(2);
    let locks = builder(&site.url("redis+cluster")).build().unwrap();
    calls::connect(&locks).await;
    drop(first);
    let second = site.start_cluster(2);
    assert!(locks_on(&locks, &second).await);
    // A quiet manager reads the map from both addresses every 10 s.
    let monitor = second.monitor();
    let mark = monitor.mark();
    let has_read = || monitor.since(mark).len() >= 4;
    timing::until("it reads the map", super::several_lookups(), has_read).await;
    assert_eq!(warnings_of_strangers(&site.address()), [""; 0]);
}

/// The other nodes drop its address, and then list its slots with port 0.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_an_address_is_never_dialled() {
    let site = Site::new();
    let first = site.start_cluster(2);
    let announce = Settings::default().line("cluster-announce-ip 127.0.0.3");
    let second = site.start_with(3, announce.cluster());
    let raw = first.raw();
    raw.run::<()>(&["CLUSTER", "MEET", "127.0.0.3", &site.port.to_string()]);
    let id: String = second.raw().run(&["CLUSTER", "MYID"]);
    let record = wire::record("boleto:unaddressed");
    let slot = raw.run::<u16>(&["CLUSTER", "KEYSLOT", &record]).to_string();
    for node in [&second, &first] {
        let raw = node.raw();
        let assign = ["CLUSTER", "SETSLOT", &slot, "NODE", &id];
        let is_assigned = || raw.attempt::<()>(&assign).is_ok();
        timing::until("it has the slot", timing::timeout(), is_assigned).await;
    }
    let locks = builder(&site.url("redis+cluster")).build().unwrap();
    let call = async || locks.lock("boleto:unaddressed").try_acquire().await;
    timing::until_async("it locks", async || call().await.is_ok()).await;
    // The list below only waits briefly for a first connection to the other node.
    locks
        .lock("boleto:addressed")
        .run(async || {})
        .await
        .unwrap();

    drop(second);
    let _empty = site.start_with(3, Settings::default().cluster());
    timing::until("its address is dropped", timing::timeout(), || {
        raw.run::<String>(&["CLUSTER", "NODES"]).contains("noaddr")
    })
    .await;
    timing::until_async("the error names the cause", async || {
        let error = format!("{:#}", call().await.map(drop).unwrap_err());
        assert!(!error.contains("127.0.0.2:0"), "{error}");
        error.contains("has lost the address")
    })
    .await;
    // The node's marks may come back with its disk, so a list mustn't look complete.
    let list = locks.list_interrupted("boleto:*").await.unwrap();
    assert!(!list.gaps.is_empty(), "{list:?}");
    locks.health().await.unwrap_err();
    assert_eq!(logs::outages_of("noaddr:0"), [""; 0]);
    assert_eq!(logs::outages_of("127.0.0.2:0"), [""; 0]);
}

/// A mesh that routes by port leads all three addresses of a quorum to one server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn addresses_of_one_server_in_a_quorum_are_logged_without_a_call_of_health() {
    for count in [2, 3] {
        let masters = Masters::start(3);
        for proxy in &masters.proxies[..count] {
            proxy.lead_to(&masters.servers[0].address());
        }
        let locks = masters.fragile_manager();
        let _call = tokio::spawn(async move { locks.lock("boleto:meshed").acquire().await });
        for proxy in &masters.proxies[1..count] {
            let line = format!("and {} are the same server", proxy.address());
            let is_logged = || !logs::warnings_about(&[&line]).is_empty();
            timing::until("it warns", timing::timeout(), is_logged).await;
        }
    }
}
