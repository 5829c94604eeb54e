//! A `COMMIT` whose reply is late, or never comes.

use lockruntime::{LockError, LockGuard};
use tests::timing;
use tests_postgres::{Fault, Pool, Postgres, ROLE, pool};

use crate::bank::Bank;

async fn pay(bank: &Bank, guard: &LockGuard, db: &Pool) -> Result<i64, LockError> {
    let paid = guard.transaction(db, async |tx| tx.book(&bank.key).await);
    Ok(paid.await?.unwrap())
}

fn assert_rolled_back(error: &LockError) {
    assert!(matches!(error, LockError::Backend { .. }), "{error}");
    assert!(error.is_safe_to_retry(), "{error}");
    assert!(error.is_rolled_back(), "{error}");
}

everywhere! {
    async fn a_commit_whose_reply_is_lost_returns_its_value(bank: Bank) {
        let (proxy, db) = bank.breaking(Fault::ReplyLost).await;
        let paid = pay(&bank, &bank.guard().await, &db).await;
        let receipts = bank.receipts().await;
        if paid.as_ref().is_err_and(LockError::is_rolled_back) {
            assert!(receipts.is_empty(), "a commit is reported as rolled back");
        }
        assert_eq!((receipts, proxy.faults()), (vec![paid.unwrap()], 1));
    }

    async fn a_commit_that_never_arrives_is_reported_as_rolled_back(bank: Bank) {
        let (guard, (_proxy, db)) = (bank.guard().await, bank.breaking(Fault::RequestLost).await);
        // an earlier commit with the same token isn't taken for this one
        let earlier = bank.pay(&guard).await.unwrap();
        assert_rolled_back(&pay(&bank, &guard, &db).await.unwrap_err());
        assert_eq!(bank.receipts().await, [earlier]);
    }

    async fn a_transaction_that_stays_open_behind_a_broken_connection_is_evicted(bank: Bank) {
        let (_proxy, db) = bank.breaking(Fault::HalfOpen).await;
        assert_rolled_back(&pay(&bank, &bank.guard().await, &db).await.unwrap_err());
        assert!(bank.events("evicted") > 0);
        bank.assert_closed().await;
        assert_eq!(bank.receipts().await.len(), 0);
    }

    async fn a_lock_that_is_lost_during_the_commit_does_not_hide_its_success(bank: Bank) {
        for fault in [Fault::None, Fault::ReplyLost] {
            let (guard, (proxy, db)) = (bank.guard().await, bank.breaking(fault).await);
            proxy.hold(true);
            let (paid, ()) = tokio::join!(pay(&bank, &guard, &db), async {
                proxy.struck().await;
                bank.take_away(&guard.held_lock()).await;
                proxy.hold(false);
            });
            assert_eq!(paid.ok().as_ref(), bank.receipts().await.last());
        }
    }

    async fn a_commit_is_unknown_if_a_later_holder_has_overwritten_the_answer(bank: Bank) {
        for fault in [Fault::RequestLost, Fault::ReplyLost] {
            let (guard, (proxy, db)) = (bank.guard().await, bank.breaking(fault).await);
            proxy.hold(true);
            let (paid, ()) = tokio::join!(pay(&bank, &guard, &db), async {
                proxy.struck().await;
                bank.pay(&bank.successor(timing::long_lease()).await).await.unwrap();
                proxy.hold(false);
            });
            let error = paid.unwrap_err();
            assert!(matches!(error, LockError::CommitUnknown { .. }), "{error}");
            // without `once`, a retry could pay again
            assert!(!error.is_rolled_back() && !error.is_safe_to_retry());
        }
    }

    async fn one_key_that_no_later_holder_has_used_settles_a_commit(bank: Bank) {
        let other = format!("{}:other", bank.key);
        for fault in [Fault::RequestLost, Fault::ReplyLost] {
            let guard = bank.locks.lock_all([&*bank.key, &*other].map(lockruntime::raw)).acquire().await.unwrap();
            let (proxy, db) = bank.breaking(fault).await;
            proxy.hold(true);
            let (paid, ()) = tokio::join!(pay(&bank, &guard, &db), async {
                proxy.struck().await;
                bank.pay(&bank.successor(timing::long_lease()).await).await.unwrap();
                proxy.hold(false);
            });
            match fault == Fault::ReplyLost {
                true => assert!(bank.receipts().await.contains(&paid.unwrap())),
                false => assert_rolled_back(&paid.unwrap_err()),
            }
        }
    }
}

on_each_driver! {
    async fn a_commit_on_a_silent_connection_is_settled_on_another(bank: Bank) {
        let (_proxy, db) = bank.breaking(Fault::Silence).await;
        let guard = bank.successor(timing::lease()).await;
        let receipt = pay(&bank, &guard, &db).await.unwrap();
        assert_eq!(bank.receipts().await, [receipt]);
    }
}

/// The transaction has the lock of the function around it, or one of its own.
#[tokio::test]
async fn a_function_that_is_stopped_during_a_commit_inside_it_is_not_called_safe_to_repeat() {
    for has_own_lock in [false, true] {
        let bank = Bank::new();
        let (proxy, db) = bank.breaking(Fault::None).await;
        proxy.hold(true);
        let (tell, lock) = tokio::sync::oneshot::channel();
        let outer = bank.locks.lock(lockruntime::raw(&bank.key)).run(async || {
            let lock = lockruntime::current().unwrap();
            tell.send(lock.clone()).unwrap();
            match has_own_lock {
                true => {
                    drop(crate::bank::pay(&bank.locks, &db, &format!("{}:inner", bank.key)).await)
                }
                false => drop(
                    lock.transaction(&db, async |tx| tx.book(&bank.key).await)
                        .await,
                ),
            }
        });
        let (stopped, ()) = tokio::join!(outer, async {
            proxy.struck().await;
            bank.take_away(&lock.await.unwrap()).await;
        });
        let error = stopped.unwrap_err();
        assert!(
            matches!(error, LockError::CommitUnknown { .. }) && !error.is_safe_to_retry(),
            "{error}"
        );
        assert_eq!(
            bank.count(&format!("ledger WHERE payment LIKE '{}%'", bank.key))
                .await,
            1
        );
    }
}

#[tokio::test]
async fn a_commit_is_settled_after_a_crash_of_the_server() {
    let mut postgres = Postgres::start(&["fsync=off"]).await;
    postgres.create_bank("bank", "read committed").await;
    let first = std::sync::Mutex::new(Some(Fault::ReplyLost));
    let choose = move || first.lock().unwrap().take();
    let proxy = tests_postgres::CommitProxy::before(postgres.server.port(), choose).await;
    let url = format!("postgres://{ROLE}@127.0.0.1:{}/bank", proxy.port());
    let bank = Bank::new();
    let db = bank.pool(&url, 1);
    let guard = bank.guard().await;
    proxy.hold(true);
    let (paid, _postgres) = tokio::join!(pay(&bank, &guard, &db), async {
        proxy.struck().await;
        postgres.server.crash().unwrap();
        proxy.hold(false);
        let restart = move || postgres.server.start().map(|()| postgres);
        tokio::task::spawn_blocking(restart).await.unwrap().unwrap()
    });
    let ledger = sqlx::query_scalar::<_, i64>("SELECT receipt FROM ledger");
    assert_eq!(
        ledger.fetch_all(&pool(&url, 1)).await.unwrap(),
        [paid.unwrap()]
    );
}
