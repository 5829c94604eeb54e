//! What commits with the caller's transaction, however the function and the caller end.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use lockruntime::transaction::{Connection, Driver};
use lockruntime::{Claimed, LockError, LockManager, distributed_lock};
use tests_postgres::{Any, ROLE, Tx};

use super::{commit, is_waited_for, lock_error, pay, request, roll_back};
use crate::bank::{Bank, DAY, Failure};

#[distributed_lock(key = "<account>", within = tx, manager = locks)]
async fn deposit(locks: &LockManager, tx: &mut Tx<'_>, account: &str) -> Result<(), Failure> {
    let read = format!(r#"SELECT balance FROM "{account}""#);
    let balance = tx.value(&read).await?;
    let write = format!(r#"UPDATE "{account}" SET balance = {balance} + 1"#);
    Ok(tx.run(&write).await?)
}

async fn assert_no_result(bank: &Bank, case: &str) {
    let before = bank.receipts().await;
    let error = lock_error(request(&bank.without_storage(), &bank.pool_of(ROLE), &bank.key).await);
    assert!(
        matches!(error, LockError::NoResult { .. }),
        "{case}: {error}"
    );
    assert_eq!(bank.receipts().await, before, "{case}");
}

everywhere! {
    /// At the strict levels, a call whose snapshot is too old is refused before its function runs, and is repeated.
    async fn no_deposit_is_lost_between_the_call_and_its_commit(bank: Bank) {
        // a table of its own, because serializable transactions of other tests conflict with all that read a shared one
        let account = format!(r#""{}""#, bank.key);
        bank.sql(&format!("CREATE TABLE {account} AS SELECT 0 AS balance; GRANT ALL ON {account} TO PUBLIC")).await;
        let (locks, db) = (bank.without_storage(), bank.pool(&bank.url(ROLE), 3));
        let deposits = async || loop {
            begin!(tx, &db);
            match deposit(&locks, &mut tx, &bank.key).await {
                Ok(()) => drop(tx.book(&bank.key).await.unwrap()),
                Err(Failure::Lock(error)) => assert!(error.is_safe_to_retry() && bank.database != "read_committed", "{error}"),
                Err(error) => panic!("{error:?}"),
            }
            let is_open = tx.run("SELECT").await.is_ok();
            if Any::commit(tx).await.is_ok() && is_open {
                return;
            }
        };
        join_all((0..12).map(|_| deposits())).await;
        assert_eq!(bank.count(&format!("{account} WHERE balance = 12")).await, 1);
    }

    async fn a_payment_commits_with_its_result_and_is_replayed(bank: Bank) {
        let locks = bank.without_storage();
        let first = request(&locks, &bank.db, &bank.key).await.unwrap();
        assert_eq!(request(&locks, &bank.db, &bank.key).await.unwrap(), first);
        assert_eq!((bank.receipts().await, bank.events("replayed")), (vec![first], 1));
    }

    async fn a_rollback_takes_lock_and_result_with_it_also_to_a_savepoint(bank: Bank) {
        let locks = bank.without_storage();
        {
            begin!(tx, &bank.db);
            pay(&locks, &mut tx, &bank.key, "").await.unwrap();
            roll_back(tx).await;
        }
        begin!(tx, &bank.db);
        tx.run("SAVEPOINT before").await.unwrap();
        pay(&locks, &mut tx, &bank.key, "").await.unwrap();
        tx.run("ROLLBACK TO before").await.unwrap();
        let receipt = request(&locks, &bank.pool_of(ROLE), &bank.key).await.unwrap();
        commit(tx).await;
        assert_eq!(bank.receipts().await, [receipt]);
    }

    async fn err_removes_the_claim_and_undoes_no_write(bank: Bank) {
        let locks = bank.without_storage();
        begin!(tx, &bank.db);
        assert!(matches!(pay(&locks, &mut tx, &bank.key, "decline").await, Err(Failure::Declined)));
        commit(tx).await;
        let receipt = request(&locks, &bank.pool_of(ROLE), &bank.key).await.unwrap();
        assert_eq!(bank.receipts().await.get(1..), Some(&[receipt][..]));
    }

    async fn an_error_that_aborts_the_transaction_is_still_the_functions_own(bank: Bank) {
        let locks = bank.without_storage();
        begin!(tx, &bank.db);
        assert!(matches!(pay(&locks, &mut tx, &bank.key, "SELECT 1 / 0").await, Err(Failure::Sql(_))));
        commit(tx).await;
        assert_eq!(vec![request(&locks, &bank.pool_of(ROLE), &bank.key).await.unwrap()], bank.receipts().await);
    }

    async fn a_caller_that_commits_after_a_panic_or_a_drop_blocks_the_key(bank: Bank) {
        let locks = bank.without_storage();
        for way in ["panic", "drop"] {
            begin!(tx, &bank.db);
            if way == "panic" {
                AssertUnwindSafe(pay(&locks, &mut tx, &bank.key, way)).catch_unwind().await.unwrap_err();
            } else {
                let sleeps = format!("SELECT pg_sleep(0.5), '{}'", bank.key);
                let has_begun = format!("EXISTS (SELECT FROM pg_stat_activity WHERE query LIKE 'SELECT pg_sleep%{}%')", bank.key);
                let dropped = hangs(&locks, &mut tx, &bank.key, &sleeps);
                tokio::select! {
                    paid = dropped => panic!("{paid:?}"),
                    () = bank.until(&has_begun) => {}
                }
            }
            commit(tx).await;
            assert_no_result(&bank, way).await;
            let with_transaction = lock_error(crate::bank::pay(&bank.locks, &bank.pool_of(ROLE), &bank.key).await);
            assert!(matches!(with_transaction, LockError::NoResult { .. }), "{way}: {with_transaction}");
            assert_eq!(locks.forget_result_in(&bank.pool_of(ROLE), lockruntime::raw(&bank.key)).await.unwrap(), lockruntime::Forgotten::Deleted);
        }
        assert_eq!(bank.receipts().await.len(), 2);
    }

    async fn a_function_that_loses_its_claim_stores_nothing_and_nothing_open_commits(bank: Bank) {
        let locks = bank.without_storage();
        let book = format!("INSERT INTO ledger (payment) VALUES ('{}')", bank.key);
        // with a new row, and with one that exists
        for sql in ["ROLLBACK TO before", "ROLLBACK AND CHAIN", "ROLLBACK TO before", "COMMIT AND CHAIN"] {
            begin!(tx, &bank.db);
            // PostgreSQL 12.3 doesn't begin a new transaction if the one that commits has a savepoint
            if sql.starts_with("ROLLBACK") || bank.has_version(14).await {
                tx.run("SAVEPOINT before").await.unwrap();
            }
            let error = lock_error(pay(&locks, &mut tx, &bank.key, &format!("{sql}; {book}")).await);
            assert!(matches!(error, LockError::CommitUnknown { .. }) && !error.is_safe_to_retry(), "{sql}: {error}");
            commit(tx).await;
            assert_eq!(bank.receipts().await.len(), usize::from(sql.starts_with("COMMIT")), "{sql}");
            let db = bank.pool_of(ROLE);
            begin!(other, &db);
            locks.lock(lockruntime::raw(&bank.key)).acquire_within(&mut other).await.unwrap();
            commit(other).await;
        }
        assert_no_result(&bank, "it has committed").await;
    }

    async fn a_snapshot_that_is_older_than_the_last_commit_never_runs_the_function_again(bank: Bank) {
        let (locks, other) = (bank.without_storage(), bank.pool_of(ROLE));
        begin!(tx, &bank.db);
        tx.run("SELECT 1").await.unwrap();
        let receipt = request(&locks, &other, &bank.key).await.unwrap();
        let late = pay(&locks, &mut tx, &bank.key, "").await;
        match bank.database {
            "read_committed" => assert_eq!(late.unwrap(), receipt),
            _ => assert!(lock_error(late).is_safe_to_retry()),
        }
        commit(tx).await;
        assert_eq!(bank.receipts().await, [receipt]);
    }

    /// The earlier holder has no result to leave: it has no `once`, or its function has failed.
    async fn an_old_snapshot_is_also_refused_after_a_holder_without_a_result(bank: Bank) {
        let (locks, db) = (bank.without_storage(), bank.pool_of(ROLE));
        for has_once in [true, false, true] {
            begin!(tx, &bank.db);
            tx.run("SELECT 1").await.unwrap();
            begin!(other, &db);
            match has_once {
                true => drop(pay(&locks, &mut other, &bank.key, "decline").await.unwrap_err()),
                false => locks.lock(lockruntime::raw(&bank.key)).acquire_within(&mut other).await.unwrap(),
            }
            commit(other).await;
            let late = locks.lock(lockruntime::raw(&bank.key)).acquire_within(&mut tx).await;
            assert_eq!(late.is_ok(), bank.database == "read_committed");
            roll_back(tx).await;
        }
    }

    async fn transactions_of_different_keys_do_not_conflict(bank: Bank) {
        let (locks, db) = (bank.without_storage(), bank.pool_of(ROLE));
        begin!(one, &bank.db);
        begin!(other, &db);
        for round in 0..3 {
            pay(&locks, &mut one, &format!("{}-one-{round}", bank.key), "").await.unwrap();
            pay(&locks, &mut other, &format!("{}-other-{round}", bank.key), "").await.unwrap();
        }
        commit(one).await;
        commit(other).await;
    }
}

#[distributed_lock(key = "<key>", once = "24h", result_name = "pay", within = tx, manager = locks, fingerprint = false)]
async fn hangs(locks: &LockManager, tx: &mut Tx<'_>, key: &str, sql: &str) -> Result<i64, Failure> {
    tx.book(key).await?;
    tx.run(sql).await?;
    std::future::pending().await
}

#[distributed_lock(key = "<key>", once = "24h", result_name = "pay", within = tx, manager = locks)]
async fn pays_inside(locks: &LockManager, tx: &mut Tx<'_>, key: &str) -> Result<i64, Failure> {
    let error = lock_error(pay(locks, tx, key, "").await);
    assert!(
        error.to_string().contains("an enclosing or cancelled"),
        "{error}"
    );
    locks
        .lock(lockruntime::raw(key))
        .try_acquire_within(&mut *tx)
        .await?;
    Ok(tx.book(key).await?)
}

on_each_driver! {
    async fn in_one_transaction_a_finished_call_is_replayed_and_one_inside_itself_is_refused(bank: Bank) {
        let locks = bank.without_storage();
        begin!(tx, &bank.db);
        let receipt = pays_inside(&locks, &mut tx, &bank.key).await.unwrap();
        assert_eq!(pay(&locks, &mut tx, &bank.key, "").await.unwrap(), receipt);
        commit(tx).await;
        assert_eq!(bank.receipts().await, [receipt]);
    }

    async fn two_calls_do_the_same_as_the_attribute(bank: Bank) {
        let locks = bank.without_storage();
        let once = || locks.lock(lockruntime::raw(&bank.key)).once(DAY);
        begin!(tx, &bank.db);
        let Claimed::<i64>::New(claim) = once().claim_within(&mut tx).await.unwrap() else { panic!("it is stored") };
        claim.try_remove(&mut tx).await.unwrap();
        let Claimed::New(claim) = once().fingerprint("100").try_claim_within(&mut tx).await.unwrap() else { panic!("it is stored") };
        claim.store(&mut tx, &7_i64).await.unwrap();
        assert!(matches!(once().claim_within(&mut tx).await, Ok(Claimed::Stored(7_i64))));
        let other = once().fingerprint("200").claim_within::<i64, _>(&mut tx).await;
        assert!(matches!(other, Err(LockError::OtherRequest { .. })));
        commit(tx).await;
        assert_eq!(request(&locks, &bank.pool_of(ROLE), &bank.key).await.unwrap(), 7);
    }
}

#[tokio::test]
async fn a_value_is_only_stored_in_the_claim_of_its_own_call() {
    let bank = Bank::new();
    let locks = bank.without_storage();
    begin!(tx, &bank.db);
    tx.run("SAVEPOINT before").await.unwrap();
    let mut claims = Vec::new();
    for _ in 0..2 {
        tx.run("ROLLBACK TO before").await.unwrap();
        let once = locks.lock(lockruntime::raw(&bank.key)).once(DAY);
        claims.push(once.claim_within::<i64, _>(&mut tx).await.unwrap());
    }
    let Claimed::New(first) = claims.remove(0) else {
        panic!("it is stored")
    };
    first.store(&mut tx, &1).await.unwrap_err();
    assert!(tx.run("SELECT").await.is_err());
}

#[tokio::test]
async fn a_function_that_ignores_an_sql_error_does_not_succeed() {
    let bank = Bank::new();
    let locks = bank.without_storage();
    begin!(tx, &bank.db);
    let once = locks.lock(lockruntime::raw(&bank.key)).once(DAY);
    let Claimed::New(claim) = once.claim_within(&mut tx).await.unwrap() else {
        panic!("it is stored")
    };
    tx.run("SELECT 1 / 0").await.unwrap_err();
    let error = claim.store(&mut tx, &1).await.unwrap_err();
    assert!(
        error.is_rolled_back() && format!("{error:#}").contains("savepoint"),
        "{error}"
    );
    assert_eq!(bank.events("failed"), 1);
}

#[tokio::test]
async fn a_waiting_call_gets_a_result_that_expires_at_once_and_a_later_call_runs() {
    let bank = Bank::new();
    let (locks, db) = (bank.without_storage(), bank.pool_of(ROLE));
    let briefly = || {
        locks
            .lock(lockruntime::raw(&bank.key))
            .once(Duration::from_millis(1))
    };
    begin!(tx, &bank.db);
    begin!(waiter, &db);
    let Claimed::New(claim) = briefly().claim_within(&mut tx).await.unwrap() else {
        panic!("it is stored")
    };
    let (waited, ()) = tokio::join!(briefly().claim_within(&mut waiter), async {
        bank.until(&is_waited_for(&bank, "")).await;
        claim.store(&mut tx, &7).await.unwrap();
        commit(tx).await;
    });
    assert!(matches!(waited, Ok(Claimed::Stored(7))), "{waited:?}");
    let later = briefly().claim_within::<i32, _>(&mut waiter).await;
    assert!(matches!(later, Ok(Claimed::New(_))), "{later:?}");
}

#[tokio::test]
async fn a_value_that_is_too_large_is_returned_once_and_not_paid_again() {
    #[distributed_lock(key = "<key>", once = "365d", within = tx, manager = locks)]
    async fn large(locks: &LockManager, tx: &mut Tx<'_>, key: &str) -> Result<String, Failure> {
        Ok(tx.book(key).await.map(|_| "x".repeat(300_000))?)
    }
    let bank = Bank::new();
    let locks = bank.without_storage();
    begin!(tx, &bank.db);
    large(&locks, &mut tx, &bank.key).await.unwrap();
    let error = lock_error(large(&locks, &mut tx, &bank.key).await);
    assert!(matches!(error, LockError::NoResult { .. }), "{error}");
    commit(tx).await;
    let row = format!("lockruntime.commits WHERE key = '{}'", bank.record());
    let outlasts =
        format!("{row} AND expires > result_until AND result_until > now() + '364 days'");
    assert_eq!(bank.count(&outlasts).await, 1);
}

#[tokio::test]
async fn a_call_inside_itself_is_also_refused_after_the_time_of_once() {
    let bank = Bank::new();
    let locks = bank.without_storage();
    let briefly = || {
        locks
            .lock(lockruntime::raw(&bank.key))
            .once(Duration::from_millis(1))
    };
    begin!(tx, &bank.db);
    let _outer = briefly().claim_within::<(), _>(&mut tx).await.unwrap();
    tx.run("SELECT pg_sleep(0.01)").await.unwrap();
    let inner = briefly().try_claim_within::<(), _>(&mut tx).await;
    assert!(matches!(inner, Err(LockError::Misuse { .. })), "{inner:?}");
}

#[tokio::test]
async fn a_row_whose_result_or_claim_is_gone_only_stays_to_fence_old_holders() {
    #[distributed_lock(key = "<key>", once = "forever", fingerprint = false, within = tx, manager = locks)]
    async fn charge(
        locks: &LockManager,
        tx: &mut Tx<'_>,
        key: &str,
        fails: bool,
    ) -> Result<(), Failure> {
        tx.run("SELECT").await?;
        if fails {
            Err(Failure::Declined)
        } else {
            Ok(())
        }
    }

    let bank = Bank::new();
    let locks = bank.without_storage();
    for fails in [true, false] {
        begin!(tx, &bank.db);
        assert_eq!(
            charge(&locks, &mut tx, &bank.key, fails).await.is_err(),
            fails
        );
        commit(tx).await;
        let had_result = locks
            .forget_result_in(&bank.admin, lockruntime::raw(&bank.key))
            .await
            .unwrap();
        assert_eq!(had_result == lockruntime::Forgotten::Deleted, !fails);
        let row = format!(
            "lockruntime.commits WHERE key = '{}' AND expires - now() BETWEEN '23 hours' AND '25 hours'",
            bank.record()
        );
        assert_eq!(bank.count(&row).await, 1, "fails: {fails}");
    }
}
