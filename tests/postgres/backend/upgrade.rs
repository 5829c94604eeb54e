//! Migration 5: who needs it and who says so. Also what migrations do to a running service.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use lockruntime::backend::postgres::migrate;
use lockruntime::schema::MIGRATIONS;
use lockruntime::{BackendErrorKind, LockError, OnInterrupted};
use tests::fault::Proxy;
use tests::lockctl::lockctl;
use tests::postgres::{Sql, driver_url, url};
use tests_postgres::Kind;

use super::{SERVER, assert_says, assert_works, builder, manager, refusal};

/// What `pg_dump` does first.
const BACKUP: &str = "BEGIN; LOCK lockruntime.locks, lockruntime.marks IN ACCESS SHARE MODE";

/// A database with this many migrations, whose role gets no rights to later functions by default.
pub(super) fn database_at(name: &str, migrations: usize) -> (String, Sql) {
    SERVER
        .sql("postgres")
        .run(&format!("CREATE DATABASE {name}"));
    let mut sql = SERVER.sql(name);
    for migration in MIGRATIONS.iter().take(migrations) {
        sql.run(migration.sql);
    }
    sql.run(
        "GRANT USAGE ON SCHEMA lockruntime TO app;
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA lockruntime TO app;
         ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC",
    );
    (url(&SERVER.address(), name), sql)
}

pub(super) fn owners_url(name: &str) -> String {
    format!(
        "postgres://postgres@{}/{name}?sslmode=disable",
        SERVER.address()
    )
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
    let (url, _) = database_at("unmigrated", 4);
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

    assert_eq!(migrate(&owners_url("unmigrated")).await.unwrap(), 2);
    assert_eq!(locks.migrate().await.unwrap(), 0);
    assert_works(&locks).await;
    let guard = locks.lock("shared").read().acquire().await.unwrap();
    let second = locks.lock("shared").read().acquire().await.unwrap();
    drop((guard, second));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn behind_a_backup_the_migration_gives_up_and_calls_go_on() {
    let (_, mut backup) = database_at("backed_up", 4);
    let owner = owners_url("backed_up");
    backup.run(BACKUP);
    let instances = join_all([(); 3].map(|()| Box::pin(migrate(&owner))));
    let blocked = tests::timing::soon("they give up", instances);
    let outcomes = beside_old_calls("backed_up", blocked).await;
    let errors: Vec<_> = outcomes
        .into_iter()
        .map(|it| it.unwrap_err().to_string())
        .collect();
    let count = |words| errors.iter().filter(|it| it.contains(words)).count();
    // Only the first instance goes through all of the migration's attempts.
    assert_eq!(
        (count("pg_dump"), count("lockruntime.marks")),
        (3, 1),
        "{errors:?}"
    );
    backup.run("COMMIT");
    assert_eq!(
        beside_old_calls("backed_up", Box::pin(migrate(&owner)))
            .await
            .unwrap(),
        2
    );

    backup.run(BACKUP);
    SERVER.sql("backed_up").run(MIGRATIONS[4].sql);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn behind_a_backup_within_and_transaction_skip_the_migration() {
    let (_, mut backup) = database_at("within_only", 4);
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
    assert_eq!(lockruntime::transaction::migrate(&db).await.unwrap(), 2);
}

/// The client of each `migrate` hears nothing after it has sent a migration.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_instance_that_vanishes_while_it_migrates_leaves_no_table_locked() {
    let pools = [Kind::Sqlx09, Kind::TokioPostgres, Kind::DieselBb8].map(Some);
    for (place, kind) in [None].into_iter().chain(pools).enumerate() {
        let name = format!("vanished_{place}");
        let (_, mut sql) = database_at(&name, 4);
        for (number, quote) in [(5, "$headers$"), (6, "$names$")] {
            let proxy = Proxy::before(&SERVER.address());
            let mut trap = proxy.swallow_reply(
                move |request| request.arguments().concat().contains(quote),
                None,
            );
            let url = format!(
                "postgres://postgres@{}/{name}?sslmode=disable",
                proxy.address()
            );
            let instance = tokio::spawn(async move {
                match kind {
                    None => migrate(&url).await,
                    Some(kind) => lockruntime::transaction::migrate(&kind.pool(&url, 1)).await,
                }
            });
            tests::timing::soon("the server has replied", trap.sprung()).await;
            let last: u16 = sql.value("SELECT max(number) FROM lockruntime.migrations");
            assert!(
                last >= number,
                "{kind:?} hasn't committed migration {number}"
            );
            instance.abort();
        }
    }
}

/// A migration tool, `psql -1` and the caller of `within::migrate` send their own `COMMIT`.
#[test]
fn the_server_ends_a_foreign_transaction_that_is_idle_after_a_migration() {
    let (_, mut sql) = database_at("left_open", 4);
    sql.run(&old_call(1));
    let script = lockctl("", &["schema"]).out;
    let (up_to_5, _) = script.split_once("END $lockruntime$;").unwrap();
    for migration in [&format!("{up_to_5} END $lockruntime$"), MIGRATIONS[5].sql] {
        let limit = "SHOW idle_in_transaction_session_timeout";
        assert_eq!(
            sql.run(&format!("BEGIN; {migration}; {limit}; COMMIT; {limit}")),
            ["5s", "0"]
        );
    }
}

/// A subscriber gets the publisher's rows of `lockruntime.migrations`, but not its columns.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_recorded_migration_whose_columns_are_missing_is_reported_and_applied() {
    let (url, mut sql) = database_at("replicated", 4);
    sql.run("INSERT INTO lockruntime.migrations VALUES (5, 'headers'), (6, 'names')");
    let check = super::doctor::assert_check(&url, "schema", "bad");
    assert!(
        check.contains("migration 5") && check.contains("columns"),
        "{check}"
    );
    sql.run(MIGRATIONS[4].sql);
    super::doctor::assert_check(&url, "schema", "warning the columns of migration 6");
    sql.run("ALTER TABLE lockruntime.marks DROP COLUMN header");
    assert_eq!(migrate(&owners_url("replicated")).await.unwrap(), 2);
    super::doctor::assert_check(&url, "schema", "good all migrations");
    assert_works(&manager(&url)).await;
}

#[test]
fn without_a_transaction_a_migration_that_gives_up_changes_nothing() {
    let (_, mut backup) = database_at("by_psql", 4);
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
        let charge = async || {
            lockruntime::start_effect();
            Err::<u32, _>("no answer")
        };
        once.on_interrupted(OnInterrupted::Run).run(charge).await
    };
    pay("100").await.unwrap().unwrap_err();
    let other = pay("5000").await;
    assert!(matches!(other, Err(LockError::OtherRequest { .. })));
}
