//! With `"refuse"`, the lock's backend keeps a transaction's result through a failover of its database.

use std::assert_matches;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use lockruntime::{LockError, LockManager, OnInterrupted, ResultLookup, start_effect};
use sqlx::PgPool;
use tests::RedisServer;
use tests::lockctl::lockctl;
use tests::lookups::Lookups;
use tests::postgres::{DATABASE, driver_url};
use tests_postgres::pool;

use super::{Bank, SERVER, Site, database, manager};

async fn pay(bank: &Bank, locks: &LockManager, db: &PgPool, key: &str) -> Result<u32, LockError> {
    let once = locks.lock(lockruntime::raw(key)).once(Duration::MAX);
    let call = once
        .on_interrupted(OnInterrupted::RefuseAfter(
            lockruntime::EffectStart::AtStartEffect,
        ))
        .transaction(db, async |_| {
            let effect = start_effect();
            if key == "declined" {
                effect.did_not_happen();
                return Ok(0);
            }
            Ok::<_, ()>(bank.0.fetch_add(1, SeqCst) + 1)
        });
    Ok(call.await?.unwrap().value)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_that_a_failover_loses_is_not_paid_again() {
    let mut site = Site::start(true);
    let redis = RedisServer::start_durable();
    let locks = manager(&redis.url());
    let bank = Bank::default();
    let db = pool(&driver_url(&site.primary.address(), DATABASE), 1);
    site.hold_link();
    let receipt = pay(&bank, &locks, &db, "paid").await.unwrap();

    // This attempt commits, but its process dies before it tells Redis. A retry replays it.
    let names = redis.url().split_once('?').unwrap().1.to_owned();
    let without_redis = tests::server::manager_builder(&format!("memory://?{names}"))
        .build()
        .unwrap();
    let other_receipt = pay(&bank, &without_redis, &db, "crashed").await.unwrap();
    let once = locks.lock("crashed").once(Duration::MAX);
    let crash = once
        .on_interrupted(OnInterrupted::RefuseAfter(
            lockruntime::EffectStart::AtStartEffect,
        ))
        .run(async || {
            start_effect();
            Err::<u32, _>(())
        });
    crash.await.unwrap().unwrap_err();
    assert_eq!(
        pay(&bank, &locks, &db, "crashed").await.unwrap(),
        other_receipt
    );

    site.fail_over();
    let db = pool(&driver_url(&site.standby.address(), DATABASE), 1);
    let locks = manager(&redis.url());
    assert_eq!(pay(&bank, &locks, &db, "paid").await.unwrap(), receipt);
    assert_eq!(
        pay(&bank, &locks, &db, "crashed").await.unwrap(),
        other_receipt
    );
    assert_eq!(bank.charges(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_decline_and_a_manager_without_the_check_leave_no_copy() {
    let (url, _) = database("uncopied");
    let db = pool(&driver_url(&SERVER.address(), "uncopied"), 1);
    let bank = Bank::default();
    let unchecked = super::builder(&url)
        .durability(lockruntime::Durability::Off)
        .build()
        .unwrap();
    let locks = manager(&url);
    for (first, key) in [(&locks, "declined"), (&unchecked, "unchecked")] {
        let receipt = pay(&bank, first, &db, key).await.unwrap();
        assert_eq!(pay(&bank, &locks, &db, key).await.unwrap(), receipt);
        assert_eq!(locks.result_ttl(key).await.unwrap(), None);
        assert!(locks.result_ttl_in(&db, key).await.unwrap().is_some());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_process_erases_and_forgets_the_copy_unless_the_key_is_held() {
    let (url, _) = database("copied");
    let database_url = driver_url(&SERVER.address(), "copied");
    let db = pool(&database_url, 1);
    let bank = Bank::default();
    let locks = manager(&url);
    let other = super::builder(&url)
        .durability(lockruntime::Durability::Off)
        .build()
        .unwrap();
    pay(&bank, &locks, &db, "paid").await.unwrap();
    let erased = other
        .update_result_in(&db, "paid", |receipt: &mut u32| *receipt = 99)
        .await;
    assert_matches!(erased, Ok(ResultLookup::Found(_)));
    assert_matches!(locks.result("paid").await, Ok(ResultLookup::Found(copy)) if copy.value == Some(99));

    let guard = locks.lock("paid").acquire().await.unwrap();
    assert_matches!(
        other.forget_result_in(&db, "paid").await,
        Err(LockError::Busy { .. })
    );
    let refused = lockctl(&url, &["forget", "paid", "--database", &database_url]);
    assert_ne!(refused.code, 0, "{refused:?}");
    guard.release().await.unwrap();
    assert_eq!(
        locks.forget_result("paid").await.unwrap(),
        lockruntime::Forgotten::Deleted
    );
    assert_eq!(pay(&bank, &locks, &db, "paid").await.unwrap(), 99);

    pay(&bank, &locks, &db, "second").await.unwrap();
    assert_eq!(
        other.forget_result_in(&db, "second").await.unwrap(),
        lockruntime::Forgotten::Deleted
    );
    assert_eq!(pay(&bank, &locks, &db, "second").await.unwrap(), 3);
}
