//! A key that another transaction has.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use lockruntime::transaction::Connection;
use lockruntime::{LockError, LockManager, distributed_lock};
use tests::timing;
use tests_postgres::{ROLE, Tx};

use super::{commit, is_waited_for, lock_error, pay, request, roll_back};
use crate::bank::{Bank, Failure};

#[distributed_lock(key = "<key>", once = "1h", wait = wait, within = tx, manager = locks, ignore(wait))]
async fn waits(
    locks: &LockManager,
    tx: &mut Tx<'_>,
    key: &str,
    wait: Duration,
) -> Result<i64, Failure> {
    Ok(tx.book(key).await?)
}

#[distributed_lock(key = "<key>", mode = "reject", within = tx, manager = locks)]
async fn rejects(locks: &LockManager, tx: &mut Tx<'_>, key: &str) -> Result<i64, Failure> {
    Ok(tx.book(key).await?)
}

#[distributed_lock(key = "<key>", mode = "skip", within = tx, manager = locks)]
async fn skips(locks: &LockManager, tx: &mut Tx<'_>, key: &str) -> Result<Option<i64>, Failure> {
    Ok(Some(tx.book(key).await?))
}

#[distributed_lock(key = ["<key>:<from>", "<key>:<to>"], within = tx, manager = locks)]
async fn transfer(
    locks: &LockManager,
    tx: &mut Tx<'_>,
    key: &str,
    from: u8,
    to: u8,
) -> Result<i64, Failure> {
    Ok(tx.book(key).await?)
}

everywhere! {
    async fn a_busy_key_leaves_the_transaction_usable_and_its_settings_alone(bank: Bank) {
        let (locks, db) = (bank.without_storage(), bank.pool_of(ROLE));
        begin!(holder, &db);
        locks.lock(lockruntime::raw(&bank.key)).acquire_within(&mut holder).await.unwrap();
        begin!(tx, &bank.db);
        tx.run("SET LOCAL lock_timeout = '1h'").await.unwrap();
        let earlier = tx.book(&bank.key).await.unwrap();
        assert!(matches!(lock_error(rejects(&locks, &mut tx, &bank.key).await), LockError::Busy { .. }));
        assert_eq!(skips(&locks, &mut tx, &bank.key).await.unwrap(), None);
        for wait in [Duration::ZERO, Duration::from_millis(100)] {
            let since = Instant::now();
            let error = lock_error(waits(&locks, &mut tx, &bank.key, wait).await);
            assert!(matches!(error, LockError::WaitTimedOut { .. }) && since.elapsed() >= wait, "{error}");
        }
        let (paid, ()) = tokio::join!(waits(&locks, &mut tx, &bank.key, Duration::MAX), async {
            bank.until(&is_waited_for(&bank, "")).await;
            roll_back(holder).await;
        });
        let paid = paid.unwrap();
        assert_eq!(tx.value("current_setting('lock_timeout')").await.unwrap(), "1h");
        let write = "INSERT INTO ledger (payment) VALUES ('other') RETURNING age(xmin)::text AS reply";
        assert_eq!(tx.fetch("", write).await.unwrap().as_deref(), Some("0"), "a savepoint is left");
        commit(tx).await;
        assert_eq!(bank.receipts().await, [earlier, paid]);
    }
}

on_each_driver! {
    async fn many_calls_at_once_pay_once(bank: Bank) {
        let (locks, db) = (bank.without_storage(), bank.pool(&bank.url(ROLE), 4));
        let all = join_all((0..20).map(|_| request(&locks, &db, &bank.key))).await;
        let all = Vec::from_iter(all.into_iter().map(Result::unwrap));
        assert_eq!(all, bank.receipts().await.repeat(20));
    }

    async fn a_call_that_is_dropped_in_the_queue_leaves_no_claim(bank: Bank) {
        let (locks, db, is_waiting) = (bank.without_storage(), bank.pool_of(ROLE), is_waited_for(&bank, ""));
        begin!(holder, &db);
        locks.lock(lockruntime::raw(&bank.key)).acquire_within(&mut holder).await.unwrap();
        begin!(tx, &bank.db);
        tokio::select! {
            paid = pay(&locks, &mut tx, &bank.key, "") => panic!("{paid:?}"),
            () = bank.until(&is_waiting) => {}
        }
        commit(holder).await;
        commit(tx).await;
        assert_eq!(vec![request(&locks, &bank.pool_of(ROLE), &bank.key).await.unwrap()], bank.receipts().await);
    }

    async fn a_deadlock_and_a_statement_timeout_are_retryable(bank: Bank) {
        let (locks, db) = (bank.without_storage(), bank.pool_of(ROLE));
        let [a, b] = ["a", "b"].map(|name| format!("{}-{name}", bank.key));
        begin!(one, &bank.db);
        begin!(other, &db);
        locks.lock(lockruntime::raw(&a)).acquire_within(&mut one).await.unwrap();
        locks.lock(lockruntime::raw(&b)).acquire_within(&mut other).await.unwrap();
        let both = tokio::join!(locks.lock(lockruntime::raw(&b)).acquire_within(&mut one), locks.lock(lockruntime::raw(&a)).acquire_within(&mut other));
        let ((Ok(()), Err(error)) | (Err(error), Ok(()))) = both else { panic!("{both:?}") };
        assert!(error.is_safe_to_retry() && !error.is_busy(), "{error}");
        let db = bank.pool_of(ROLE);
        begin!(third, &db);
        third.run("SET LOCAL statement_timeout = 100").await.unwrap();
        let error = locks.lock(lockruntime::raw(&a)).acquire_within(&mut third).await.unwrap_err();
        assert!(error.is_safe_to_retry() && !error.is_busy(), "{error}");
    }
}

