//! What the storage doesn't rely on: rows that were committed lazily, and sessions.

use std::collections::BTreeSet;

use tests::postgres::{ROLE, Sql, url};
use tests::timing;

use super::{SERVER, database, manager, waiter};

/// A crash may or may not lose these rows, so the test deletes them.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_ticket_that_the_server_has_lost_joins_the_queue_again() {
    let (url, mut sql) = database("forgetful");
    let (holder, other) = (manager(&url), manager(&url));
    let guard = holder.lock("boleto:42").acquire().await.unwrap();
    let next = waiter(&other, "boleto:42").await;
    sql.run(
        "SELECT lockruntime.open_key(id, lockruntime.clock() + 60000000) FROM lockruntime.waiters;
         DELETE FROM lockruntime.waiters; DELETE FROM lockruntime.presence",
    );
    sql.until("EXISTS (SELECT FROM lockruntime.waiters)");
    guard.release().await.unwrap();
    let next = timing::soon("it gets the lock", next).await;
    next.unwrap().release().await.unwrap();
}

/// A session's id, and what it keeps. PgBouncer itself sets the settings that are left out.
const KEPT: &str = "
    SELECT pg_backend_pid() || ':' || array_to_string(ARRAY(
        SELECT name FROM pg_settings WHERE source = 'session'
            AND name NOT IN ('application_name', 'client_encoding', 'DateStyle', 'TimeZone', 'standard_conforming_strings')
        UNION ALL SELECT statement FROM pg_prepared_statements
        UNION ALL SELECT pg_listening_channels()
        UNION ALL SELECT 'an advisory lock' FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()), ', ')";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn requests_leave_nothing_in_the_sessions_of_a_pooler() {
    let ((_, mut sql), pooler) = (database("stateless"), SERVER.pooler(&[ROLE]));
    let address = pooler.address();
    let url = format!("{}&listen=no", url(&address, "stateless"));
    let (holder, other) = (manager(&url), manager(&url));
    let guard = holder.lock("boleto:42").acquire().await.unwrap();
    let next = waiter(&other, "boleto:42").await;
    guard.extend(super::LONG * 2).await.unwrap();
    guard.release().await.unwrap();
    let next = timing::soon("a heartbeat finds the lock", next).await;
    next.unwrap().release().await.unwrap();

    let all = "SELECT pid FROM pg_stat_activity WHERE datname = 'stateless' AND usename = 'app'";
    let mut unseen = BTreeSet::from_iter(sql.run(all));
    assert!(!unseen.is_empty());
    let port = address.rsplit_once(':').unwrap().1.parse().unwrap();
    let mut client = Sql::connect(port, ROLE, "stateless").unwrap();
    // the pooler gives each statement to its next session
    let has_seen_all = || {
        let reply: String = client.value(KEPT);
        let (session, kept) = reply.split_once(':').unwrap();
        assert_eq!(kept, "");
        unseen.remove(session);
        unseen.is_empty()
    };
    timing::until("each session has replied", timing::timeout(), has_seen_all).await;
}
