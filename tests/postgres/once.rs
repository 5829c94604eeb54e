//! `transaction` with `once`.

use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::transaction::AsDatabase;
use lockruntime::{LockError, LockManager, Redact};
use tests::lookups::Lookups;
use tests::timing;
use tests_postgres::{Fault, ROLE, Tx};
use tokio::sync::oneshot;

use crate::bank::{Bank, DAY, Failure, Sql, pay, request};

async fn until_marked(bank: &Bank) {
    let is_marked = || async { bank.locks.mark_ttl(&bank.key).await.unwrap().is_some() };
    timing::until_async("the attempt has left its mark", is_marked).await;
}

everywhere! {
    async fn many_calls_with_one_connection_pay_once(bank: Bank) {
        let all = join_all((0..20).map(|_| request(&bank, &bank.locks, &bank.db))).await;
        let all: Vec<_> = all.into_iter().map(Result::unwrap).collect();
        let receipts = bank.receipts().await;
        assert!(all.iter().all(|done| receipts == [done.value]), "{all:?}");
        assert_eq!(all.iter().filter(|done| done.replayed).count(), 19);
        assert_eq!(bank.events("replayed"), 19);
        assert_eq!(bank.locks.result_ttl(&bank.key).await.unwrap(), None, "the database has the only copy");
    }

    async fn holders_that_overlap_pay_once(bank: Bank) {
        let replicas = [(); 4].map(|()| (bank.forgetful(), bank.pool_of(ROLE)));
        let all = join_all(replicas.iter().map(|(locks, db)| pay(locks, db, &bank.key))).await;
        let receipts = bank.receipts().await;
        assert_eq!(receipts.len(), 1, "the number of committed payments");
        assert!(all.iter().all(|paid| receipts == [*paid.as_ref().unwrap()]), "{all:?}");
    }

    async fn after_the_result_has_expired_a_new_holder_runs_and_an_old_one_is_fenced(bank: Bank) {
        let old = bank.guard().await;
        let locks = bank.forgetful();
        let briefly = async || {
            let once = locks.lock(lockruntime::raw(&bank.key)).once(Duration::from_millis(1)).on_interrupted(lockruntime::OnInterrupted::Run);
            let done = once.transaction(&bank.db, async |tx| tx.book(&bank.key).await).await;
            let row = format!("lockruntime.commits WHERE key = '{}'", bank.record());
            bank.until(&format!("result_until < now() FROM {row}")).await;
            done.unwrap().unwrap()
        };
        let first = briefly().await;
        assert!(bank.pay(&old).await.unwrap_err().is_lost());
        let second = briefly().await;
        assert_eq!(bank.receipts().await, [first.value, second.value]);
    }

    /// The call is dropped after its commit, like a process that dies before its release.
    async fn a_committed_result_wins_over_the_mark_and_clears_it(bank: Bank) {
        let (proxy, db) = bank.breaking(Fault::Silence).await;
        tokio::select! {
            paid = request(&bank, &bank.locks, &db) => panic!("{paid:?}"),
            () = proxy.struck() => {}
        }
        until_marked(&bank).await;
        let done = request(&bank, &bank.locks, &bank.db).await.unwrap();
        assert_eq!((bank.receipts().await, done.replayed), (vec![done.value], true));
        assert_eq!(bank.locks.mark_ttl(&bank.key).await.unwrap(), None);
    }

    async fn an_unknown_commit_returns_the_result_that_is_stored(bank: Bank) {
        let (proxy, db) = bank.breaking(Fault::RequestLost).await;
        proxy.hold(true);
        let (first, second) = tokio::join!(request(&bank, &bank.locks, &db), async {
            proxy.struck().await;
            let second = request(&bank, &bank.forgetful(), &bank.db).await;
            proxy.hold(false);
            second.unwrap()
        });
        assert_eq!(first.unwrap().value, second.value);
        assert_eq!(bank.receipts().await, [second.value]);
    }

    async fn a_call_that_loses_its_lock_during_the_commit_returns_its_value(bank: Bank) {
        let (proxy, db) = bank.breaking(Fault::ReplyLost).await;
        proxy.hold(true);
        let (tell, lock) = oneshot::channel();
        let call = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).transaction(&db, async |tx| {
            tell.send(lockruntime::current().unwrap()).unwrap();
            tx.book(&bank.key).await
        });
        let (done, ()) = tokio::join!(call, async {
            proxy.struck().await;
            bank.take_away(&lock.await.unwrap()).await;
            proxy.hold(false);
        });
        assert_eq!(vec![done.unwrap().unwrap().value], bank.receipts().await);
    }

    async fn a_call_that_loses_its_lock_earlier_rolls_back(bank: Bank) {
        let (tell, lock) = oneshot::channel();
        let call = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).transaction(&bank.db, async |tx| {
            tx.book(&bank.key).await?;
            tell.send(lockruntime::current().unwrap()).unwrap();
            pending::<Sql<()>>().await
        });
        let (stopped, ()) = tokio::join!(call, async { bank.take_away(&lock.await.unwrap()).await });
        assert!(stopped.unwrap_err().is_lost());
        bank.assert_closed().await;
        assert_eq!(bank.receipts().await.len(), 0);
    }

    /// A plain inner lock is released before the commit, so its key must be in the outer call.
    async fn only_the_keys_of_the_outer_call_are_protected_until_the_commit(bank: Bank) {
        let [named, inner] = ["named", "inner"].map(|name| format!("{}:{name}", bank.key));
        let others = bank.locks.clone();
        let outer = bank.locks.lock_all([&*bank.key, &*named].map(lockruntime::raw)).transaction(&bank.db, async |tx| {
            for (key, is_held) in [(&named, true), (&inner, false)] {
                bank.locks.lock(lockruntime::raw(key)).run(|| tx.book(&bank.key)).await??;
                assert_eq!(others.snapshot(lockruntime::raw(key)).await?.held.is_some(), is_held);
                let Err(Failure::Lock(error)) = pay(&bank.locks, &bank.db, key).await else {
                    panic!("a transaction has begun inside another one");
                };
                assert!(error.to_string().contains("pass `tx`"), "{error}");
            }
            Ok::<_, Failure>(())
        });
        outer.await.unwrap().unwrap();
        assert_eq!(bank.receipts().await.len(), 2);
    }
}

