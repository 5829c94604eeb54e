//! "An index that is built concurrently", with sqlx's migrator, and the locks in the same database.

use futures_util::future::join_all;
use lockruntime::distributed_lock;
use sqlx::{AssertSqlSafe, PgPool, SqlSafeStr};
use sqlx_core::migrate::{Migration, MigrationType, Migrator};
use tests::joined::Joined;
use tests::postgres::{self, DATABASE, PostgresServer, Sql};
use tests::timing;
use tokio::task::JoinSet;

use super::code::Failure;
use super::{find_code, patient};

const BUILD: &str =
    "FROM pg_stat_activity WHERE query LIKE 'CREATE INDEX%' AND wait_event_type = 'Lock'";

/// The lock's backend is in the same database, and can briefly wait for an advisory lock too.
const NEXT_MIGRATOR: &str = "FROM pg_stat_activity WHERE wait_event = 'advisory' \
                             AND query LIKE '%pg_advisory_lock(%'";

/// Returns the name of the page's index, or of a second one that a later release adds.
fn index_name(number: usize) -> &'static str {
    match number {
        1 => "orders_by_user",
        _ => "orders_by_day",
    }
}

/// Returns the page's inline code, for the last index of a release that has `count` of them.
fn find_code_for(count: usize, start: &str) -> String {
    find_code(start).replace(index_name(1), index_name(count))
}

/// The page's `migrate`, with the page's steps.
#[distributed_lock(key = "migrations", wait = "1h", endless = true)]
async fn migrate(pool: &PgPool, count: usize) -> Result<(), Failure> {
    let step = |number: usize| {
        let sql = AssertSqlSafe(find_code_for(number, "CREATE INDEX CONCURRENTLY "));
        let has_no_transaction = true;
        Migration::new(
            number.try_into().unwrap(),
            "index".into(),
            MigrationType::Simple,
            sql.into_sql_str(),
            has_no_transaction,
        )
    };
    let migrator = Migrator::with_migrations((1..=count).map(step).collect());
    Ok(migrator.run(pool).await?)
}

/// Starts an instance whose release has `count` indexes. An exit is imitated by dropping its pool.
async fn start_up(server: &PostgresServer, joined: &Joined, count: usize) -> Result<(), Failure> {
    let address = server.address();
    let locks = joined.watch(patient(&postgres::url(&address, DATABASE)));
    let locks = locks.build()?;
    let pool = PgPool::connect(&format!("postgres://postgres@{address}/{DATABASE}")).await?;
    // The migration must be `Send`. Dropping this set aborts it.
    let mut task = JoinSet::new();
    task.spawn(async move { locks.scope(migrate(&pool, count)).await });
    task.join_next().await.unwrap()?
}

/// Creates the table, and returns a session whose open transaction holds the build back.
fn start_writer(server: &PostgresServer) -> Sql {
    let mut writer = server.sql(DATABASE);
    writer.run("CREATE TABLE orders AS SELECT generate_series(1, 1000) AS user_id");
    writer.run("BEGIN; INSERT INTO orders VALUES (1)");
    writer
}

async fn until_found(server: &PostgresServer, rows: &str) {
    let mut sql = server.sql(DATABASE);
    let is_found = || !sql.run(&format!("SELECT pid {rows}")).is_empty();
    timing::until(rows, timing::timeout(), is_found).await;
}

fn is_index_valid(server: &PostgresServer, count: usize) -> bool {
    let name = index_name(count);
    let query = format!("SELECT indisvalid FROM pg_index WHERE indexrelid = '{name}'::regclass");
    server.sql(DATABASE).run(&query) == ["t"]
}

fn count_recorded(server: &PostgresServer) -> usize {
    let mut sql = server.sql(DATABASE);
    sql.value("SELECT count(*) FROM _sqlx_migrations")
}

