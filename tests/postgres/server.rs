//! What a payment leaves on the server, and what its function can do there.

use lockruntime::transaction::{Connection, Driver};
use sqlx::{AssertSqlSafe, PgPool};
use tests::timing;
use tests_postgres::{Any, Pool, Postgres, ROLE, execute, pool};

use crate::bank::{Bank, DAY, Sql, pay};

/// A server of the test's own, whose counters nobody else moves, and the superuser's pool.
async fn own_server(settings: &[&str], isolation: &str) -> (Postgres, PgPool) {
    let postgres = Postgres::start(&[&["fsync=off", "autovacuum=off"], settings].concat()).await;
    postgres.create_bank("bank", isolation).await;
    let admin = pool(&postgres.url("postgres", "bank"), 1);
    (postgres, admin)
}

async fn number(admin: &PgPool, expression: &str) -> i64 {
    let query = sqlx::query_scalar(AssertSqlSafe(format!("SELECT ({expression})::bigint")));
    query.fetch_one(admin).await.unwrap()
}

/// Drops a call while its function sleeps, after `first`. Returns when the call's connection is closed.
async fn drop_in_a_sleep(bank: &Bank, admin: &PgPool, db: &Pool, key: &str, first: &str) {
    let once = bank.locks.lock(lockruntime::raw(key)).once(DAY);
    let call = once.transaction(db, async |tx| {
        tx.run(first).await?;
        tx.run("SELECT pg_sleep(1)").await?;
        std::future::pending::<Sql<()>>().await
    });
    let sleepers = "SELECT count(*) FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(1)'";
    tokio::select! {
        slept = call => panic!("{slept:?}"),
        () = timing::until_async("it sleeps", || async { number(admin, sleepers).await > 0 }) => {}
    }
    drop(Any::acquire(db).await.unwrap());
}

#[tokio::test]
async fn no_call_has_a_statement_of_its_own_in_the_statistics() {
    let preload = ["shared_preload_libraries=pg_stat_statements"];
    let (postgres, admin) = own_server(&preload, "read committed").await;
    let [owner, url] = ["postgres", ROLE].map(|role| postgres.url(role, "bank"));
    execute(&owner, "CREATE EXTENSION pg_stat_statements").await;
    execute(&owner, "SELECT pg_stat_statements_reset()").await;
    let bank = Bank::new();
    let (db, locks) = (bank.pool(&url, 1), bank.manager(&url));
    const ROUNDS: i64 = 10;
    for round in 0..ROUNDS {
        let keys = Vec::from_iter((0..round + 4).map(|number| format!("{round}-{number}")));
        for _ in 0..2 {
            pay(&locks, &db, &keys[0]).await.unwrap();
        }
        let several = || locks.lock_all(keys.iter().map(lockruntime::raw));
        for sql in ["SELECT", "SELECT 1 / 0"] {
            let call = several().transaction(&db, async |tx| tx.run(sql).await);
            drop(call.await.unwrap());
        }
        drop_in_a_sleep(&bank, &admin, &db, &keys[1], "SELECT").await;
        let ends = locks.lock(lockruntime::raw(&keys[2])).once(DAY);
        let ends = ends.transaction(&db, async |tx| tx.run("ROLLBACK").await);
        ends.await.unwrap_err();
        assert_eq!(
            locks
                .forget_result_in(&db, lockruntime::raw(&keys[0]))
                .await
                .unwrap(),
            lockruntime::Forgotten::Deleted
        );
    }
    // an entry with a value of one call would be there once for each round
    let most_alike = "SELECT max(entries) FROM (SELECT count(*) AS entries FROM pg_stat_statements \
        GROUP BY left(regexp_replace(query, $$'[^']*'|[0-9]+$$, '', 'g'), 80)) alike";
    let most_alike = number(&admin, most_alike).await;
    assert!((1..ROUNDS / 2).contains(&most_alike), "{most_alike}");
}

/// A prepared transaction holds its locks without a server process.
#[tokio::test]
async fn a_dropped_call_that_has_prepared_its_transaction_cancels_no_other_query() {
    let settings = [
        "max_prepared_transactions=2",
        "max_logical_replication_workers=0",
    ];
    let (postgres, _) = own_server(&settings, "read committed").await;
    let (bank, url) = (Bank::new(), postgres.url(ROLE, "bank"));
    // it comes first in the server's list of processes
    let mut bystander = tests_postgres::connect(&url).await;
    let admin = pool(&postgres.url("postgres", "bank"), 1);
    let waits = sqlx::raw_sql("SELECT pg_sleep(1000)").execute(&mut bystander);
    let db = bank.pool(&url, 1);
    tokio::select! {
        ended = waits => panic!("{ended:?}"),
        () = drop_in_a_sleep(&bank, &admin, &db, &bank.key, "PREPARE TRANSACTION 'one'") => {}
    }
}

on_each_driver! {
    async fn a_function_runs_at_the_top_level_of_its_transaction(bank: Bank) {
        let call = bank.locks.lock(lockruntime::raw(&bank.key)).once(DAY).transaction(&bank.db, async |tx| {
            tx.run("SELECT pg_export_snapshot()").await?;
            let receipt = tx.book(&bank.key).await?;
            tx.value(&format!("SELECT age(xmin) FROM ledger WHERE receipt = {receipt}")).await
        });
        assert_eq!(call.await.unwrap().unwrap().value, "0");
    }
}

#[tokio::test]
async fn a_payment_takes_one_transaction_id_and_no_multixact() {
    for level in ["read committed", "repeatable read", "serializable"] {
        let (postgres, admin) = own_server(&[], level).await;
        let bank = Bank::new();
        let db = bank.pool(&postgres.url(ROLE, "bank"), 1);
        let counters = async || {
            let ids = number(&admin, "txid_snapshot_xmax(txid_current_snapshot())").await;
            (ids, number(&admin, "mxid_age('1')").await)
        };
        let (guard, before) = (bank.guard().await, counters().await);
        for _ in 0..10 {
            let call = guard.transaction(&db, async |tx| tx.book(&bank.key).await);
            call.await.unwrap().unwrap();
        }
        assert_eq!(counters().await, (before.0 + 10, before.1), "{level}");
    }
}

/// A standby that replays such a record has to look up subtransactions for each new row.
#[tokio::test]
async fn a_payment_logs_no_assignment_of_a_subtransaction() {
    let (postgres, admin) = own_server(&["wal_level=logical"], "read committed").await;
    let bank = Bank::new();
    let db = bank.pool(&postgres.url(ROLE, "bank"), 1);
    let text = async |sql: &'static str| {
        let query = sqlx::query_scalar::<_, String>(sql);
        query.fetch_one(&admin).await.unwrap()
    };
    let first = text("SELECT pg_current_wal_insert_lsn()::text").await;
    pay(&bank.locks, &db, &bank.key).await.unwrap();
    let last = text("SELECT pg_current_wal_flush_lsn()::text").await;
    let programs = text("SELECT setting FROM pg_config WHERE name = 'BINDIR'").await;
    let data = text("SELECT current_setting('data_directory')").await;
    let mut dump = std::process::Command::new(format!("{programs}/pg_waldump"));
    let dump = dump.args(["-p", &data, "-r", "Transaction", "-s", &first, "-e", &last]);
    let records = String::from_utf8(dump.output().unwrap().stdout).unwrap();
    assert!(
        records.contains("COMMIT") && !records.contains("ASSIGNMENT"),
        "{records}"
    );
}
