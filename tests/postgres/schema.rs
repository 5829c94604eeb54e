//! The migrations, the rights, and the sweep.

use futures_util::future::join_all;
use lockruntime::schema::MIGRATIONS;
use lockruntime::transaction::migrate;
use lockruntime::{BackendErrorKind, LockError};
use tests::{logs, timing};
use tests_postgres::{Kind, Pool, Postgres, ROLE, execute};

use crate::bank::{Bank, SERVERS, Sql};

/// The error of a transaction whose function must not run.
async fn refusal(bank: &Bank, db: &Pool) -> LockError {
    let guard = bank.guard().await;
    let refused = guard.transaction(db, async |_| -> Sql<()> { panic!("it ran") });
    refused.await.unwrap_err()
}

async fn assert_works(bank: &Bank, db: &Pool) {
    let guard = bank.guard().await;
    let empty = guard.transaction(db, async |_| Ok::<_, ()>(()));
    empty.await.unwrap().unwrap();
}

#[tokio::test]
async fn replicas_that_migrate_at_the_same_time_apply_each_migration_once() {
    SERVERS.postgres.create("together", "serializable").await;
    let banks = [false, true, false, true].map(|pooled| Bank::at("together", pooled));
    let pools = banks.each_ref().map(|bank| bank.pool_of("postgres"));
    let applied = join_all(pools.iter().map(migrate)).await;
    let applied: usize = applied.into_iter().map(Result::unwrap).sum();
    assert_eq!(applied, MIGRATIONS.len());
    assert_works(&banks[0], &pools[1]).await;
}

