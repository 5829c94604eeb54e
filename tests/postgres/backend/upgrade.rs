//! Migration 5: who needs it, who says so, and what it does to a running service.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use lockruntime::backend::postgres::migrate;
use lockruntime::schema::MIGRATIONS;
use lockruntime::{BackendErrorKind, LockError, OnInterrupted};
use tests::lockctl::lockctl;
use tests::postgres::{Sql, driver_url, url};

use super::{SERVER, assert_says, assert_works, builder, manager, refusal};

/// What `pg_dump` does first.
const BACKUP: &str = "BEGIN; LOCK lockruntime.locks, lockruntime.marks IN ACCESS SHARE MODE";

/// A database with four migrations, whose role gets no rights to later functions by default.
fn before_the_migration(name: &str) -> (String, Sql) {
    SERVER
        .sql("postgres")
        .run(&format!("CREATE DATABASE {name}"));
    let mut sql = SERVER.sql(name);
    for migration in MIGRATIONS.iter().take(4) {
        sql.run(migration.sql);
    }
    sql.run(
        "GRANT USAGE ON SCHEMA lockruntime TO app;
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA lockruntime TO app;
         ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC",
    );
    (url(&SERVER.address(), name), sql)
}

fn owners_url(name: &str) -> String {
    format!("postgres://postgres@{}/{name}", SERVER.address())
}

/// An acquire request and its release, as an instance of the last release sends them.
fn old_call(key: usize) -> String {
    let ticket = format!("ARRAY[repeat('{key}', 32)]");
    let id = format!("ARRAY[sha256('{key}')]");
    format!(
        "SELECT outcome FROM lockruntime.acquire(1000000, {id}, ARRAY['{key}'::bytea], {ticket}, '{{9000000000000000}}',
             '{{t}}', '{{0}}', '{{60000000}}', '{{60000000}}', '{{NULL}}', '{{t}}', '{{NULL}}', '{{60000000}}', '{{c}}', '{{c}}');
         SELECT outcome FROM lockruntime.release(1000000, {id}, {ticket}, '{{f}}', '{{t}}', '{{NULL}}', '{{failed}}', '{{NULL}}', '{{NULL}}')"
    )
}

