//! A function that ends its transaction behind the library's back, or whose connection ends under it.

use std::future::pending;
use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use lockruntime::transaction::Connection;
use lockruntime::{LockError, OnInterrupted};
use tests::lookups::Lookups;
use tests::timing;
use tests_postgres::{Kind, Tx};
use tokio::sync::Notify;

use crate::bank::{Bank, DAY, Failure, Sql, pay, request};

fn assert_ended(error: &LockError, case: &str) {
    let is_right = matches!(error, LockError::CommitUnknown { once: false, .. })
        && !error.is_safe_to_retry()
        && !error.is_rolled_back();
    assert!(
        is_right && format!("{error:#}").contains("must not run COMMIT"),
        "{case}: {error}"
    );
}

/// No retry runs until somebody forgets the key.
async fn assert_blocked(bank: &Bank, case: &str) {
    let before = bank.receipts().await.len();
    let retry = pay(&bank.locks, &bank.db, &bank.key).await;
    assert!(
        matches!(retry, Err(Failure::Lock(LockError::NoResult { .. }))),
        "{case}: {retry:?}"
    );
    assert_eq!(bank.receipts().await.len(), before, "{case}");
    assert_eq!(
        bank.locks
            .forget_result_in(&bank.db, lockruntime::raw(&bank.key))
            .await
            .unwrap(),
        lockruntime::Forgotten::Deleted,
        "{case}"
    );
}

everywhere! {
    async fn ok_and_err_both_say_that_the_function_has_ended_its_transaction(bank: Bank) {
        let helpers = [
            "COMMIT",
            "ROLLBACK",
            "COMMIT AND CHAIN",
            "BEGIN; SELECT; COMMIT",
            // the connection is in a transaction that has failed, but not in the library's
            "COMMIT; BEGIN; SELECT 1 / 0",
            "COMMIT AND CHAIN; SAVEPOINT inner_one; SELECT 1 / 0",
            "ROLLBACK AND CHAIN; SAVEPOINT inner_one",
        ];
        for (sql, ends) in helpers.into_iter().flat_map(|sql| [(sql, Ok(0)), (sql, Err(()))]) {
            let call = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).transaction(&bank.db, async |tx| {
                tx.book(&bank.key).await.unwrap();
                drop(tx.run(sql).await);
                ends
            });
            let case = format!("{sql}, then {ends:?}");
            assert_ended(&call.await.unwrap_err(), &case);
            assert_blocked(&bank, &case).await;
        }
        bank.assert_closed().await;
    }
}

#[tokio::test]
async fn a_claim_that_is_written_again_refuses_another_request_as_such() {
    let bank = Bank::new();
    let call = async |amount: &str| {
        let once = bank
            .locks
            .lock(lockruntime::raw(&bank.key))
            .once(DAY)
            .on_interrupted(OnInterrupted::Run)
            .fingerprint(amount);
        let call = once.transaction(&bank.db, async |tx| tx.run("ROLLBACK").await);
        call.await.unwrap_err()
    };
    assert_ended(&call("1").await, "the first call");
    let (same, other) = (call("1").await, call("2").await);
    assert!(
        matches!(same, LockError::NoResult { claimed: true, .. }),
        "{same}"
    );
    assert!(matches!(other, LockError::OtherRequest { .. }), "{other}");
}

