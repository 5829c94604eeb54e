//! What the tables hold, and that they don't grow without end.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use futures_util::future::join_all;
use lockruntime::LockManager;
use lockruntime::schema::MIGRATIONS;
use tests::fault::Proxy;
use tests::postgres::{Sql, url};
use tests::{logs, timing};

use super::{LONG, SERVER, assert_works, builder, database, manager, waiter};

/// As if three hours had passed for all but the living holders and tickets. A new manager then sweeps after its first lock.
async fn age_and_sweep(url: &str, sql: &mut Sql) -> LockManager {
    sql.run(
        "UPDATE lockruntime.locks SET expires = expires - 10800000000;
         UPDATE lockruntime.results SET expires = expires - 10800000000;
         UPDATE lockruntime.marks SET expires = expires - 10800000000",
    );
    let locks = manager(url);
    locks.lock("sweeper").run(async || {}).await.unwrap();
    locks
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_sweep_deletes_all_that_has_expired_and_nothing_that_is_in_use() {
    let (url, mut sql) = database("swept");
    let locks = manager(&url);
    let guard = locks.lock("held").acquire().await.unwrap();
    let next = waiter(&locks, "held").await;
    sql.run(
        "CREATE TEMP TABLE dead AS SELECT sha256(n::text::bytea) AS id, repeat('a', 32) AS ticket FROM generate_series(1, 200) n;
         INSERT INTO lockruntime.locks SELECT 1, 1, id, 'dead' FROM dead;
         INSERT INTO lockruntime.holders SELECT 1, 1, 1, 0, id, ticket, '' FROM dead;
         INSERT INTO lockruntime.waiters SELECT 1, 1, 0, false, id, ticket, '', '' FROM dead;
         INSERT INTO lockruntime.presence SELECT 1, id, left(ticket, 16) FROM dead;
         INSERT INTO lockruntime.results SELECT 1, 1, 0, id, ''::bytea FROM dead UNION ALL SELECT 9e18, 9e18, 0, 'kept', '';
         INSERT INTO lockruntime.marks SELECT 1, true, id, ticket FROM dead UNION ALL SELECT 9e18, true, 'kept', ''",
    );
    let _sweeper = age_and_sweep(&url, &mut sql).await;
    // `locks` also has the sweeper's own key
    for (table, rows) in [
        ("locks", 2),
        ("holders", 1),
        ("waiters", 1),
        ("presence", 1),
        ("results", 1),
        ("marks", 1),
    ] {
        sql.until(&format!(
            "(SELECT count(*) FROM lockruntime.{table}) = {rows}"
        ));
    }
    guard.release().await.unwrap();
    next.await.unwrap().release().await.unwrap();
}

/// More expired rows of `within` than one statement deletes, and one that hasn't expired.
const ROWS_OF_WITHIN: &str = "
    INSERT INTO lockruntime.commits (id, key, token, expires)
    SELECT sha256(n::text::bytea), n, 0, now() + CASE n WHEN 0 THEN interval '1 hour' ELSE '-1 hour' END
    FROM generate_series(0, 2500) n";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_sweep_also_deletes_the_expired_rows_of_within() {
    let (url, mut sql) = database("swept_within");
    sql.run(ROWS_OF_WITHIN);
    let _sweeper = age_and_sweep(&url, &mut sql).await;
    sql.until("(SELECT count(*) FROM lockruntime.commits) <= 1");
    assert_eq!(sql.run("SELECT key FROM lockruntime.commits"), ["0"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_role_that_may_not_sweep_the_rows_of_within_causes_no_error_or_warning() {
    for (name, change) in [
        ("no_delete", "REVOKE DELETE ON lockruntime.commits FROM app"),
        ("no_update", "REVOKE UPDATE ON lockruntime.commits FROM app"),
        (
            "no_execute",
            "REVOKE EXECUTE ON FUNCTION lockruntime.sweep_commits FROM PUBLIC",
        ),
        ("no_table", "DROP TABLE lockruntime.commits"),
    ] {
        let (_, mut sql) = database(name);
        sql.run(ROWS_OF_WITHIN);
        sql.run(change);
        let proxy = Proxy::before(&SERVER.address());
        let has_asked = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&has_asked);
        let attempt = proxy.swallow_requests(move |request| {
            let has = |text| request.arguments().iter().any(|sql| sql.contains(text));
            seen.fetch_or(has("to_regprocedure"), SeqCst);
            has("sweep_commits($1")
        });
        let locks = age_and_sweep(&url(&proxy.address(), name), &mut sql).await;
        timing::until("it asks", timing::timeout(), || has_asked.load(SeqCst)).await;
        timing::pass(timing::moment()).await;
        assert_works(&locks).await;
        assert!(!attempt.is_sprung(), "{name}");
        let warnings = logs::warnings_about(&[&proxy.address()]);
        assert!(warnings.is_empty(), "{warnings:?}");
    }
}

/// Another manager's sweep has the mutexes of the keys that it deletes.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_sweep_goes_on_after_the_keys_that_it_has_to_skip() {
    let (url, mut sql) = database("skipped");
    sql.run("INSERT INTO lockruntime.locks SELECT 1, n, sha256(n::text::bytea), 'dead' FROM generate_series(1, 500) n");
    let mut other = SERVER.sql("skipped");
    other.run("SELECT pg_advisory_lock(1819239275, lockruntime.mutex(id)) FROM lockruntime.locks WHERE expires <= 70");
    let _sweeper = age_and_sweep(&url, &mut sql).await;
    sql.until("(SELECT count(*) FROM lockruntime.locks WHERE key = 'dead') = 70");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn under_a_steady_load_of_new_keys_the_tables_stop_growing() {
    let (url, mut sql) = database("steady");
    let url = format!("{url}&connections=1&listen=no");
    // vacuum leaves what a transaction of any database may still need
    let vacuum = |sql: &mut Sql| {
        let now: u64 = sql.value("SELECT pg_current_xact_id()");
        sql.until(&format!(
            "pg_snapshot_xmin(pg_current_snapshot()) > '{now}'"
        ));
        sql.run("VACUUM lockruntime.locks, lockruntime.holders");
    };
    let (mut locks, mut sizes) = (manager(&url), Vec::new());
    for round in 0..9 {
        let keys: Vec<_> = (0..300).map(|key| format!("{round}:{key:0>200}")).collect();
        let ran = join_all(
            keys.iter()
                .map(|key| locks.lock(lockruntime::raw(key)).run(async || {})),
        )
        .await;
        ran.into_iter().for_each(Result::unwrap);
        locks = age_and_sweep(&url, &mut sql).await;
        sql.until("(SELECT count(*) FROM lockruntime.locks) <= 1");
        vacuum(&mut sql);
        sizes.push(sql.value::<u64>("SELECT pg_total_relation_size('lockruntime.locks')"));
    }
    // without reuse it would be three times as large
    assert!(sizes[8] < sizes[2] * 2, "{sizes:?}");
}

#[tokio::test]
async fn keys_and_results_have_any_length_and_any_characters() {
    let create = "CREATE DATABASE latin ENCODING 'LATIN1' TEMPLATE template0";
    SERVER.sql("postgres").run(create);
    let url = format!("{}&user=postgres", url(&SERVER.address(), "latin"));
    assert_eq!(
        lockruntime::backend::postgres::migrate(&url).await.unwrap(),
        MIGRATIONS.len()
    );
    let environment = "e".repeat(60);
    let url = tests::server::unnamed(&url);
    let locks = builder(&url).key_limit(1 << 20).environment(&environment);
    let locks = locks.build().unwrap();
    let long: String = (0..6_000)
        .map(|_| format!("{:x}", rand::random::<u64>()))
        .collect();
    for key in [
        "a\0b",
        "'); DROP TABLE lockruntime.locks; --",
        "\\x00 _%",
        "支払い 💸",
        &long,
    ] {
        let guard = locks.lock(lockruntime::raw(key)).acquire().await.unwrap();
        assert!(
            locks
                .lock(lockruntime::raw(key))
                .try_acquire()
                .await
                .unwrap_err()
                .is_busy()
        );
        let listed = locks.list("*").await.unwrap().locks;
        assert_eq!(
            Vec::from_iter(listed.iter().map(|lock| &*lock.key)),
            [guard.key().as_str()]
        );
        guard.release().await.unwrap();
        for value in [key, "another"] {
            let done = locks
                .lock(lockruntime::raw(key))
                .once(LONG)
                .on_interrupted(lockruntime::OnInterrupted::Run)
                .run(async || Ok::<_, ()>(value.to_owned()));
            assert_eq!(done.await.unwrap().unwrap().value, key);
        }
    }
    assert_works(&locks).await;
}

#[tokio::test]
async fn a_list_has_all_locks_of_its_environment_however_many() {
    let (url, _sql) = database("many");
    let (locks, other) = (manager(&url), manager(&format!("{url}&env=other")));
    let _foreign = other.lock("boleto:0").acquire().await.unwrap();
    let mut keys: Vec<_> = (0..1_100).map(|key| format!("boleto:{key}")).collect();
    let _guards = join_all(
        keys.iter()
            .map(async |key| locks.lock(lockruntime::raw(key)).acquire().await.unwrap()),
    )
    .await;
    keys.sort();
    let listed = locks.list("boleto:*").await.unwrap().locks;
    assert_eq!(
        Vec::from_iter(listed.into_iter().map(|lock| lock.key)),
        keys
    );
}
