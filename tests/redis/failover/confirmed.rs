//! If the replicas don't have a lock, a failover loses it. `confirm_replicas` prevents that.

use std::time::{Duration, Instant};

use lockruntime::LockError;
use tests::calls::connect;
use tests::server::{Raw, Settings, documented_rights, manager_builder};
use tests::topology::{Cluster, Sentinel, Topology};
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, logs, timing, wire};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::lease;
use super::load::say;

const KEY: &str = "boleto:unreplicated";

/// A lease so long that no renewal is due while a test waits.
fn unrenewed() -> Duration {
    timing::timeout() * 10
}

/// Makes the replicas follow an address without a master, until the sentinels repair that after some seconds.
fn cut_replicas(topology: &Sentinel, master: usize) {
    for (place, server) in topology.servers().iter().enumerate() {
        if place != master {
            server.raw().run::<()>(&["REPLICAOF", "127.0.0.1", "1"]);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_that_a_failover_of_sentinels_loses_is_reported() {
    let mut topology = Sentinel::start();
    let (one, two) = (topology.manager(), topology.manager());
    let master = topology.master();
    // connect first
    let warm = two.lock("boleto:warm").acquire().await.unwrap();
    warm.release().await.unwrap();
    cut_replicas(&topology, master);
    let first = one.lock(KEY).lease(unrenewed()).acquire().await.unwrap();
    let token = first.fencing_token();
    topology.server(master).kill();
    let killed = Instant::now();
    let acquiring = two.lock(KEY).lease(lease()).acquire();
    let second = timing::soon("the other one enters", acquiring)
        .await
        .unwrap();
    assert!(second.fencing_token() > token);
    // as soon as its process finds the new master, and not only with the next renewal
    timing::until("the first is stopped", timing::timeout(), || {
        !first.is_held()
    })
    .await;
    say(&format!(
        "lost in a failover, and reported after {:?}",
        killed.elapsed()
    ));
    second.release().await.unwrap();
    assert_eq!(logs::panics(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grant_that_no_replica_has_is_undone() {
    let topology = Sentinel::start();
    let locks = topology.builder().confirm_replicas(1).build().unwrap();
    tests::calls::connect(&locks).await;
    let master = topology.master();
    let raw = topology.servers().get(master).unwrap().raw();
    let guard = locks.lock(KEY).acquire().await.unwrap();
    timing::pass(timing::lease() * 3 / 2).await;
    assert!(guard.is_held(), "renewals are confirmed");
    // after a handoff, the next holder's lock is confirmed too
    let waiting = tokio::spawn({
        let locks = locks.clone();
        async move { locks.lock(KEY).acquire().await }
    });
    timing::until("it waits", timing::timeout(), || raw.has(&wire::queue(KEY))).await;
    guard.release().await.unwrap();
    let guard = timing::soon("it enters", waiting).await.unwrap().unwrap();
    guard.release().await.unwrap();
    cut_replicas(&topology, master);
    for mode in ["queue", "reject"] {
        let request = locks.lock(KEY);
        let outcome = match mode {
            "queue" => request.acquire().await,
            _ => request.lease(timing::long_lease()).try_acquire().await,
        };
        let error = outcome.map(drop).unwrap_err();
        assert!(
            matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::NotReplicated),
            "{error:?}"
        );
        assert!(error.is_safe_to_retry());
        let record = wire::record(KEY);
        timing::until("no key is left", timing::timeout(), || !raw.has(&record)).await;
    }
    timing::until("the replicas are back", timing::timeout() * 2, || {
        raw.run::<String>(&["INFO", "replication"])
            .contains("state=online")
    })
    .await;
    let guard = locks.lock(KEY).acquire().await.unwrap();
    guard.release().await.unwrap();
}

/// Replicas that are paused don't confirm a lock, even if they have earlier writes. The renewal that confirms a lock is often sent in the
/// same millisecond as the acquire request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_replicas_confirm_nothing() {
    let mut topology = Sentinel::start();
    let locks = topology.builder().confirm_replicas(1).build().unwrap();
    tests::calls::connect(&locks).await;
    let guard = locks.lock(KEY).acquire().await.unwrap();
    guard.release().await.unwrap();
    let master = topology.master();
    for place in (0..3).filter(|place| *place != master) {
        topology.server(place).pause();
    }
    for number in 0..5 {
        let key = format!("{KEY}:{number}");
        let error = locks
            .lock(lockruntime::raw(&key))
            .try_acquire()
            .await
            .map(drop)
            .unwrap_err();
        assert!(
            matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::NotReplicated),
            "{error:?}"
        );
    }
}

/// The replica no longer gets writes from its master, and takes over when the master dies.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_that_a_failover_of_a_cluster_loses_is_reported() {
    let mut cluster = Cluster::start();
    let (one, two) = (cluster.manager(), cluster.manager());
    let master = cluster.master_of(KEY);
    let replica = cluster.replica_of(master).unwrap();
    let warm = two.lock(KEY).acquire().await.unwrap();
    warm.release().await.unwrap();
    cluster.server(replica).pause();
    let raw = cluster.servers().get(master).unwrap().raw();
    raw.run::<()>(&["CLIENT", "KILL", "TYPE", "replica"]);
    let first = one.lock(KEY).lease(unrenewed()).acquire().await.unwrap();
    let token = first.fencing_token();
    cluster.server(master).kill();
    cluster.server(replica).resume();
    let second = async {
        loop {
            if let Ok(guard) = two.lock(KEY).lease(lease()).acquire().await {
                return guard;
            }
        }
    };
    let second = timing::soon("the other one enters", second).await;
    assert!(second.fencing_token() > token);
    // its process makes no other calls, and its next renewal only comes after a third of the lease
    timing::until("the first is stopped", timing::timeout(), || {
        !first.is_held()
    })
    .await;
    second.release().await.unwrap();
    assert_eq!(logs::panics(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_confirms_each_lock_with_its_own_replicas() {
    let mut cluster = Cluster::start();
    let url = format!("{}&confirm_replicas=1", cluster.url_in(wire::ENVIRONMENT));
    let locks = manager_builder(&url).build().unwrap();
    tests::calls::connect(&locks).await;
    let guard = locks.lock(KEY).acquire().await.unwrap();
    guard.release().await.unwrap();
    let master = cluster.master_of(KEY);
    let replica = cluster.replica_of(master).unwrap();
    cluster.server(replica).kill();
    let error = locks
        .lock(KEY)
        .lease(timing::long_lease())
        .try_acquire()
        .await
        .map(drop)
        .unwrap_err();
    assert!(
        matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::NotReplicated),
        "{error:?}"
    );
    // the next lock is on another master, which has its replica
    let other = (0..)
        .map(|number| format!("boleto:{number}"))
        .find(|key| cluster.master_of(key) != master)
        .unwrap();
    let guard = locks
        .lock(lockruntime::raw(&other))
        .acquire()
        .await
        .unwrap();
    guard.release().await.unwrap();
    let raw: Raw = cluster.servers().get(master).unwrap().raw();
    let record = wire::record(KEY);
    timing::until("no key is left", timing::timeout(), || !raw.has(&record)).await;
}

/// Callers that wait for replicas are confirmed in batches.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_grants_are_confirmed_together() {
    let settings = Settings::default().line("repl-diskless-sync-delay 0");
    let master = RedisServer::with(settings.clone());
    let proxy_port = slow_proxy_to(master.address(), timing::millis(30)).await;
    let _replica = RedisServer::with(settings.line(&format!("replicaof 127.0.0.1 {proxy_port}")));
    let raw = master.raw();
    timing::until("a replica is in step", timing::timeout(), || {
        let reply = raw.run::<String>(&["INFO", "replication"]);
        reply.contains("state=online")
    })
    .await;
    let locks = master
        .manager_builder()
        .confirm_replicas(1)
        .build()
        .unwrap();
    connect(&locks).await;
    let mut calls = JoinSet::new();
    for number in 0..40 {
        let locks = locks.clone();
        calls.spawn(async move {
            let key = format!("{KEY}:{number}");
            let request = locks
                .lock(lockruntime::raw(&key))
                .lease(timing::long_lease());
            request.try_acquire().await
        });
    }
    for outcome in timing::soon("all have a reply", calls.join_all()).await {
        outcome.unwrap().release().await.unwrap();
    }
}

/// Starts a proxy that delays each reply of a server.
async fn slow_proxy_to(server: String, delay: Duration) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let Ok(server) = TcpStream::connect(&server).await else {
                continue;
            };
            let (mut from_client, mut to_client) = client.into_split();
            let (mut from_server, mut to_server) = server.into_split();
            tokio::spawn(async move {
                drop(tokio::io::copy(&mut from_client, &mut to_server).await);
            });
            tokio::spawn(async move {
                let mut reply = vec![0; 65_536];
                while let Ok(length @ 1..) = from_server.read(&mut reply).await {
                    timing::pass(delay).await;
                    let reply = reply.get(..length).unwrap_or_default();
                    if to_client.write_all(reply).await.is_err() {
                        return;
                    }
                }
            });
        }
    });
    port
}

/// Without the right to `WAIT` no lock could be confirmed. This is detected before any lock is acquired.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_right_to_wait_is_checked() {
    let rights = documented_rights(APP, ENVIRONMENT).join(" ");
    let settings = Settings::default()
        .line(&format!("user few on >password {rights}"))
        .line(&format!("user enough on >password {rights} +wait"));
    let server = RedisServer::with(settings);
    let as_user = |user: &str| {
        let place = format!("redis://{user}:password@{}", server.address());
        let url = format!("{place}?app={APP}&env={ENVIRONMENT}&confirm_replicas=1");
        manager_builder(&url).build().unwrap()
    };
    let error = as_user("few").lock(KEY).try_acquire().await.map(drop);
    let error = error.unwrap_err();
    assert!(
        matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::Permission),
        "{error:?}"
    );
    assert!(format!("{error:#}").contains("needs +wait"), "{error}");
    let error = as_user("enough").lock(KEY).try_acquire().await.map(drop);
    let error = error.unwrap_err();
    assert!(
        matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::NotReplicated),
        "{error:?}"
    );
}