#[tokio::test]
async fn a_missing_schema_or_right_is_an_error_whose_command_helps() {
    SERVERS.postgres.create("empty", "read committed").await;
    let bank = Bank::at("empty", false);
    let assert_no_schema = |error: LockError| {
        assert!(
            matches!(&error, LockError::Backend { source, .. } if source.kind() == BackendErrorKind::Unsupported)
        );
        assert!(
            format!("{error:#}").contains("`lockctl schema | psql"),
            "{error}"
        );
        assert!(!error.is_safe_to_retry());
    };
    assert_no_schema(refusal(&bank, &bank.db).await);
    let error = migrate(&bank.db).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Permission, "{error}");

    // by hand, and twice
    for migration in MIGRATIONS.iter().chain(MIGRATIONS) {
        bank.sql(migration.sql).await;
    }
    assert_eq!(migrate(&bank.admin).await.unwrap(), 0);

    bank.sql(r#"CREATE ROLE "the ""service""" LOGIN"#).await;
    let db = bank.pool_of("the%20%22service%22");
    let table = ["SELECT", "INSERT", "UPDATE", "DELETE"]
        .map(|right| format!("{right} ON lockruntime.commits"));
    let others = [
        "USAGE ON SCHEMA lockruntime",
        "EXECUTE ON ALL FUNCTIONS IN SCHEMA lockruntime",
    ];
    for right in others.into_iter().chain(table.iter().map(String::as_str)) {
        bank.sql(&format!(r#"REVOKE {right} FROM PUBLIC, "the ""service""""#))
            .await;
        let error = refusal(&bank, &db).await;
        assert!(
            matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::Permission),
            "{right}: {error}"
        );
        bank.sql(format!("{error:#}").split_once("run: ").unwrap().1)
            .await;
        assert_works(&bank, &db).await;
    }
    assert_eq!(
        migrate(&db).await.unwrap(),
        0,
        "the service may start with `migrate`"
    );

    // a newer schema works, and one that lacks a function is too old
    bank.sql("INSERT INTO lockruntime.migrations VALUES (9999, 'later')")
        .await;
    assert_eq!(migrate(&db).await.unwrap(), 0);
    assert_works(&bank, &db).await;
    bank.sql("DROP FUNCTION lockruntime.enter").await;
    assert_no_schema(refusal(&bank, &db).await);
}

#[tokio::test]
async fn no_function_runs_on_a_connection_that_cannot_write() {
    let bank = Bank::new();
    let error = refusal(&bank, &bank.read_only()).await;
    assert!(format!("{error:#}").contains("primary"), "{error}");
}

#[tokio::test]
async fn a_commit_sweeps_all_expired_rows_and_no_others() {
    SERVERS.postgres.create_bank("swept", "serializable").await;
    let bank = Bank::at("swept", true);
    bank.sql(
        "INSERT INTO lockruntime.commits (id, key, token, expires)
         SELECT sha256(n::text::bytea), n, 1, now() + CASE WHEN n = 0 THEN interval '1 hour' ELSE '-1 second' END
         FROM generate_series(0, 2500) n",
    )
    .await;
    // a row that somebody has locked doesn't stop the sweep
    let mut busy = bank.admin.begin().await.unwrap();
    let lock = sqlx::raw_sql("SELECT FROM lockruntime.commits WHERE key = '1' FOR UPDATE");
    lock.execute(&mut *busy).await.unwrap();
    assert_works(&bank, &bank.db).await;
    let left = format!(
        "ARRAY(SELECT key FROM lockruntime.commits ORDER BY 1) = '{{0,1,{}}}'",
        bank.record()
    );
    bank.until(&left).await;
    // a fence outlasts the longest lease
    bank.until("(SELECT max(expires) FROM lockruntime.commits) > now() + '23 hours 50 minutes'")
        .await;
}

/// What migration 1 stores must mean the same to every later version.
#[tokio::test]
async fn a_row_of_the_first_version_still_fences() {
    let bank = Bank::new();
    let id = "e1ecfe7d0010655033fe4ae7b47921328620f670d5653ce810609e1e5a851afa";
    bank.sql(&format!(
        "INSERT INTO lockruntime.commits (id, key, token, expires)
         VALUES (decode('{id}', 'hex'), 'lib_lock:app:prod:pinned:1', 9000000000000000000, '2999-01-01')"
    ))
    .await;
    let guard = bank.locks.lock("pinned:1").acquire().await.unwrap();
    assert!(bank.pay(&guard).await.unwrap_err().is_lost());
}

/// `CREATE INDEX IF NOT EXISTS` would wait for the payment, and all other keys behind it.
#[tokio::test]
async fn a_schema_that_is_applied_again_waits_for_no_payment() {
    SERVERS
        .postgres
        .create_bank("again", "repeatable read")
        .await;
    let bank = Bank::at("again", false);
    let guard = bank.guard().await;
    let open = bank.open(&guard, ROLE).await;
    let script = tests::lockctl::lockctl("", &["schema"]).out;
    bank.sql(&format!("SET lock_timeout = 1; {script}")).await;
    let (admin, url) = (bank.pool_of("postgres"), bank.url("postgres"));
    let both = async {
        (
            migrate(&admin).await.unwrap(),
            lockruntime::backend::postgres::migrate(&url).await.unwrap(),
        )
    };
    assert_eq!(timing::soon("they don't wait", both).await, (0, 0));
    // neither do the migrations that only have functions
    for migration in &MIGRATIONS[2..] {
        bank.sql(&format!("SET lock_timeout = 1; {}", migration.sql))
            .await;
    }
    open.end().await.unwrap();
}

#[tokio::test]
async fn without_migration_3_transactions_work_and_warn_once() {
    // the warning comes once for each address, so the server is this test's own
    let (postgres, bank) = (Postgres::start(&["fsync=off"]).await, Bank::new());
    let [owner, service] = ["postgres", ROLE].map(|role| postgres.url(role, "postgres"));
    execute(&owner, MIGRATIONS[0].sql).await;
    let db = Kind::Sqlx09.pool(&owner, 1);
    let words = format!(
        "127.0.0.1:{} is missing migration 3",
        postgres.server.port()
    );
    let warnings = || logs::warnings_about(&[&words]).len();
    assert_works(&bank, &db).await;
    assert_eq!(warnings(), 1);
    assert_works(&bank, &db).await;
    execute(
        &owner,
        "GRANT USAGE ON SCHEMA lockruntime TO app; GRANT SELECT ON lockruntime.migrations TO app",
    )
    .await;
    let read_only = format!("{owner}?options=-c%20default_transaction_read_only%3Don");
    for unable in [service, read_only].map(|url| bank.pool(&url, 1)) {
        assert_eq!(
            migrate(&unable).await.unwrap(),
            0,
            "the service still starts"
        );
    }
    assert_eq!(migrate(&db).await.unwrap(), MIGRATIONS.len() - 1);
    assert_eq!(warnings(), 1);
}
