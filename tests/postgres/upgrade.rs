//! A deployment adds `transaction` to a function with `once`.

use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::transaction::AsDatabase;
use lockruntime::{LockError, LockManager, distributed_lock};
use sqlx::PgPool;
use tests::fault::Proxy;
use tests::lookups::Lookups;
use tests::{RedisServer, timing};
use tests_postgres::book;

use crate::bank::{self, Bank, DAY, Failure};

/// The function before the deployment. In a real one, both versions have the same path, and need no `result_name`.
#[distributed_lock(key = "<key>", once = "24h", on_interrupted = "run", result_name = "pay", manager = locks)]
async fn pay(locks: &LockManager, db: &PgPool, key: &str) -> Result<i64, Failure> {
    let mut tx = db.begin().await.unwrap();
    let receipt = book(&mut tx, key).await.unwrap();
    tx.commit().await.unwrap();
    Ok(receipt)
}

#[derive(Clone, Copy, Debug)]
enum Replica {
    Old,
    Copies,
    New,
}

impl Replica {
    async fn pay(self, bank: &Bank, redis: &RedisServer) -> i64 {
        let locks = bank.manager(&redis.url());
        let db = bank
            .db
            .database()
            .copy_results(matches!(self, Self::Copies));
        match self {
            Self::Old => pay(&locks, &bank.admin, &bank.key).await.unwrap(),
            Self::Copies | Self::New => bank::pay(&locks, &db, &bank.key).await.unwrap(),
        }
    }
}

#[tokio::test]
async fn replicas_that_run_together_in_the_two_deployments_pay_nothing_twice() {
    for level in ["read_committed", "repeatable_read", "serializable"] {
        for pooled in [false, true] {
            deploy_twice(|| Bank::at(level, pooled)).await;
        }
    }
}

async fn deploy_twice(bank: impl Fn() -> Bank) {
    use Replica::{Copies, New, Old};
    let redis = RedisServer::start();
    // the last pair is a retry that comes after both deployments
    for pair in [
        [Old, Copies],
        [Copies, Old],
        [Copies, New],
        [New, Copies],
        [Old, New],
    ] {
        let (in_turn, at_once) = (bank(), bank());
        let replies = [
            pair[0].pay(&in_turn, &redis).await,
            pair[1].pay(&in_turn, &redis).await,
        ];
        assert_eq!(in_turn.receipts().await.repeat(2), replies, "{pair:?}");
        if !matches!(pair, [Old, New]) {
            let replies = join_all(
                pair.repeat(3)
                    .into_iter()
                    .map(|replica| replica.pay(&at_once, &redis)),
            )
            .await;
            assert_eq!(
                at_once.receipts().await.repeat(6),
                replies,
                "{pair:?} at once"
            );
        }
    }
}

/// This is why the first deployment is needed.
#[tokio::test]
async fn without_copies_an_old_replica_pays_again() {
    let (bank, redis) = (Bank::new(), RedisServer::start());
    let replies = [
        Replica::New.pay(&bank, &redis).await,
        Replica::Old.pay(&bank, &redis).await,
    ];
    assert_eq!(bank.receipts().await, replies);
}

#[tokio::test]
async fn a_replay_makes_the_missing_copy_for_the_time_that_is_left() {
    let (bank, redis) = (Bank::new(), RedisServer::start());
    let receipt = Replica::New.pay(&bank, &redis).await;
    let row = format!("key LIKE '%:{}'", bank.key);
    bank.sql(&format!(
        "UPDATE lockruntime.commits SET result_until = now() + '1 hour' WHERE {row}"
    ))
    .await;
    assert_eq!(Replica::Copies.pay(&bank, &redis).await, receipt);
    assert_eq!(Replica::Old.pay(&bank, &redis).await, receipt);
    let kept = redis
        .manager()
        .result_ttl(&bank.key)
        .await
        .unwrap()
        .unwrap();
    assert!(
        kept.abs_diff(Duration::from_secs(3_600)) < timing::timeout(),
        "{kept:?}"
    );
}

#[tokio::test]
async fn a_copy_that_is_too_large_for_redis_still_prevents_a_second_payment() {
    let (bank, redis) = (Bank::new(), RedisServer::start());
    let proxy = Proxy::before(&redis.address());
    let _limit = proxy.hang_up_at(|request| request.arguments().iter().any(|it| it.len() > 50_000));
    let db = bank.db.database().copy_results(true);
    let pay = async |locks: &LockManager| {
        let once = locks
            .lock(lockruntime::raw(&bank.key))
            .once(DAY)
            .on_interrupted(lockruntime::OnInterrupted::Run);
        let paid = once.transaction(&db, async |tx| {
            tx.book(&bank.key).await.map(|_| "x".repeat(100_000))
        });
        paid.await.map(|done| done.unwrap().value.len())
    };
    let first = bank.manager(&redis.url_at(&proxy.address()));
    assert_eq!(pay(&first).await.unwrap(), 100_000);
    // it returns when the manager has nothing left to send
    timing::soon("the release is confirmed", first.shutdown(DAY)).await;

    let locks = bank.manager(&redis.url());
    let old = locks
        .lock(lockruntime::raw(&bank.key))
        .once(DAY)
        .on_interrupted(lockruntime::OnInterrupted::Run);
    let old = old.run(async || Ok::<_, ()>(String::new())).await;
    assert!(matches!(old, Err(LockError::NoResult { .. })), "{old:?}");
    let new = pay(&locks).await;
    assert!(matches!(new, Err(LockError::NoResult { .. })), "{new:?}");
    assert_eq!(bank.receipts().await.len(), 1);
}