/// Checks that every start fails with the page's error, until the page's step has been taken.
async fn check_recovery(server: &PostgresServer, count: usize) {
    let joined = Joined::default();
    let start_three = || join_all((0..3).map(|_| start_up(server, &joined, count)));
    for start in timing::soon("all fail", start_three()).await {
        let error = start.unwrap_err().to_string();
        let expected = find_code_for(count, "relation ");
        assert!(error.contains(&expected), "{error}");
    }
    assert_eq!(count_recorded(server), count - 1);

    server.sql(DATABASE).run(&find_code_for(count, "DROP "));
    let starts = timing::soon("all start", start_three()).await;
    assert!(starts.iter().all(Result::is_ok), "{starts:?}");
    assert!(is_index_valid(server, count));
    assert_eq!(count_recorded(server), count);
}

#[tokio::test]
async fn all_instances_start_although_they_wait_during_the_build() {
    let server = PostgresServer::start(&[]);
    let mut writer = start_writer(&server);
    let joined = Joined::default();
    let instances = join_all((0..3).map(|_| start_up(&server, &joined, 1)));
    let commit = async {
        until_found(&server, BUILD).await;
        joined.until(2).await;
        writer.run("COMMIT");
    };
    let (starts, ()) = timing::soon("all start", async { tokio::join!(instances, commit) }).await;
    assert!(starts.iter().all(Result::is_ok), "{starts:?}");
    assert!(is_index_valid(&server, 1));
}

#[tokio::test]
async fn no_index_whose_build_was_cut_off_is_recorded_until_it_is_dropped_and_built_again() {
    let server = PostgresServer::start(&[]);
    let mut writer = start_writer(&server);
    let joined = Joined::default();
    for (count, end) in [(1, "pg_terminate_backend"), (2, "pg_cancel_backend")] {
        let cut_off = async {
            until_found(&server, BUILD).await;
            let mut sql = server.sql(DATABASE);
            sql.run(&format!("SELECT {end}(pid) {BUILD}"));
        };
        let (first, ()) = tokio::join!(start_up(&server, &joined, count), cut_off);
        first.unwrap_err();
        writer.run("COMMIT");
        assert!(!is_index_valid(&server, count));
        check_recovery(&server, count).await;
        writer.run("BEGIN; INSERT INTO orders VALUES (1)");
    }
}

/// A crash is imitated: the instance is dropped, which closes its connection.
#[tokio::test]
async fn a_valid_index_of_a_crashed_instance_fails_each_start_until_it_is_dropped() {
    let server = PostgresServer::start(&[]);
    let mut writer = start_writer(&server);
    let joined = Joined::default();
    tokio::select! {
        early = start_up(&server, &joined, 1) => panic!("it didn't wait: {early:?}"),
        () = until_found(&server, BUILD) => {}
    }
    writer.run("COMMIT");
    let is_built = || is_index_valid(&server, 1);
    timing::until("the server finishes the build", timing::timeout(), is_built).await;
    check_recovery(&server, 1).await;
}

#[tokio::test]
async fn a_crashed_instances_build_that_deadlocks_with_the_next_start_is_not_recorded() {
    let server = PostgresServer::start(&[]);
    let mut writer = start_writer(&server);
    // As during a `VACUUM`, the build waits before it has created anything.
    writer.run("LOCK orders IN SHARE UPDATE EXCLUSIVE MODE");
    let joined = Joined::default();
    tokio::select! {
        early = start_up(&server, &joined, 1) => panic!("it didn't wait: {early:?}"),
        () = until_found(&server, BUILD) => {}
    }
    // Only the old session detects the deadlock, so its build fails and leaves an invalid index.
    let mut sql = server.sql(DATABASE);
    sql.run("ALTER ROLE postgres SET deadlock_timeout = '1h'");
    let commit = async {
        until_found(&server, NEXT_MIGRATOR).await;
        writer.run("COMMIT");
    };
    let next = async { tokio::join!(start_up(&server, &joined, 1), commit).0 };
    timing::soon("the next start fails", next)
        .await
        .unwrap_err();
    assert!(!is_index_valid(&server, 1));
    check_recovery(&server, 1).await;
}
