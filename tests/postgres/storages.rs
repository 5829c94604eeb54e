//! The lock can be on any storage, and that storage can lose its data.

use futures_util::future::join_all;
use lockruntime::LockError;
use lockruntime::transaction::AsDatabase;
use tests::RedisServer;
use tests::masters::Masters;
use tests::topology::{Cluster, Topology};
use tests_postgres::ROLE;

use crate::bank::{Bank, Failure, pay};

/// Sentinel is in the chaos run.
async fn assert_pays_once(url: &str, servers: &[RedisServer]) {
    let bank = Bank::new();
    let replicas = [(); 3].map(|()| (bank.manager(url), bank.pool_of(ROLE)));
    let pay_everywhere = async || {
        let all = join_all(replicas.iter().map(|(locks, db)| pay(locks, db, &bank.key))).await;
        all.into_iter().map(Result::unwrap).collect::<Vec<_>>()
    };
    let first = pay_everywhere().await;
    assert_eq!(first, bank.receipts().await.repeat(3));
    // the servers lose all that they know of the key
    for raw in servers.iter().map(RedisServer::raw) {
        for key in raw.keys(&format!("*{}*", bank.key)) {
            // a replica refuses
            drop(raw.attempt::<()>(&["DEL", &key]));
        }
    }
    assert_eq!(pay_everywhere().await, first);
    let other = format!("{}:other", bank.key);
    for (locks, _) in &replicas {
        let both = locks.lock_all([&*bank.key, &*other].map(lockruntime::raw));
        let paid = both.transaction(&bank.db, async |tx| tx.book(&bank.key).await);
        paid.await.unwrap().unwrap();
    }
    assert_eq!(bank.receipts().await.len(), 4);
}

#[tokio::test]
async fn on_one_redis() {
    let server = RedisServer::start();
    assert_pays_once(&server.url(), &[server]).await;
}

#[tokio::test]
async fn on_a_cluster() {
    let cluster = Cluster::start();
    assert_pays_once(&cluster.url_in("bank"), cluster.servers()).await;
}

#[tokio::test]
async fn on_a_quorum_which_has_no_results_of_its_own() {
    let masters = Masters::start(3);
    assert_pays_once(&masters.url(), &masters.servers).await;

    let bank = Bank::new();
    let copies = bank.db.database().copy_results(true);
    let refused = pay(&masters.manager(), &copies, &bank.key).await;
    assert!(matches!(
        refused,
        Err(Failure::Lock(LockError::Unsupported { .. }))
    ));
}