#[tokio::test]
async fn err_stores_nothing_and_leaves_no_mark() {
    let bank = Bank::new();
    let once = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY);
    let declined = once.transaction(&bank.db, async |tx| {
        tx.book(&bank.key).await?;
        Err::<i64, _>(Failure::Declined)
    });
    assert!(matches!(declined.await, Ok(Err(Failure::Declined))));
    let done = request(&bank, &bank.locks, &bank.db).await.unwrap();
    assert_eq!(bank.receipts().await, [done.value]);
}

#[tokio::test]
async fn the_result_of_a_commit_that_fails_is_never_replayed() {
    for copies_results in [false, true] {
        let bank = Bank::new();
        let (_proxy, pool) = bank.breaking(Fault::RequestLost).await;
        let db = pool.database().copy_results(copies_results);
        pay(&bank.locks, &db, &bank.key).await.unwrap_err();
        let receipt = pay(&bank.locks, &db, &bank.key).await.unwrap();
        let committed = bank.receipts().await;
        assert_eq!(committed, [receipt], "the retry's receipt isn't committed");
    }
}

/// The function may have called its bank.
#[tokio::test]
async fn a_commit_that_fails_leaves_the_mark() {
    tests::logs::listen();
    let bank = Bank::new();
    let (_proxy, db) = bank.breaking(Fault::RequestLost).await;
    let error = request(&bank, &bank.locks, &db).await.unwrap_err();
    assert!(error.is_rolled_back(), "{error}");
    let warnings = tests::logs::warnings_about(&[&format!("key={} ", bank.key)]);
    assert!(
        matches!(&warnings[..], [line] if line.contains("transaction failed")),
        "{warnings:?}"
    );
    let error = request(&bank, &bank.locks, &db).await.unwrap_err();
    assert!(matches!(error, LockError::Interrupted { .. }), "{error}");
    bank.assert_closed().await;
    let told = bank
        .locks
        .lock(lockruntime::raw(&bank.key))
        .once(DAY)
        .transaction(&db, async |_| {
            Ok::<_, ()>(lockruntime::current().unwrap().was_interrupted())
        });
    assert!(told.await.unwrap().unwrap().value);
}

