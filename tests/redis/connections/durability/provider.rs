//! `Durability::Provider` trusts the server's settings, but not an empty server.

use lockruntime::{BackendErrorKind, Durability, LockError, LockManager, OnMark};
use tests::lockctl::init;
use tests::server::{Settings, manager_builder};
use tests::topology::{Cluster, Sentinel, Topology};
use tests::wire::ENVIRONMENT;
use tests::{RedisServer, calls};

use super::{assert_not_started, pay};

fn manager(url: &str, durability: Durability) -> LockManager {
    let builder = calls::patient(manager_builder(url));
    builder.durability(durability).build().unwrap()
}

async fn assert_undeclared(locks: &LockManager, id: u64) {
    let cancellation = locks.lock("order").on_mark(OnMark::Refuse).acquire().await;
    for error in [
        assert_not_started(locks, id).await,
        cancellation.unwrap_err(),
    ] {
        let LockError::Backend { source, .. } = &error else {
            panic!("{error}");
        };
        assert_eq!(source.kind(), BackendErrorKind::Undeclared, "{error:#}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn payments_stop_after_a_loss_although_no_setting_is_checked() {
    let server = RedisServer::with(Settings::default().undeclared());
    let raw = server.raw();
    raw.run::<()>(&["ACL", "SETUSER", "default", "-info", "-config", "-wait"]);
    let locks = manager(&server.url(), Durability::Provider);
    assert_undeclared(&locks, 1).await;
    init(&server.url());
    locks.scope(pay(1)).await.unwrap();

    // A retirement that a failover undoes would let payments start, so it needs the replicas.
    let retire = tests::lockctl::lockctl(&server.url(), &["retire"]);
    assert!(retire.complaints.contains("replicas may not"), "{retire:?}");
    init(&server.url());
    raw.run::<()>(&["FLUSHALL"]);
    assert_undeclared(&locks, 1).await;
    let unchecked = manager(&server.url(), Durability::Off);
    unchecked.scope(pay(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn no_payment_waits_for_a_replica() {
    let (master, mut replica) = RedisServer::start_replicated();
    replica.pause();
    let locks = manager(&master.url(), Durability::Provider);
    locks.scope(pay(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn sentinel_needs_a_declaration_and_a_cluster_has_none() {
    let sentinel = Sentinel::start();
    let locks = manager(&sentinel.url_in(ENVIRONMENT), Durability::Provider);
    init(&sentinel.url_in(ENVIRONMENT));
    locks.scope(pay(1)).await.unwrap();
    assert_eq!(
        tests::lockctl::lockctl(&sentinel.url_in(ENVIRONMENT), &["retire"]).code,
        0
    );
    assert_undeclared(&locks, 2).await;

    let cluster = Cluster::start();
    let locks = manager(&cluster.url_in(ENVIRONMENT), Durability::Provider);
    locks.scope(pay(1)).await.unwrap();
}

#[test]
fn postgres_refuses_the_level_also_behind_a_wrapper() {
    let url = "postgres://user@127.0.0.1:1/shop";
    let backend = lockruntime::backend_from_url(url).unwrap();
    for builder in [
        LockManager::builder().url(url),
        LockManager::builder().backend(backend),
    ] {
        let builder = builder.app("shop").environment("prod");
        let error = builder
            .durability(Durability::Provider)
            .build()
            .unwrap_err();
        assert!(
            error.to_string().contains("only applies to Redis"),
            "{error}"
        );
    }
}
