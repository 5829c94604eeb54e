//! A verdict belongs to one run of one master, and only a reply changes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use lockruntime::LockManager;
use tests::fault::{Close, Proxy};
use tests::server::{Raw, Settings};
use tests::topology::{Cluster, Sentinel, Topology};
use tests::{RedisServer, logs, timing};

use super::{
    assert_not_started, assert_refused, await_rewrite, durable, manager, pay, stall_rewrites,
};

/// Waits until the manager grants locks again, with plain ones.
pub(super) async fn await_connection(locks: &LockManager) {
    let locks_again = || async { locks.lock("plain").run(async || {}).await.is_ok() };
    timing::until_async("the manager has reconnected", locks_again).await;
}

/// Pays without a pause while `disturb` runs. Each of these calls must succeed.
async fn keep_paying(locks: &LockManager, disturb: impl FnOnce()) {
    locks.scope(pay(0)).await.unwrap();
    let is_over = Arc::new(AtomicBool::new(false));
    let payers = (1..=4).map(|payer| {
        let locks = locks.clone();
        let is_over = Arc::clone(&is_over);
        tokio::spawn(async move {
            for id in payer * 1_000_000.. {
                let is_last = is_over.load(SeqCst);
                locks.scope(pay(id)).await.unwrap();
                if is_last {
                    break;
                }
            }
        })
    });
    let payers: Vec<_> = payers.collect();
    disturb();
    is_over.store(true, SeqCst);
    for payer in payers {
        payer.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pass_ends_with_a_restart_without_the_setting() {
    let mut server = RedisServer::start();
    let raw = server.raw();
    raw.declare();
    raw.run::<()>(&["CONFIG", "SET", "appendonly", "yes"]);
    await_rewrite(&raw).await;
    let locks = manager(&server.url());
    locks.scope(pay(1)).await.unwrap();
    server.kill();
    server.restart();
    assert_refused(&locks, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pass_does_not_cover_a_new_server_that_has_not_answered() {
    let first = RedisServer::start_durable();
    let second = RedisServer::start();
    let proxy = Proxy::before(&first.address());
    let locks = manager(&first.url_at(&proxy.address()));
    locks.scope(pay(1)).await.unwrap();
    proxy.replace_in_replies("loading:0", "loading:1");
    proxy.lead_to(&second.address());
    proxy.cut(Close::Reset);
    assert!(assert_not_started(&locks, 2).await.is_safe_to_retry());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pass_survives_a_reconnection_during_a_rewrite() {
    let server = RedisServer::start_durable();
    let proxy = Proxy::before(&server.address());
    // This makes the rewrite look like a first one, as it does on Redis 6.2.
    proxy.replace_in_replies("aof_base_size", "aof_some_size");
    let locks = manager(&server.url_at(&proxy.address()));
    locks.scope(pay(1)).await.unwrap();
    let raw = server.raw();
    stall_rewrites(&raw);
    raw.run::<()>(&["BGREWRITEAOF"]);
    proxy.cut(Close::Reset);
    await_connection(&locks).await;
    locks.scope(pay(2)).await.unwrap();
    raw.run::<()>(&["CONFIG", "SET", "appendonly", "no"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_of_a_durable_server_that_loads_slowly_fails_no_call() {
    let settings = durable()
        .line("key-load-delay 5000")
        .line("loading-process-events-interval-bytes 1024")
        .line("rdbcompression no");
    let mut server = RedisServer::with(settings);
    let raw = server.raw();
    for number in 0..200 {
        raw.run::<()>(&["SET", &format!("other:{number}"), &"x".repeat(1_024)]);
    }
    raw.run::<()>(&["BGREWRITEAOF"]);
    await_rewrite(&raw).await;
    let locks = manager(&server.url());
    keep_paying(&locks, || {
        server.kill();
        server.restart_loading();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sentinel_failover_between_durable_servers_fails_no_call() {
    let mut sentinel = Sentinel::with(&durable(), &Settings::default(), &[]);
    for server in sentinel.servers() {
        await_rewrite(&server.raw()).await;
    }
    let locks = manager(&sentinel.url_in(tests::wire::ENVIRONMENT));
    keep_paying(&locks, || sentinel.server(0).kill()).await;
    locks.scope(pay(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_to_a_replica_without_a_file_stops_the_calls_and_logs_why() {
    #[lockruntime::distributed_lock(
        key = "promoted:<id>",
        once = "1h",
        on_interrupted = "refuse",
        allow(expiring_mark)
    )]
    async fn pay_and_log(id: u64) -> Result<u64, lockruntime::LockError> {
        lockruntime::start_effect();
        Ok(id)
    }

    let mut sentinel = Sentinel::start();
    let raw = sentinel.servers()[0].raw();
    raw.declare();
    raw.run::<()>(&["CONFIG", "SET", "appendonly", "yes"]);
    await_rewrite(&raw).await;
    let locks = manager(&sentinel.url_in(tests::wire::ENVIRONMENT));
    locks.scope(pay(1)).await.unwrap();
    sentinel.server(0).kill();
    await_connection(&locks).await;
    assert_refused(&locks, 2).await;
    locks.scope(pay_and_log(1)).await.unwrap_err();
    assert!(logs::mistakes_about("promoted:1")[0].contains("no append-only file"));
}

/// Ids of payments whose locks are on this master.
fn ids_on(cluster: &Cluster, master: usize) -> Vec<u64> {
    let is_there = |id: &u64| cluster.master_of(&format!("durable:{id}")) == master;
    (0..).filter(is_there).take(2).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn in_a_cluster_a_call_depends_on_its_own_master_alone() {
    let mut cluster = Cluster::with(&durable());
    let [good, bad] = [0, 1].map(|master| ids_on(&cluster, master));
    let url = cluster.url_in(tests::wire::ENVIRONMENT);
    let raw = cluster.servers()[1].raw();
    raw.run::<()>(&["CONFIG", "SET", "appendonly", "no"]);
    let replica = cluster.replica_of(2).unwrap();
    cluster.server(replica).kill();
    cluster.server(2).kill();
    let locks = manager(&url);
    for (good, bad) in good.into_iter().zip(bad) {
        locks.scope(pay(good)).await.unwrap();
        assert_refused(&locks, bad).await;
    }
}

/// Makes the server stall for longer than a reply's timeout at each `INFO` through this proxy.
/// Returns how many it has seen.
fn slow_down_info(proxy: &Proxy, raw: Raw) -> Arc<AtomicU64> {
    let count = Arc::new(AtomicU64::new(0));
    let seen = Arc::clone(&count);
    drop(proxy.swallow_requests(move |request| {
        if request.is("INFO") {
            raw.run::<()>(&["CLIENT", "PAUSE", "1300"]);
            seen.fetch_add(1, SeqCst);
        }
        false
    }));
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_info_does_not_end_a_refusal() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let locks = manager(&server.url_at(&proxy.address()));
    assert_refused(&locks, 0).await;
    let slow_replies = slow_down_info(&proxy, server.raw());
    for id in 1.. {
        assert_not_started(&locks, id).await;
        if slow_replies.load(SeqCst) >= 2 {
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_info_that_is_always_slow_still_gives_a_pass() {
    let server = RedisServer::start_durable();
    let proxy = Proxy::before(&server.address());
    let locks = manager(&server.url_at(&proxy.address()));
    locks.health().await.unwrap();
    slow_down_info(&proxy, server.raw());
    let pays = || async {
        let outcome = locks.scope(pay(1)).await;
        outcome
            .inspect_err(|error| assert!(error.is_safe_to_retry(), "{error:#}"))
            .is_ok()
    };
    timing::until_async("the late reply counts", pays).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_loads_changes_no_verdict() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    // The line break leaves `async_loading` alone.
    proxy.replace_in_replies("\nloading:0", "\nloading:1");
    let locks = manager(&server.url_at(&proxy.address()));
    assert!(assert_not_started(&locks, 1).await.is_safe_to_retry());
    proxy.heal();
    assert_refused(&locks, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; ./tests/run --long runs it"]
async fn a_pass_is_renewed_without_a_call() {
    let server = RedisServer::start_durable();
    let locks = manager(&server.url());
    locks.scope(pay(1)).await.unwrap();
    let raw = server.raw();
    raw.run::<()>(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    timing::pass(std::time::Duration::from_secs(65)).await;
    assert_refused(&locks, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; ./tests/run --long runs it"]
async fn a_look_without_an_answer_does_not_extend_a_pass_by_another_minute() {
    let minute = std::time::Duration::from_secs(60);
    let server = RedisServer::start_durable();
    let raw = server.raw();
    let proxy = Proxy::before(&server.address());
    let locks = manager(&server.url_at(&proxy.address()));
    locks.scope(pay(1)).await.unwrap();
    raw.run::<()>(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    proxy.replace_in_replies("\nloading:0", "\nloading:1");
    let looks = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&looks);
    drop(proxy.swallow_requests(move |request| {
        counted.fetch_add(request.is("INFO").into(), SeqCst);
        false
    }));
    let is_repeated = || looks.load(SeqCst) >= 3;
    timing::until("the look is repeated", minute * 2, is_repeated).await;
    proxy.heal();
    let id = AtomicU64::new(2);
    let is_refused = || async { locks.scope(pay(id.fetch_add(1, SeqCst))).await.is_err() };
    timing::until_async("the change is noticed", is_refused).await;
}