#[tokio::test]
async fn a_transaction_that_cannot_begin_leaves_no_mark() {
    let bank = Bank::new();
    let error = request(&bank, &bank.locks, &bank.read_only())
        .await
        .unwrap_err();
    assert!(!error.is_rolled_back(), "{error}");
    assert!(
        !request(&bank, &bank.locks, &bank.db)
            .await
            .unwrap()
            .replayed
    );
}

#[tokio::test]
async fn calls_that_wait_get_the_result_of_a_function_that_outlasts_once() {
    let bank = Bank::new();
    let function = async |tx: &mut Tx<'_>| {
        let all_wait = || async {
            bank.locks
                .snapshot(lockruntime::raw(&bank.key))
                .await
                .unwrap()
                .waiting
                .len()
                == 3
        };
        timing::until_async("the others wait", all_wait).await;
        tx.book(&bank.key).await
    };
    let once = bank
        .locks
        .lock(lockruntime::raw(&bank.key))
        .once(Duration::from_millis(1))
        .on_interrupted(lockruntime::OnInterrupted::Run);
    let all = join_all((0..4).map(|_| once.clone().transaction(&bank.db, function))).await;
    let all: Vec<_> = (all.into_iter().map(|done| done.unwrap().unwrap().value)).collect();
    assert_eq!(all, bank.receipts().await.repeat(4));
}

#[tokio::test]
async fn a_value_that_is_too_large_commits_and_is_not_paid_again() {
    let bank = Bank::new();
    let large = async |tx: &mut Tx<'_>| tx.book(&bank.key).await.map(|_| "x".repeat(300_000));
    let once = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY * 365);
    once.clone()
        .transaction(&bank.db, large)
        .await
        .unwrap()
        .unwrap();
    let error = once.try_transaction(&bank.db, large).await.unwrap_err();
    assert!(matches!(error, LockError::NoResult { .. }), "{error}");
    assert_eq!(bank.receipts().await.len(), 1);
    let row = format!("lockruntime.commits WHERE key = '{}'", bank.record());
    bank.until(&format!(
        "expires > result_until AND result_until > now() + '364 days' FROM {row}"
    ))
    .await;
}

#[tokio::test]
async fn an_error_about_a_stored_result_redacts_its_key() {
    let db = sqlx::PgPool::connect_lazy("postgres://127.0.0.1/closed").unwrap();
    db.close().await;
    let builder = LockManager::builder().url("memory://");
    let locks = builder.redact(Redact::VALUES).build().unwrap();
    let key = "export:a@example.com";
    for error in [
        locks.result_ttl_in(&db, key).await.unwrap_err(),
        locks.forget_result_in(&db, key).await.unwrap_err(),
    ] {
        assert_eq!(error.key(), key);
        let text = format!("{error} {error:?}");
        assert!(!text.contains("example.com"), "{text}");
    }
}

#[tokio::test]
async fn a_forgotten_result_runs_again_and_old_holders_stay_fenced() {
    let bank = Bank::new();
    let (old, locks, key) = (bank.guard().await, bank.forgetful(), &bank.key);
    let first = pay(&locks, &bank.db, key).await.unwrap();
    let kept = locks.result_ttl_in(&bank.db, key).await.unwrap().unwrap();
    assert!(
        DAY - timing::timeout() < kept && kept <= DAY + Duration::from_secs(1),
        "{kept:?}"
    );
    assert_eq!(
        locks
            .forget_result_in(&bank.db, lockruntime::raw(key))
            .await
            .unwrap(),
        lockruntime::Forgotten::Deleted
    );
    assert_eq!(
        locks
            .forget_result_in(&bank.db, lockruntime::raw(key))
            .await
            .unwrap(),
        lockruntime::Forgotten::Missing
    );
    assert!(bank.pay(&old).await.unwrap_err().is_lost());
    let second = pay(&locks, &bank.db, key).await.unwrap();
    assert_eq!(bank.receipts().await, [first, second]);
}
