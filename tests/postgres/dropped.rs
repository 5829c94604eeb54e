//! Calls that are dropped while the server works for them.

use futures_util::future::join_all;
use lockruntime::transaction::Connection;
use sqlx::AssertSqlSafe;
use tests::timing;
use tests_postgres::{Postgres, ROLE, pool};

use crate::bank::{Bank, pay};

const POOL: u32 = 3;

everywhere! {
    /// Each call is dropped once its statement waits for a table. A server doesn't notice a closed connection meanwhile.
    async fn dropped_calls_leave_nothing_waiting_and_keep_the_limit_of_the_pool(bank: Bank) {
        let table = bank.key.replace('-', "_");
        bank.sql(&format!("CREATE TABLE {table} (); GRANT ALL ON {table} TO PUBLIC")).await;
        let mut blocker = bank.admin.begin().await.unwrap();
        sqlx::raw_sql(AssertSqlSafe(format!("LOCK {table}"))).execute(&mut *blocker).await.unwrap();
        let db = bank.pool(&bank.url(ROLE), POOL);
        let waiting = format!("pg_locks JOIN pg_stat_activity USING (pid) WHERE relation = '{table}'::regclass AND NOT granted");
        for round in 0..3 {
            let keys = Vec::from_iter((0..POOL).map(|number| format!("{}:{number}", bank.key)));
            let read = format!("SELECT 'round {round}' FROM {table}");
            let calls = keys.iter().map(|key| bank.locks.lock(lockruntime::raw(key)).transaction(&db, async |tx| tx.run(&read).await));
            let all_wait = format!("(SELECT count(*) FROM {waiting} AND query LIKE '%round {round}%') = {POOL}");
            tokio::select! {
                ended = join_all(calls) => panic!("{ended:?}"),
                () = bank.until(&all_wait) => {}
            }
            assert!(bank.count(&waiting).await <= POOL.into(), "those of the round before still wait");
        }
        bank.until(&format!("NOT EXISTS (SELECT FROM {waiting})")).await;
        pay(&bank.locks, &db, &bank.key).await.unwrap();
    }
}

on_each_driver! {
    /// A login that works as another role may not cancel as that role.
    async fn a_dropped_statement_is_cancelled_whatever_the_role_is(bank: Bank) {
        let db = bank.pool_of(&bank.role(&["role = app"]).await);
        let sleeps = format!("SELECT pg_sleep(1000), '{}'", bank.key);
        let is_sleeping = format!("EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query LIKE '%{}%')", bank.key);
        tokio::select! {
            slept = bank.locks.lock(lockruntime::raw(&bank.key)).transaction(&db, async |tx| tx.run(&sleeps).await) => panic!("{slept:?}"),
            () = bank.until(&is_sleeping) => {}
        }
        bank.until(&format!("NOT {is_sleeping}")).await;
    }
}

/// A cancelled wait would show a commit that a failover can still undo.
#[tokio::test]
async fn a_dropped_commit_that_waits_for_a_replica_is_not_cancelled_and_keeps_its_place() {
    let settings = [
        "fsync=off",
        "synchronous_standby_names=missing",
        "synchronous_commit=local",
    ];
    let postgres = Postgres::start(&settings).await;
    postgres.create_bank("bank", "read committed").await;
    let (bank, admin) = (Bank::new(), pool(&postgres.url("postgres", "bank"), 1));
    let db = bank.pool(&postgres.url(ROLE, "bank"), 1);
    let count = async |sql| {
        sqlx::query_scalar::<_, i64>(sql)
            .fetch_one(&admin)
            .await
            .unwrap()
    };
    let waits = || count("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
    tokio::select! {
        paid = pay(&bank.locks, &db, "first") => panic!("{paid:?}"),
        () = timing::until_async("the commit waits", || async { waits().await == 1 }) => {}
    }
    let second = tokio::time::timeout(timing::lease() / 2, pay(&bank.locks, &db, "second"));
    assert!(second.await.is_err());
    assert_eq!(
        (waits().await, count("SELECT count(*) FROM ledger").await),
        (1, 0)
    );
}
