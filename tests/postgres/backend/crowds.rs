//! Keys with so many holders that their number is kept in `lockruntime.locks`.

use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::schema::MIGRATIONS;
use lockruntime::{LockError, LockGuard, LockManager};
use tests::postgres::Sql;
use tests::timing;

use super::{database, manager, waiter};

const PERMITS: u32 = 40;

async fn try_permit(locks: &LockManager) -> Result<LockGuard, LockError> {
    locks.lock("export").permits(PERMITS).try_acquire().await
}

/// Takes all permits that are free.
async fn take_rest(locks: &LockManager) -> Vec<LockGuard> {
    let tries = join_all((0..=PERMITS).map(|_| try_permit(locks))).await;
    let is_busy = |error: &LockError| assert!(error.is_busy(), "{error:#}");
    tries
        .into_iter()
        .flat_map(|it| it.inspect_err(is_busy))
        .collect()
}

async fn release_all(guards: impl Iterator<Item = LockGuard>) {
    for released in join_all(guards.map(LockGuard::release)).await {
        released.unwrap();
    }
}

/// A request for a permit, as an instance of the last release sends it.
fn old_permit(sql: &mut Sql, ticket: u32) -> String {
    sql.value(&format!(
        "SELECT outcome FROM lockruntime.locks, lockruntime.acquire(1000000, ARRAY[id], ARRAY[key], ARRAY[md5('{ticket}')],
             '{{9000000000000000}}', '{{f}}', '{{{PERMITS}}}', '{{600000000}}', '{{1}}', '{{NULL}}', '{{f}}', '{{NULL}}', '{{NULL}}', '{{c}}', '{{c}}')"
    ))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_crowd_has_exactly_its_permits() {
    let (url, mut sql) = database("crowd_exact");
    let locks = manager(&url);
    let mut held = take_rest(&locks).await;
    assert_eq!(held.len(), 40);
    // The crowd stays, shrinks to a few holders, and ends.
    for count in [1, 7, 35, 40] {
        release_all(held.drain(..count)).await;
        held.extend(take_rest(&locks).await);
        assert_eq!(held.len(), 40, "after {count} releases");
    }
    release_all(held.drain(..1)).await;
    assert_eq!(old_permit(&mut sql, 1), "held");
    assert_eq!(old_permit(&mut sql, 2), "busy");
    sql.run(
        "SELECT FROM lockruntime.locks, lockruntime.release(
             1000000, ARRAY[id], ARRAY[md5('1')], '{f}', '{f}', '{NULL}', '{NULL}', '{NULL}', '{NULL}')",
    );
    assert_eq!(take_rest(&locks).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn exclusive_holders_after_a_crowd_cost_it_no_permit() {
    let (url, _) = database("crowd_interrupted");
    let locks = manager(&url);
    let held = take_rest(&locks).await;
    // Both get the lock by a handoff, so the key is never free in between.
    let exclusive = waiter(&locks, "export").await;
    release_all(held.into_iter()).await;
    let exclusive = timing::soon("it enters", exclusive).await.unwrap();
    let hand_off = async {
        let waits = || async { !locks.snapshot("export").await.unwrap().waiting.is_empty() };
        timing::until_async("the permit waits", waits).await;
        exclusive.release().await.unwrap();
    };
    let (first, ()) = tokio::join!(locks.lock("export").permits(PERMITS).acquire(), hand_off);
    let _first = first.unwrap();
    assert_eq!(take_rest(&locks).await.len(), 39);
}

/// A request that is under way while the migration commits ends in those functions.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn permits_hold_beside_the_functions_of_the_older_migrations() {
    let (url, mut sql) = database("crowd_reverted");
    let locks = manager(&url);
    let mut held = take_rest(&locks).await;
    assert_eq!(held.len(), 40);
    release_all(held.drain(..3)).await;
    for migration in &MIGRATIONS[1..4] {
        sql.run(migration.sql);
    }
    assert_eq!([1, 2].map(|it| old_permit(&mut sql, it)), ["held"; 2]);
    sql.run(MIGRATIONS[4].sql);
    assert_eq!(take_rest(&locks).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_permit_of_a_crowd_is_free_after_its_min_hold() {
    let (url, mut sql) = database("crowd_kept");
    let locks = manager(&url);
    let mut held = take_rest(&locks).await;
    release_all(held.drain(..1)).await;
    let other = manager(&url);
    let kept = other.lock("export").permits(PERMITS);
    kept.min_hold(Duration::from_secs(2))
        .run(async || {})
        .await
        .unwrap();
    // Otherwise it would release the permit again when that time is over.
    other.shutdown(timing::timeout()).await;
    // A request reads a few holders itself, so move this one behind them.
    sql.run("UPDATE lockruntime.holders SET ticket = repeat('f', 32) WHERE until = (SELECT min(until) FROM lockruntime.holders)");
    sql.until("(SELECT count(*) FROM lockruntime.holders WHERE until > lockruntime.clock()) = 39");
    assert_eq!(take_rest(&locks).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_writer_waits_for_the_last_reader_of_a_crowd() {
    let (url, _) = database("crowd_reads");
    let locks = manager(&url);
    let readers = join_all((0..40).map(|_| locks.lock("doc").read().acquire())).await;
    let mut readers: Vec<_> = readers.into_iter().map(Result::unwrap).collect();
    let writer = waiter(&locks, "doc").await;
    release_all(readers.drain(1..)).await;
    assert_eq!(locks.snapshot("doc").await.unwrap().waiting.len(), 1);
    release_all(readers.into_iter()).await;
    let _writer = timing::soon("the writer enters", writer).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_request_reads_no_more_rows_in_a_larger_crowd() {
    let (url, mut sql) = database("crowd_cost");
    let locks = manager(&url);
    let _first = try_permit(&locks).await.unwrap();
    let mut rows_read = |holders: u32| {
        sql.run(&format!(
            "BEGIN; INSERT INTO lockruntime.holders
             SELECT token, until, lease, sharing, id, md5(n || 'th'), caller FROM lockruntime.holders, generate_series(1, {holders}) n;
             UPDATE lockruntime.locks SET last = last + 1"
        ));
        let read = "SELECT pg_stat_get_xact_tuples_returned('lockruntime.holders_pkey'::regclass)";
        assert_eq!(old_permit(&mut sql, 1), "busy");
        let before: u32 = sql.value(read);
        assert_eq!(old_permit(&mut sql, 2), "busy");
        let after: u32 = sql.value(read);
        sql.run("ROLLBACK");
        sql.run("VACUUM lockruntime.holders");
        after - before
    };
    let (small, large) = (rows_read(100), rows_read(10_000));
    assert!(small > 0 && large == small, "{small} {large}");
}
