//! How many connections a manager has, and what it does without some of them.

use lockruntime::{Finding, LockManager};
use tests::postgres::{DATABASE, ROLE, Sql, url};
use tests::{logs, timing};
use tokio::task::JoinSet;

use super::{POOLER, SERVER, assert_works, database, manager, waiter};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn five_thousand_waiters_use_as_many_connections_as_one() {
    let (url, mut sql) = database("crowd");
    let locks = manager(&url);
    let six = "(SELECT count(*) FROM pg_stat_activity WHERE datname = 'crowd' AND application_name = 'lockruntime') = 6";
    let guard = locks.lock("boleto:42").acquire().await.unwrap();
    let first = waiter(&locks, "boleto:42").await;
    sql.until(six);
    let mut others = JoinSet::new();
    // in steps, so that a slow machine has time for each
    for count in (500..=5_000).step_by(500) {
        while others.len() + 1 < count {
            let locks = locks.clone();
            let call = async move {
                locks
                    .lock("boleto:42")
                    .wait(super::LONG * 10)
                    .acquire()
                    .await
            };
            others.spawn(call);
        }
        sql.until(&format!(
            "(SELECT count(*) FROM lockruntime.waiters) = {count}"
        ));
    }
    sql.until(six);
    guard.release().await.unwrap();
    let _held = timing::soon("the first gets the lock", first)
        .await
        .unwrap();
    assert!(others.try_join_next().is_none());
}

async fn about_listen(locks: &LockManager) -> Vec<String> {
    let known = async {
        loop {
            let health = locks.health().await;
            if let Some(health) = health.ok().filter(|health| health.is_complete()) {
                let texts = health.findings.iter().map(Finding::to_string);
                return texts.filter(|text| text.contains("LISTEN")).collect();
            }
        }
    };
    timing::soon("the listener has a verdict", known).await
}

#[tokio::test]
async fn without_listen_heartbeats_find_the_lock_and_the_manager_says_so_once() {
    // a pooler of its own, because the warnings are counted by its address
    let pooler = SERVER.pooler(&[ROLE]);
    let pooled = format!("{}&env=deaf", url(&pooler.address(), DATABASE));
    let holder = manager(&format!("{pooled}&listen={}", SERVER.address()));
    let (deaf, content) = (manager(&pooled), manager(&format!("{pooled}&listen=no")));
    for locks in [&deaf, &content, &deaf] {
        let guard = holder.lock("boleto:42").acquire().await.unwrap();
        let next = waiter(locks, "boleto:42").await;
        guard.release().await.unwrap();
        let next = timing::soon("a heartbeat finds the lock", next).await;
        next.unwrap().release().await.unwrap();
    }
    assert!(
        about_listen(&deaf)
            .await
            .concat()
            .contains("listen=host:5432")
    );
    assert_eq!(
        [about_listen(&holder).await, about_listen(&content).await],
        [[""; 0]; 2]
    );
    assert!(!content.capabilities().handoff_messages);
    let warnings = logs::warnings_about(&[&pooler.address()]);
    let about_it = warnings
        .iter()
        .filter(|line| line.contains("LISTEN doesn't work"));
    assert_eq!(about_it.count(), 1, "{warnings:?}");
}

#[tokio::test]
async fn listen_takes_a_url_of_its_own() {
    let direct = format!(
        "postgres://postgres%40{}/{DATABASE}?application_name=ear",
        SERVER.address()
    );
    let locks = manager(&format!(
        "{}&listen={direct}",
        url(&POOLER.address(), DATABASE)
    ));
    assert_eq!(about_listen(&locks).await, [""; 0]);
    let listens = "EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'ear' AND usename = 'postgres')";
    SERVER.sql(DATABASE).until(listens);
}

#[tokio::test]
async fn one_connection_is_enough() {
    let mut sql = SERVER.sql(DATABASE);
    sql.run("CREATE ROLE modest LOGIN IN ROLE app CONNECTION LIMIT 1");
    assert_works(&manager(&format!(
        "{}&user=modest&listen=no",
        url(&SERVER.address(), DATABASE)
    )))
    .await;
}

/// A network that fails before the last bytes of a request leaves such a transaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_transaction_that_keeps_a_mutex_delays_no_other_key_and_is_ended() {
    let (url, mut sql) = database("stuck");
    let mut stuck = Sql::connect(SERVER.port(), ROLE, "stuck").unwrap();
    let pid: u32 = stuck.value("SELECT pg_backend_pid()");
    stuck.run("BEGIN; SELECT lockruntime.open_key(sha256('lib_lock:app:prod:boleto:42'), 0)");
    // nobody ends a transaction while its statement runs, so this one keeps the mutex until the test lets that statement finish
    sql.run("SELECT pg_advisory_lock(1)");
    stuck
        .send(b"Q", b"SELECT pg_advisory_xact_lock(1)\0")
        .unwrap();
    let is_there = format!("EXISTS (SELECT FROM pg_stat_activity WHERE pid = {pid})");
    sql.until(&format!("pg_backend_pid() = ANY (pg_blocking_pids({pid}))"));

    let locks = manager(&url);
    let own = locks.clone();
    let delayed = tokio::spawn(async move { own.lock("boleto:42").run(async || {}).await });
    sql.until(&format!(
        "EXISTS (SELECT FROM pg_stat_activity WHERE {pid} = ANY (pg_blocking_pids(pid)))"
    ));
    timing::soon("another key is free", assert_works(&locks)).await;
    assert!(!delayed.is_finished());
    assert_eq!(sql.run(&format!("SELECT {is_there}")), ["t"]);

    sql.run("SELECT pg_advisory_unlock(1)");
    let delayed = timing::soon("the key is free again", delayed).await;
    delayed.unwrap().unwrap();
    sql.until(&format!("NOT {is_there}"));
}
