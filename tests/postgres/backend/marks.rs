//! The names of marked keys, which only `lockruntime.locks` has, and the list that needs them.

use lockruntime::LockManager;
use tests::lockctl::lockctl;
use tests::postgres::Sql;

use super::{SERVER, database, manager};

/// Adds marks of another day for the keys `boleto:1` to `boleto:<count>`, whose rows have expired.
fn add_old_marks(sql: &mut Sql, count: usize) {
    sql.run(&format!(
        "WITH keys AS (
             SELECT ('lib_lock:app:prod:boleto:' || n)::bytea AS key FROM generate_series(1, {count}) n),
         names AS (INSERT INTO lockruntime.locks SELECT 1, 2, sha256(key), key FROM keys)
         INSERT INTO lockruntime.marks
         SELECT lockruntime.clock() + 86400000000, true, sha256(key), repeat('a', 32) FROM keys"
    ));
}

/// Adds a row that a sweep deletes after those of [`add_old_marks`].
fn add_dead_row(sql: &mut Sql) {
    sql.run("INSERT INTO lockruntime.locks VALUES (1, 3, sha256('dead'), 'dead')");
}

const IS_SWEPT: &str = "NOT EXISTS (SELECT FROM lockruntime.locks WHERE key = 'dead')";
const EXTENDED: &str =
    "(SELECT count(*) FROM lockruntime.locks l JOIN lockruntime.marks m USING (id, expires))";