#[tokio::test]
async fn calls_get_a_key_in_the_order_of_their_arrival() {
    let bank = Bank::new();
    let (locks, db) = (bank.without_storage(), bank.pool(&bank.url(ROLE), 3));
    begin!(holder, &bank.db);
    locks
        .lock(lockruntime::raw(&bank.key))
        .acquire_within(&mut holder)
        .await
        .unwrap();
    let mut calls = Vec::new();
    for waiting in 1..=3 {
        let (locks, db, key) = (locks.clone(), db.clone(), bank.key.clone());
        calls.push(tokio::spawn(async move {
            begin!(tx, &db);
            locks
                .lock(lockruntime::raw(&key))
                .acquire_within(&mut tx)
                .await
                .unwrap();
            let receipt = tx.book(&key).await.unwrap();
            commit(tx).await;
            receipt
        }));
        let count = is_waited_for(&bank, "").replace("EXISTS (SELECT", "(SELECT count(*)");
        bank.until(&format!("{count} = {waiting}")).await;
    }
    commit(holder).await;
    let receipts = Vec::from_iter(join_all(calls).await.into_iter().map(Result::unwrap));
    assert_eq!(receipts, bank.receipts().await);
}

#[tokio::test]
async fn without_wait_the_transactions_own_lock_timeout_limits_the_wait() {
    let bank = Bank::new();
    let (locks, db) = (bank.without_storage(), bank.pool_of(ROLE));
    begin!(holder, &db);
    locks
        .lock(lockruntime::raw(&bank.key))
        .acquire_within(&mut holder)
        .await
        .unwrap();
    begin!(tx, &bank.db);
    tx.run("SET LOCAL lock_timeout = 50").await.unwrap();
    let error = lock_error(pay(&locks, &mut tx, &bank.key, "").await);
    assert!(matches!(error, LockError::WaitTimedOut { .. }), "{error}");
    tx.run("SELECT").await.unwrap();
}

#[tokio::test]
async fn several_keys_are_taken_in_one_order() {
    let bank = Bank::new();
    let (locks, db) = (bank.without_storage(), bank.pool_of(ROLE));
    begin!(holder, &bank.db);
    let first = format!("{}:1", bank.key);
    locks
        .lock(lockruntime::raw(&first))
        .acquire_within(&mut holder)
        .await
        .unwrap();
    begin!(tx, &db);
    // it waits for the first key, and so must not have the second
    let (moved, ()) = tokio::join!(transfer(&locks, &mut tx, &bank.key, 2, 1), async {
        bank.until(&is_waited_for(&bank, ":1")).await;
        transfer(&locks, &mut holder, &bank.key, 1, 2)
            .await
            .unwrap();
        commit(holder).await;
    });
    moved.unwrap();
    commit(tx).await;
    let rows = format!("lockruntime.commits WHERE key LIKE '{}:_'", bank.record());
    assert_eq!(bank.count(&rows).await, 2);
}

#[tokio::test]
async fn a_call_that_misses_one_of_its_keys_keeps_none() {
    let bank = Bank::new();
    let (locks, db) = (bank.without_storage(), bank.pool_of(ROLE));
    let [a, b] = ["a", "b"].map(|name| format!("{}-{name}", bank.key));
    begin!(holder, &db);
    locks
        .lock(lockruntime::raw(&b))
        .acquire_within(&mut holder)
        .await
        .unwrap();
    begin!(tx, &bank.db);
    let both = locks.lock_all([&*a, &*b].map(lockruntime::raw));
    let rejected = both.clone().try_acquire_within(&mut tx).await;
    let waited = both
        .wait(timing::lease() / 20)
        .acquire_within(&mut tx)
        .await;
    assert!(rejected.unwrap_err().is_busy() && waited.unwrap_err().is_busy());
    locks
        .lock(lockruntime::raw(&a))
        .try_acquire_within(&mut holder)
        .await
        .unwrap();
}
