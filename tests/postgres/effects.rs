//! Effects in functions with `transaction`.

use std::future::ready;

use axum::http::StatusCode;
use lockruntime::{LockError, OnInterrupted, Resolution, Resolved, start_effect};
use tests::lookups::Lookups;
use tests::timing;

use crate::bank::{Bank, DAY, Failure, request};

on_each_driver! {
    async fn a_rollback_after_an_effect_is_refused_until_it_is_resolved(bank: Bank) {
        let once = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY);
        let fails = once.transaction(&bank.db, async |tx| {
            tx.book(&bank.key).await?;
            start_effect();
            Err::<i64, _>(Failure::Declined)
        });
        fails.await.unwrap().unwrap_err();
        let error = request(&bank, &bank.locks, &bank.db).await.unwrap_err();
        assert!(matches!(error, LockError::Interrupted { .. }), "{error}");

        let answer = ready(Ok::<_, ()>(Resolution::<i64>::NotDone));
        assert_eq!(bank.locks.resolve(lockruntime::raw(&bank.key), || answer).await.unwrap(), Ok(Resolved::NotDone));
        let done = request(&bank, &bank.locks, &bank.db).await.unwrap();
        assert_eq!(bank.receipts().await, [done.value]);
    }

    async fn any_error_leaves_a_mark_if_the_effect_starts_with_the_function(bank: Bank) {
        let key = lockruntime::raw(&bank.key);
        let refuse = OnInterrupted::RefuseAfter(lockruntime::EffectStart::WithFunction);
        let once = bank.locks.lock(&key).once(DAY).on_interrupted(refuse);
        let fails = once.transaction(&bank.db, async |_| Err::<i64, _>(Failure::Declined));
        fails.await.unwrap().unwrap_err();
        let not_done = || ready(Ok::<_, ()>(Resolution::<i64>::NotDone));
        assert_eq!(bank.locks.resolve(&key, not_done).await.unwrap(), Ok(Resolved::NotDone));
    }

    async fn the_providers_level_copies_the_result_that_replaces_a_mark(bank: Bank) {
        let redis = tests::RedisServer::start();
        tests::lockctl::init(&redis.url());
        let locks = redis.manager_builder().durability(lockruntime::Durability::Provider).build().unwrap();
        request(&bank, &locks, &bank.db).await.unwrap();
        assert!(locks.result_ttl(&bank.key).await.unwrap().is_some());
    }

    async fn on_a_redis_that_can_forget_a_transaction_that_refuses_only_replays(bank: Bank) {
        let redis = tests::RedisServer::start();
        let checked = redis.manager_builder().durability(lockruntime::Durability::Checked).build().unwrap();
        let error = request(&bank, &checked, &bank.db).await.unwrap_err();
        assert!(matches!(error, LockError::Backend { .. }) && !error.is_safe_to_retry(), "{error}");
        assert_eq!(bank.receipts().await, [0; 0]);

        let done = request(&bank, &redis.manager(), &bank.db).await.unwrap();
        assert_eq!(request(&bank, &checked, &bank.db).await.unwrap().value, done.value);
    }

    async fn while_a_replica_hangs_a_transaction_replays_or_waits_without_a_connection(bank: Bank) {
        let (master, mut replica) = tests::RedisServer::start_replicated();
        let raw = master.raw();
        let checked = master.manager_builder().durability(lockruntime::Durability::Checked).build().unwrap();
        replica.pause();
        let pause = async {
            let is_blocked = || raw.run::<String>(&["INFO", "clients"]).contains("blocked_clients:1");
            timing::until("the call waits", timing::timeout(), is_blocked).await;
            timing::pass(timing::millis(300)).await;
            // The pool has one connection.
            timing::soon("the pool is free", bank.db.run("SELECT 1")).await.unwrap();
            assert_eq!(bank.receipts().await, [0; 0]);
            replica.resume();
        };
        let (done, ()) = tokio::join!(request(&bank, &checked, &bank.db), pause);
        let done = done.unwrap();

        // Without its copy, as from an older release, only the database can answer the retry.
        assert_eq!(checked.forget_result(lockruntime::raw(&bank.key)).await.unwrap(), lockruntime::Forgotten::Deleted);
        replica.pause();
        let replayed = timing::soon("it replays", request(&bank, &checked, &bank.db)).await;
        assert_eq!(replayed.unwrap().value, done.value);
        assert_eq!(bank.receipts().await, [done.value]);
    }

    async fn a_decline_is_stored_if_an_inner_transaction_has_committed(bank: Bank) {
        #[lockruntime::distributed_lock(key = "<bank.key>:outer", once = "1h", on_interrupted = "refuse", ignore(bank), allow(expiring_mark))]
        async fn decline(bank: &Bank) -> Result<StatusCode, LockError> {
            let debit = bank.locks.lock(lockruntime::raw(&bank.key)).transaction(&bank.db, async |tx| tx.book(&bank.key).await);
            debit.await?.unwrap();
            start_effect().did_not_happen();
            Ok(StatusCode::PAYMENT_REQUIRED)
        }

        for _ in 0..2 {
            assert_eq!(bank.locks.scope(decline(&bank)).await.unwrap(), StatusCode::PAYMENT_REQUIRED);
        }
        assert_eq!(bank.receipts().await.len(), 1);
    }

    async fn a_transaction_that_commits_or_takes_its_effect_back_leaves_no_mark(bank: Bank) {
        for is_declined in [true, false] {
            let once = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).on_interrupted(OnInterrupted::RefuseAfter(lockruntime::EffectStart::AtStartEffect));
            let call = once.transaction(&bank.db, async |tx| {
                let effect = start_effect();
                if is_declined {
                    effect.did_not_happen();
                    return Err(Failure::Declined);
                }
                Ok(tx.book(&bank.key).await?)
            });
            assert_eq!(call.await.unwrap().is_err(), is_declined);
            assert_eq!(bank.locks.mark_ttl(&bank.key).await.unwrap(), None);
        }
    }
}

#[tokio::test]
async fn a_transaction_with_on_mark_does_not_begin_at_a_mark() {
    let bank = Bank::new();
    let once = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY);
    let timed_out = once
        .on_interrupted(OnInterrupted::RefuseAfter(
            lockruntime::EffectStart::AtStartEffect,
        ))
        .run(async || {
            lockruntime::start_effect();
            Err::<(), _>("no answer")
        });
    timed_out.await.unwrap().unwrap_err();

    let request = bank
        .locks
        .lock(lockruntime::raw(&bank.key))
        .on_mark(lockruntime::OnMark::Refuse);
    let refused = request
        .transaction(&bank.db, async |_| Ok::<(), ()>(()))
        .await;
    assert!(
        matches!(refused, Err(LockError::Interrupted { .. })),
        "{refused:?}"
    );
    let forgotten = bank
        .locks
        .forget_result_in(&bank.db, lockruntime::raw(&bank.key));
    assert_eq!(forgotten.await.unwrap(), lockruntime::Forgotten::OnlyMarked);
    let not_done = || ready(Ok::<_, ()>(Resolution::<()>::NotDone));
    let resolved = bank.locks.resolve(lockruntime::raw(&bank.key), not_done);
    assert_eq!(resolved.await.unwrap(), Ok(Resolved::NotDone));
}