/// Runs `migration` while four connections make calls, which fail if they are stalled.
async fn beside_old_calls<T>(name: &'static str, migration: impl Future<Output = T>) -> T {
    let is_over = std::sync::Arc::new(AtomicBool::new(false));
    let start_calls = |key| {
        let is_over = std::sync::Arc::clone(&is_over);
        let mut sql = SERVER.sql(name);
        sql.run("SET ROLE app; SET lock_timeout = '3s'");
        sql.run(&old_call(key));
        tokio::task::spawn_blocking(move || {
            while !is_over.load(Ordering::Relaxed) {
                assert_eq!(sql.run(&old_call(key)), ["held", "free"]);
            }
        })
    };
    let calls = join_all([1, 2, 3, 4].map(start_calls));
    let migration = async {
        let outcome = migration.await;
        is_over.store(true, Ordering::Relaxed);
        outcome
    };
    let (outcome, calls) = join(migration, calls).await;
    calls.into_iter().for_each(Result::unwrap);
    outcome
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn without_migration_5_everything_says_so_and_it_needs_no_new_grant() {
    let (url, _) = before_the_migration("unmigrated");
    let refused = refusal(builder(&url)).await;
    assert_says(&refused, BackendErrorKind::Unsupported, "migration 5");
    let locks = manager(&url);
    let health = locks.health().await.unwrap();
    let is_named =
        |it: &lockruntime::Finding| it.is_fatal() && it.to_string().contains("migration 5");
    assert!(health.findings.iter().any(is_named), "{health:?}");
    let doctor = lockctl(&url, &["doctor"]);
    assert!(
        doctor.code != 0 && doctor.out.contains("missing migration 5"),
        "{doctor:?}"
    );
    let list = locks.list_interrupted("*").await.unwrap_err();
    assert!(format!("{list:#}").contains("migration 5"), "{list:#}");
    let denied = locks.migrate().await.unwrap_err();
    assert_eq!(denied.kind(), BackendErrorKind::Permission);
    assert!(
        denied.to_string().contains("migration 5 is missing"),
        "{denied}"
    );

    assert_eq!(migrate(&owners_url("unmigrated")).await.unwrap(), 1);
    assert_eq!(locks.migrate().await.unwrap(), 0);
    assert_works(&locks).await;
    let guard = locks.lock("shared").read().acquire().await.unwrap();
    let second = locks.lock("shared").read().acquire().await.unwrap();
    drop((guard, second));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn behind_a_backup_the_migration_gives_up_and_calls_go_on() {
    let (_, mut backup) = before_the_migration("backed_up");
    let owner = owners_url("backed_up");
    backup.run(BACKUP);
    let blocked = tests::timing::soon("it gives up", Box::pin(migrate(&owner)));
    let error = beside_old_calls("backed_up", blocked).await.unwrap_err();
    assert!(error.to_string().contains("pg_dump"), "{error}");
    backup.run("COMMIT");
    assert_eq!(
        beside_old_calls("backed_up", Box::pin(migrate(&owner)))
            .await
            .unwrap(),
        1
    );

    backup.run(BACKUP);
    SERVER.sql("backed_up").run(MIGRATIONS[4].sql);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn behind_a_backup_within_and_transaction_skip_the_migration() {
    let (_, mut backup) = before_the_migration("within_only");
    backup.run(BACKUP);
    let db = sqlx::PgPool::connect(&owners_url("within_only"))
        .await
        .unwrap();
    assert_eq!(lockruntime::transaction::migrate(&db).await.unwrap(), 0);
    let mut tx = db.begin().await.unwrap();
    lockruntime::within::migrate(&mut tx).await.unwrap();
    tx.commit().await.unwrap();
    let database = driver_url(&SERVER.address(), "within_only");
    let doctor = lockctl("none://?app=a&env=b", &["doctor", "--database", &database]);
    assert_eq!(doctor.code, 0, "{doctor:?}");

    backup.run("COMMIT");
    assert_eq!(lockruntime::transaction::migrate(&db).await.unwrap(), 1);
}

#[test]
fn without_a_transaction_a_migration_that_gives_up_changes_nothing() {
    let (_, mut backup) = before_the_migration("by_psql");
    let programs: String = backup.value("SELECT setting FROM pg_config WHERE name = 'BINDIR'");
    backup.run(BACKUP);
    let folder = tests::server::Folder::new("migration");
    let file = folder.path().join("migration.sql");
    for script in [MIGRATIONS[4].sql, &lockctl("", &["schema"]).out] {
        std::fs::write(&file, script).unwrap();
        let mut psql = std::process::Command::new(format!("{programs}/psql"));
        let output = psql
            .args(["-X", &owners_url("by_psql"), "-f"])
            .arg(&file)
            .output();
        let errors = String::from_utf8(output.unwrap().stderr).unwrap();
        assert!(
            errors.contains("pg_dump") && errors.lines().count() < 5,
            "{errors}"
        );
        let mut sql = SERVER.sql("by_psql");
        assert_eq!(sql.run(&old_call(1)), ["held", "free"]);
        assert_eq!(
            sql.run("SELECT max(number) FROM lockruntime.migrations"),
            ["4"]
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn older_migrations_that_are_applied_again_drop_no_header() {
    let (url, mut owner) = super::database("reverted");
    for migration in &MIGRATIONS[1..4] {
        owner.run(migration.sql);
    }
    let locks = manager(&url);
    let pay = async |amount| {
        let once = locks
            .lock("boleto:1")
            .once(Duration::MAX)
            .fingerprint(amount);
        let charge = async {
            lockruntime::start_effect();
            Err::<u32, _>("no answer")
        };
        once.on_interrupted(OnInterrupted::Run).run(charge).await
    };
    pay("100").await.unwrap().unwrap_err();
    let other = pay("5000").await;
    assert!(matches!(other, Err(LockError::OtherRequest { .. })));
}
