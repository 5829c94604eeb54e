//! The optional migration 6: what it stores, when it is skipped, and what `doctor` then says.

use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::backend::postgres::migrate;
use lockruntime::schema::MIGRATIONS;
use lockruntime::{LockManager, OnInterrupted};
use tests::lockctl::lockctl;
use tests::postgres::Sql;

use super::doctor::assert_check;
use super::upgrade::{database_at, owners_url};
use super::{SERVER, assert_works, database, manager};

const NAMES: &str = "SELECT convert_from(key, 'UTF8') FROM lockruntime.results ORDER BY 1";
const LAST: &str = "SELECT max(number) FROM lockruntime.migrations";
/// What `pg_dump` does first.
const BACKUP: &str = "BEGIN; LOCK lockruntime.results IN ACCESS SHARE MODE";

async fn pay(locks: &LockManager, key: &str) -> bool {
    let once = locks
        .lock(lockruntime::raw(key))
        .once(Duration::from_secs(600));
    let once = once.on_interrupted(OnInterrupted::Run);
    let paid = once.run(async || Ok::<_, ()>(7)).await;
    paid.unwrap().unwrap().replayed
}

/// Both `migrate`s succeed without the migration, and `doctor` passes and gives the reason.
async fn assert_skipped(url: &str, sql: &mut Sql, reason: &str) {
    assert_eq!(migrate(url).await.unwrap(), 0);
    let db = sqlx::PgPool::connect(url).await.unwrap();
    assert_eq!(lockruntime::transaction::migrate(&db).await.unwrap(), 0);
    assert_eq!(sql.run(LAST), ["5"]);
    let check = assert_check(&format!("{url}&app=a&env=b"), "schema", "good");
    let doctor = lockctl("none://?app=a&env=b", &["doctor", "--database", url]);
    assert_eq!(doctor.code, 0, "{doctor:?}");
    for text in [check, doctor.out] {
        let says_why = text.contains("migration 6 is missing") && text.contains(reason);
        assert!(says_why, "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_new_result_has_the_name_of_its_key_and_an_old_one_still_replays() {
    let (url, mut sql) = database_at("names_stored", 5);
    let locks = manager(&url);
    for key in ["old", "expired"] {
        assert!(!pay(&locks, key).await);
    }
    assert_eq!(migrate(&owners_url("names_stored")).await.unwrap(), 1);
    assert_eq!(sql.run(NAMES), ["", ""]);
    assert!(pay(&locks, "old").await);

    // A key is stored again, alone, and in a batch.
    sql.run("DELETE FROM lockruntime.locks");
    sql.run(
        "UPDATE lockruntime.results SET until = 0 WHERE id = sha256('lib_lock:app:prod:expired')",
    );
    let mut keys = vec!["expired".to_owned(), "it's \u{e9}".to_owned()];
    keys.extend((10..40).map(|number| format!("many:{number}")));
    let (alone, together) = keys.split_at(2);
    for key in alone {
        assert!(!pay(&locks, key).await);
    }
    join_all(together.iter().map(|key| pay(&locks, key))).await;
    let names = keys.iter().map(|key| format!("lib_lock:app:prod:{key}"));
    let expected: Vec<_> = names.chain([String::new()]).collect();
    assert_eq!(sql.run(NAMES), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_role_that_may_not_apply_it_skips_it() {
    let (url, mut sql) = database_at("names_denied", 5);
    let service = tests::postgres::driver_url(&SERVER.address(), "names_denied");
    assert_skipped(&service, &mut sql, "this role may not").await;
    assert_works(&manager(&url)).await;
    assert_eq!(migrate(&owners_url("names_denied")).await.unwrap(), 1);
    assert_check(&url, "schema", "good all migrations are applied");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn behind_a_backup_it_is_skipped_but_migration_5_is_not() {
    let (url, mut backup) = database_at("names_backed_up", 4);
    let owner = owners_url("names_backed_up");
    backup.run(BACKUP);
    // The call needs the tables of migration 5, while migration 6 is waiting for its own.
    let calls = async {
        let mut sql = SERVER.sql("names_backed_up");
        let is_waiting = "EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep')";
        let check = move || {
            sql.until(is_waiting);
            sql.run("BEGIN; LOCK lockruntime.locks, lockruntime.marks IN ROW EXCLUSIVE MODE NOWAIT; COMMIT");
        };
        tokio::task::spawn_blocking(check).await.unwrap();
        assert!(!pay(&manager(&url), "meanwhile").await);
    };
    let (applied, ()) = tokio::join!(Box::pin(migrate(&owner)), Box::pin(calls));
    assert_eq!(applied.unwrap(), 1);

    // The role's own timeouts don't make it an error.
    let mut sql = SERVER.sql("names_backed_up");
    sql.run("ALTER DATABASE names_backed_up SET statement_timeout = '1s'");
    assert_skipped(&owner, &mut sql, "couldn't lock the table").await;
}

/// Only PostgreSQL 17 and later have `transaction_timeout`.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_timeout_of_the_role_makes_an_optional_migration_an_error() {
    let (_, mut backup) = database_at("names_timeouts", 4);
    let owner = owners_url("names_timeouts");
    let mut sql = SERVER.sql("names_timeouts");
    // with a lock in use, migration 5 tries for longer than the timeout
    sql.run(
        "INSERT INTO lockruntime.locks (last, expires, id, key)
         SELECT 1, lockruntime.clock() + 3600000000, sha256(k), k FROM convert_to('x', 'UTF8') AS k",
    );
    let timeouts =
        "SELECT name FROM pg_settings WHERE name IN ('statement_timeout', 'transaction_timeout')";
    for (table, last) in [("marks", "4"), ("results", "5")] {
        backup.run(&BACKUP.replace("results", table));
        for timeout in sql.run(timeouts) {
            sql.run("ALTER DATABASE names_timeouts RESET ALL");
            sql.run(&format!(
                "ALTER DATABASE names_timeouts SET {timeout} = '2s'"
            ));
            let db = sqlx::PgPool::connect(&owner).await.unwrap();
            lockruntime::transaction::migrate(&db).await.unwrap();
            if last == "5" {
                assert_eq!(migrate(&owner).await.unwrap(), 0, "{timeout}");
            }
            assert_eq!(sql.run(LAST), [last], "{timeout}");
        }
        backup.run("COMMIT");
    }
    assert_eq!(migrate(&owner).await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn in_a_publication_only_the_file_itself_applies_it() {
    let (_, mut sql) = database_at("names_published", 5);
    sql.run("CREATE PUBLICATION everything FOR ALL TABLES");
    let owner = owners_url("names_published");
    sql.run(&lockctl("", &["schema"]).out);
    sql.run(&lockctl("", &["schema", "--reapply"]).out);
    assert_skipped(&owner, &mut sql, "on each subscriber").await;
    sql.run(MIGRATIONS[5].sql);
    assert_eq!(sql.run(LAST), ["6"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn within_leaves_it_out() {
    let (_, mut sql) = database_at("names_within", 4);
    let db = sqlx::PgPool::connect(&owners_url("names_within")).await;
    let mut tx = db.unwrap().begin().await.unwrap();
    lockruntime::within::migrate(&mut tx).await.unwrap();
    tx.commit().await.unwrap();
    assert_eq!(sql.run(LAST), ["5"]);
}

#[test]
fn it_never_pauses_while_an_earlier_migration_has_its_tables_locked() {
    let (_, mut sql) = database_at("names_together", 4);
    let mut backup = SERVER.sql("names_together");
    backup.run(BACKUP);
    sql.run(
        "CREATE FUNCTION pg_sleep(float8) RETURNS void LANGUAGE plpgsql AS $$ BEGIN RAISE 'it paused'; END $$;
         SET search_path = public, pg_catalog",
    );
    let both = [MIGRATIONS[4].sql, MIGRATIONS[5].sql].concat();
    let error = sql.attempt(&both).unwrap_err().to_string();
    assert!(error.contains("a transaction of its own"), "{error}");
}

#[test]
fn a_session_that_planned_for_an_empty_table_still_uses_its_index() {
    let (_, mut sql) = database("planned");
    sql.run("VACUUM ANALYZE");
    sql.run("BEGIN");
    for (table, call) in [
        (
            "commits",
            "enter(ARRAY[sha256('k')], '{1}', gen_random_uuid(), '1s')",
        ),
        ("results", "forget(1000000, sha256('k'))"),
    ] {
        // PostgreSQL keeps the plan of the sixth call.
        let scans = format!("SELECT pg_stat_get_xact_numscans('lockruntime.{table}'::regclass)");
        let before = sql.run(&scans);
        for _ in 0..8 {
            sql.run(&format!("SELECT lockruntime.{call}"));
        }
        assert_eq!(sql.run(&scans), before, "sequential scans of {table}");
    }
}