on_each_driver! {
    /// A limit that the reference names: this looks like a failure in the library's own transaction.
    async fn a_function_that_rolls_back_and_fails_in_its_own_transaction_can_run_again(bank: Bank) {
        let call = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).transaction(&bank.db, async |tx| {
            tx.run("ROLLBACK").await.unwrap();
            tx.book(&bank.key).await.unwrap();
            tx.run("BEGIN; SELECT 1 / 0").await.map_err(drop)
        });
        assert_eq!(call.await.unwrap(), Err(()));
        assert_eq!(bank.receipts().await.len(), 1);
        pay(&bank.locks, &bank.db, &bank.key).await.unwrap();
        assert_eq!(bank.receipts().await.len(), 2);
    }

    async fn a_function_that_has_committed_blocks_its_key_after_a_drop_a_panic_and_a_stop(bank: Bank) {
        for way in ["drop", "panic", "stop"] {
            let committed = Notify::new();
            let call = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).transaction(&bank.db, async |tx| -> Sql<i64> {
                tx.book(&bank.key).await?;
                tx.run("COMMIT").await?;
                match way {
                    "drop" => committed.notify_one(),
                    "panic" => std::panic::resume_unwind(Box::new("in the function")),
                    _ => bank.take_away(&lockruntime::current().unwrap()).await,
                }
                pending().await
            });
            tokio::select! {
                ended = AssertUnwindSafe(call).catch_unwind() => match ended {
                    Ok(stopped) => assert_ended(&stopped.unwrap_err(), way),
                    Err(_) => assert_eq!(way, "panic"),
                },
                () = committed.notified() => {}
            }
            assert_blocked(&bank, way).await;
        }
        assert_eq!(bank.receipts().await.len(), 3);
    }

    /// The connection dies before the call can write anything more.
    async fn a_function_that_has_committed_blocks_its_key_even_if_its_connection_dies(bank: Bank) {
        let call = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).transaction(&bank.db, async |tx| {
            tx.book(&bank.key).await?;
            tx.run("COMMIT").await?;
            tx.run("SELECT pg_terminate_backend(pg_backend_pid())").await.map(|()| 0)
        });
        assert!(!matches!(call.await, Ok(Ok(_))));
        assert_blocked(&bank, "it has died").await;
    }

    /// sqlx then rolls the whole transaction back, and the credit commits alone. The other drivers stay within the transaction.
    async fn a_savepoint_that_is_dropped_as_it_begins_never_leads_to_two_credits(bank: Bank) {
        let call = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).transaction(&bank.db, async |tx| {
            tx.book(&format!("{} debit", bank.key)).await?;
            // the savepoint waits behind a step whose row somebody else has
            let step = format!("SELECT pg_advisory_xact_lock(hashtext('{}'))", bank.key);
            let mut other = bank.admin.begin().await.unwrap();
            sqlx::raw_sql(sqlx::AssertSqlSafe(&*step)).execute(&mut *other).await.unwrap();
            let waits = format!("EXISTS (SELECT FROM pg_locks WHERE objid = hashtext('{}')::oid AND NOT granted)", bank.key);
            tokio::select! {
                done = tx.run(&step) => panic!("{done:?}"),
                () = bank.until(&waits) => {}
            }
            assert!(tx.in_savepoint("SELECT").now_or_never().is_none());
            other.rollback().await.unwrap();
            tx.book(&bank.key).await
        });
        let outcome = call.await;
        let debits = bank.count(&format!("ledger WHERE payment = '{} debit'", bank.key)).await;
        if matches!(bank.kind, Kind::Sqlx08 | Kind::Sqlx09) {
            assert_ended(&outcome.unwrap_err(), "sqlx");
            assert_blocked(&bank, "sqlx").await;
            assert_eq!(debits, 0);
        } else {
            assert_eq!((vec![outcome.unwrap().unwrap().value], debits), (bank.receipts().await, 1));
        }
        assert_eq!(bank.receipts().await.len(), 1);
    }

    /// The cancellation can't reach that statement, because the gate has gone with the transaction.
    async fn a_function_that_has_committed_and_then_waits_blocks_its_key_at_once(bank: Bank) {
        let step = format!("SELECT pg_advisory_xact_lock(hashtext('{}'))", bank.key);
        let mut other = bank.admin.begin().await.unwrap();
        sqlx::raw_sql(sqlx::AssertSqlSafe(&*step)).execute(&mut *other).await.unwrap();
        let (db, (tell, lock)) = (bank.pool_of(tests_postgres::ROLE), tokio::sync::oneshot::channel());
        let call = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).transaction(&db, async |tx| {
            tell.send(lockruntime::current().unwrap()).unwrap();
            tx.book(&bank.key).await?;
            tx.run("COMMIT").await?;
            tx.run(&step).await.map(|()| 0)
        });
        let (stopped, ()) = tokio::join!(call, async {
            bank.until(&format!("EXISTS (SELECT FROM pg_locks WHERE objid = hashtext('{}')::oid AND NOT granted)", bank.key)).await;
            bank.take_away(&lock.await.unwrap()).await;
        });
        assert_ended(&stopped.unwrap_err(), "it waits");
        assert_blocked(&bank, "it waits").await;
    }

    /// sqlx rolls the whole transaction back here too, but nothing runs after that.
    async fn a_savepoint_that_cannot_begin_is_an_ordinary_err(bank: Bank) {
        let call = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).transaction(&bank.db, async |tx| {
            tx.book(&bank.key).await?;
            assert!(tx.run("SELECT 1 / 0").await.is_err());
            tx.in_savepoint("SELECT").await.map(|()| 0)
        });
        assert!(call.await.unwrap().is_err());
        let done = request(&bank, &bank.locks, &bank.db).await.unwrap();
        assert_eq!(bank.receipts().await, [done.value]);
    }

    /// sqlx 0.8 queues a `ROLLBACK` here too, which must not hide the function's own.
    async fn a_savepoint_that_cannot_begin_after_a_rollback_is_no_ordinary_err(bank: Bank) {
        let call = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).transaction(&bank.db, async |tx| {
            tx.run("ROLLBACK").await?;
            tx.book(&bank.key).await?;
            tx.in_savepoint("SELECT").await.map(|()| 0)
        });
        assert_ended(&call.await.unwrap_err(), "it has rolled back");
        assert_blocked(&bank, "it has rolled back").await;
    }

    /// The function has charged, and the restart of the server is why it fails.
    async fn an_err_whose_rollback_is_not_confirmed_leaves_the_mark(bank: Bank) {
        let once = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).on_interrupted(OnInterrupted::RefuseAfter(lockruntime::EffectStart::AtStartEffect));
        let fails_with = async |sql: &str| {
            let function = async |tx: &mut Tx<'_>| tx.run(sql).await.map(|()| 0);
            once.clone().transaction(&bank.db, function).await.unwrap().unwrap_err();
        };
        for code in ["40001", "40P01", "23505"] {
            fails_with(&format!("DO $$ BEGIN RAISE USING ERRCODE = '{code}'; END $$")).await;
        }
        assert_eq!(bank.locks.mark_ttl(&bank.key).await.unwrap(), None);
        tests::logs::listen();
        fails_with("SELECT pg_terminate_backend(pg_backend_pid())").await;
        let warnings = tests::logs::warnings_about(&[&format!("key={} ", bank.key)]);
        assert!(matches!(&warnings[..], [line] if line.contains("stays marked")), "{warnings:?}");
        let error = request(&bank, &bank.locks, &bank.db).await.unwrap_err();
        assert!(matches!(error, LockError::Interrupted { .. }), "{error}");
    }

    async fn an_err_after_a_statement_that_still_waits_is_an_ordinary_err(bank: Bank) {
        let call = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).transaction(&bank.db, async |tx| {
            tx.book(&bank.key).await.unwrap();
            let sleeps = format!("SELECT pg_sleep(1000), '{}'", bank.key);
            let is_sleeping = format!("EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query LIKE '%{}%')", bank.key);
            tokio::select! {
                slept = tx.run(&sleeps) => panic!("{slept:?}"),
                () = bank.until(&is_sleeping) => Err::<i64, _>(Failure::Declined),
            }
        });
        assert!(matches!(timing::soon("it is cancelled", call).await, Ok(Err(Failure::Declined))));
        let done = request(&bank, &bank.locks, &bank.db).await.unwrap();
        assert_eq!(bank.receipts().await, [done.value]);
    }
}

/// Behind a pooler, the library's next statement may also fail for having reached another server.
#[tokio::test]
async fn a_function_that_has_committed_and_has_no_rights_any_more_is_not_called_rolled_back() {
    let bank = Bank::new();
    let (guard, admin) = (bank.guard().await, bank.pool_of("postgres"));
    let commits = guard.transaction(&admin, async |tx| {
        tx.book(&bank.key).await?;
        tx.run("COMMIT; SET ROLE pg_monitor").await
    });
    assert_ended(&commits.await.unwrap_err(), "without `once`");
    assert_eq!(bank.receipts().await.len(), 1);
}

#[tokio::test]
async fn a_function_that_is_stopped_around_an_ended_transaction_is_not_called_safe_to_repeat() {
    let bank = Bank::new();
    let outer = bank.locks.lock(lockruntime::raw(&bank.key)).run(async || {
        let lock = lockruntime::current().unwrap();
        let inner = lock.transaction(&bank.db, async |tx| -> Sql<()> {
            tx.book(&bank.key).await?;
            tx.run("COMMIT").await?;
            bank.take_away(&lock).await;
            pending().await
        });
        drop(inner.await);
    });
    assert_ended(&outer.await.unwrap_err(), "around it");
}
