//! Masters that become replicas or refuse writes, with and without sentinels.

use lockruntime::{BackendErrorKind, LockError};
use tests::server::Raw;
use tests::topology::{MASTER, Sentinel, Topology};
use tests::{RedisServer, logs, timing};

const KEY: &str = "boleto:demoted-master";

/// A single server becomes a replica while clients are connected. Calls return an error, and don't send too many requests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_becomes_a_replica_is_named_and_not_flooded() {
    let server = RedisServer::start();
    let (locks, raw) = (server.manager(), server.raw());
    let held = locks
        .lock("boleto:demoted-master:held")
        .acquire()
        .await
        .unwrap();
    raw.run::<()>(&["REPLICAOF", "127.0.0.1", "1"]);
    let error = locks.lock(KEY).try_acquire().await.map(drop).unwrap_err();
    let LockError::Backend { source, .. } = &error else {
        panic!("{error:?}");
    };
    assert_eq!(source.kind(), BackendErrorKind::ReadOnly);
    assert!(
        format!("{error:#}").contains("read-only replica"),
        "{error}"
    );
    let before = raw.calls("evalsha");
    timing::until("it is stopped", timing::timeout(), || !held.is_held()).await;
    let calls = raw.calls("evalsha") - before;
    assert!(calls <= 20, "{calls} in a lease");
    raw.run::<()>(&["REPLICAOF", "NO", "ONE"]);
    let guard = locks.lock(KEY).acquire().await.unwrap();
    guard.release().await.unwrap();
}

/// A master refuses writes because it has too few replicas. It doesn't count as a replica, and callers wait for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_few_replicas_are_reported() {
    let server = RedisServer::start();
    let (locks, raw) = (server.manager(), server.raw());
    raw.run::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    let error = locks.lock(KEY).try_acquire().await.map(drop).unwrap_err();
    let LockError::Backend { source, .. } = &error else {
        panic!("{error:?}");
    };
    assert_eq!(source.kind(), BackendErrorKind::NotReady);
    assert!(
        format!("{error:#}").contains("min-replicas-to-write"),
        "{error}"
    );
    let acquiring = tokio::spawn({
        let locks = locks.clone();
        async move { locks.lock(KEY).acquire().await }
    });
    timing::pass(timing::moment()).await;
    raw.run::<()>(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    let guard = timing::soon("it enters", acquiring).await.unwrap().unwrap();
    guard.release().await.unwrap();
}

/// With sentinels, clients leave a demoted server at once. Held locks are kept under their tokens, and calls continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_leave_a_master_that_the_sentinels_demote() {
    let topology = Sentinel::start();
    let locks = topology.manager();
    let lease = timing::millis(4_000);
    let held = locks
        .lock("boleto:demoted-master:held")
        .lease(lease)
        .acquire()
        .await
        .unwrap();
    let token = held.fencing_token();
    let old = topology.master();
    let raw = topology.servers().get(old).unwrap().raw();
    let before = raw.calls("evalsha");
    let sentinel = topology.sentinels.first().unwrap().raw();
    sentinel.run::<()>(&["SENTINEL", "FAILOVER", MASTER]);
    timing::until("another is the master", timing::timeout(), || {
        topology.master() != old
    })
    .await;
    let guard = locks.lock(KEY).lease(lease).acquire().await.unwrap();
    guard.release().await.unwrap();
    timing::until_async("the new master has it", || async {
        let seen = locks.snapshot("boleto:demoted-master:held").await;
        seen.is_ok_and(|seen| seen.held.is_some_and(|held| held.token == token))
    })
    .await;
    timing::pass(lease).await;
    assert!(held.is_held());
    held.release().await.unwrap();
    // clients disconnect when the server is demoted, so it has executed few commands since
    let demoted = topology.servers().get(old).unwrap();
    // a sentinel closes all connections to the server in the transaction that demotes it
    let is_replica = || {
        let raw = Raw::try_connect(&demoted.address());
        let info = raw.and_then(|raw| raw.attempt::<String>(&["INFO", "replication"]).ok());
        info.is_some_and(|info| info.contains("role:slave"))
    };
    timing::until("it is a replica", timing::timeout(), is_replica).await;
    let calls = demoted.raw().calls("evalsha") - before;
    assert!(calls <= 100, "{calls} on the old master");
    assert_eq!(logs::panics(), Vec::<String>::new());
}

/// New sentinels count failovers from 0. They still replace what the earlier sentinels announced, and the connection to their master is
/// kept.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_that_are_redeployed_are_believed() {
    let mut topology = Sentinel::start();
    let locks = topology.manager();
    let take = || async {
        let guard = locks.lock(KEY).acquire().await?;
        guard.release().await
    };
    take().await.unwrap();
    let first = topology.master();
    let sentinel = topology.sentinels.first().unwrap().raw();
    sentinel.run::<()>(&["SENTINEL", "FAILOVER", MASTER]);
    timing::until("another is the master", timing::timeout(), || {
        topology.master() != first
    })
    .await;
    // every sentinel has announced it
    topology.settle();
    timing::until_async("it is followed", || async { take().await.is_ok() }).await;
    for sentinel in &mut topology.sentinels {
        sentinel.kill();
        sentinel.forget();
    }
    // their configuration has the first master
    let port = topology.servers().get(first).unwrap().port().to_string();
    for (place, server) in topology.servers().iter().enumerate() {
        let master = ["127.0.0.1", &port];
        let [host, port] = if place == first {
            ["NO", "ONE"]
        } else {
            master
        };
        server.raw().run::<()>(&["REPLICAOF", host, port]);
    }
    for sentinel in &mut topology.sentinels {
        sentinel.restart();
    }
    timing::until_async("they are believed", || async { take().await.is_ok() }).await;
    let raw = topology.servers().get(first).unwrap().raw();
    let before = connections(&raw);
    for _ in 0..30 {
        take().await.unwrap();
        timing::pass(timing::moment() / 2).await;
    }
    let made = connections(&raw) - before;
    assert!(made <= 20, "{made} connections in a moment");
    assert_eq!(logs::panics(), Vec::<String>::new());
}

/// How many connections a server has received.
fn connections(raw: &Raw) -> u64 {
    let stats = raw.run::<String>(&["INFO", "stats"]);
    let count = stats.lines().find_map(|line| {
        let (name, count) = line.split_once(':')?;
        (name == "total_connections_received").then(|| count.parse().ok())?
    });
    count.unwrap()
}