/// A manager sweeps after its first lock.
async fn start_sweeping(url: &str) -> LockManager {
    let locks = manager(&format!("{url}&app=app&env=prod"));
    locks.lock("sweeper").run(async || {}).await.unwrap();
    locks
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_name_lasts_as_long_as_its_mark_however_many_there_are() {
    let (url, mut sql) = database("named");
    add_old_marks(&mut sql, 2_500);
    // A whole page needs no extension, and the search must go on after it.
    sql.run(
        "UPDATE lockruntime.locks l SET expires = m.expires
         FROM (SELECT * FROM lockruntime.marks ORDER BY id LIMIT 1200) m WHERE m.id = l.id",
    );
    add_dead_row(&mut sql);
    let locks = start_sweeping(&url).await;
    sql.until(IS_SWEPT);
    assert_eq!(sql.value::<usize>(&format!("SELECT {EXTENDED}")), 2_500);
    let list = locks.list_interrupted("*").await.unwrap();
    assert_eq!((list.keys.len(), list.gaps.len()), (2_500, 0));
    assert!(list.keys.is_sorted_by_key(|entry| &entry.key));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_sweep_does_not_wait_for_the_row_of_a_marked_key() {
    let (url, mut sql) = database("row_locked");
    add_old_marks(&mut sql, 3);
    sql.run("UPDATE lockruntime.locks SET expires = lockruntime.clock() + 7200000000");
    add_dead_row(&mut sql);
    let mut other = SERVER.sql("row_locked");
    other.run("BEGIN; SELECT FROM lockruntime.locks WHERE key LIKE '%boleto:1' FOR UPDATE");
    let _sweeper = start_sweeping(&url).await;
    sql.until(IS_SWEPT);
    assert_eq!(sql.value::<usize>(&format!("SELECT {EXTENDED}")), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_sweep_is_postponed_if_it_could_delete_a_name_that_was_skipped() {
    let (url, mut sql) = database("postponed");
    add_old_marks(&mut sql, 3);
    add_dead_row(&mut sql);
    let mut other = SERVER.sql("postponed");
    other.run(
        "SELECT pg_advisory_lock(1819239275, lockruntime.mutex(id))
         FROM lockruntime.locks WHERE key LIKE '%boleto:1'",
    );
    let locks = start_sweeping(&format!("{url}&connections=1")).await;
    sql.until(&format!("{EXTENDED} = 2"));
    // These requests share a connection with the sweep, so they would come after it.
    for _ in 0..3 {
        locks.lock("later").run(async || {}).await.unwrap();
    }
    assert_eq!(sql.run(&format!("SELECT {IS_SWEPT}")), ["f"]);

    other.run("SELECT pg_advisory_unlock_all()");
    let locks = start_sweeping(&url).await;
    sql.until(IS_SWEPT);
    assert_eq!(locks.list_interrupted("*").await.unwrap().keys.len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_row_of_a_running_attempt_is_only_extended_when_it_is_due() {
    let (url, mut sql) = database("running");
    add_old_marks(&mut sql, 2);
    sql.run(
        "UPDATE lockruntime.marks SET ended = false;
         INSERT INTO lockruntime.holders SELECT 1, expires, 1, 0, id, ticket, '' FROM lockruntime.marks;
         UPDATE lockruntime.locks SET expires = lockruntime.clock() + 7200000000
         WHERE key LIKE '%boleto:1'",
    );
    add_dead_row(&mut sql);
    let _sweeper = start_sweeping(&url).await;
    sql.until(IS_SWEPT);
    let extended = sql.run(
        "SELECT convert_from(key, 'UTF8')
         FROM lockruntime.locks JOIN lockruntime.marks USING (id, expires)",
    );
    assert_eq!(extended, ["lib_lock:app:prod:boleto:2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_mark_whose_name_is_lost_is_a_gap_until_the_next_call() {
    let (url, mut sql) = database("nameless");
    let url = format!("{url}&app=app&env=prod");
    add_old_marks(&mut sql, 3);
    sql.run(
        "DELETE FROM lockruntime.locks WHERE key NOT LIKE '%boleto:1';
         INSERT INTO lockruntime.results VALUES (9e18, 9e18, 0, sha256('lib_lock:app:prod:boleto:3'), '');
         CREATE ROLE auditor LOGIN;
         GRANT USAGE ON SCHEMA lockruntime TO auditor;
         GRANT SELECT ON ALL TABLES IN SCHEMA lockruntime TO auditor",
    );
    let read_only = format!("{url}&user=auditor");
    let list = manager(&read_only).list_interrupted("*").await.unwrap();
    assert_eq!(list.keys.len(), 1);
    assert!(list.gaps[0].contains("names of 1 marked keys"), "{list:?}");
    let output = lockctl(&read_only, &["ls", "--interrupted"]);
    assert_eq!(output.code, 1, "{output:?}");
    assert!(output.out.contains("boleto:1") && output.complaints.contains("incomplete"));

    let locks = manager(&url);
    locks.lock("boleto:2").run(async || {}).await.unwrap();
    let list = locks.list_interrupted("*").await.unwrap();
    assert_eq!((list.keys.len(), list.gaps.len()), (2, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn lists_do_not_read_the_rows_of_other_results() {
    let (url, mut sql) = database("cheap");
    add_old_marks(&mut sql, 3);
    sql.run(
        "INSERT INTO lockruntime.results SELECT 9e18, 9e18, 0, sha256(n::text::bytea), '' FROM generate_series(1, 20000) n;
         INSERT INTO lockruntime.locks SELECT 1, 9e18, id, 'paid' FROM lockruntime.results",
    );
    let locks = manager(&format!("{url}&app=app&env=prod"));
    assert_eq!(locks.list("*").await.unwrap().locks, []);
    assert_eq!(locks.list_interrupted("*").await.unwrap().keys.len(), 3);
    // A server process reports its counts when it ends, at the latest.
    drop(locks);
    sql.until(
        "NOT EXISTS (SELECT FROM pg_stat_activity
                     WHERE datname = 'cheap' AND backend_type = 'client backend' AND pid <> pg_backend_pid())",
    );
    let tables = "FROM pg_stat_user_tables WHERE relname IN ('locks', 'results')";
    sql.until(&format!("(SELECT sum(idx_tup_fetch) {tables}) >= 3"));
    let read: u64 = sql.value(&format!(
        "SELECT sum(seq_tup_read + idx_tup_fetch) {tables}"
    ));
    // The second insert above reads each result once.
    assert!(read < 21_000, "{read}");
}
