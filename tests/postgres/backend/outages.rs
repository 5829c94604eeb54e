//! Errors that last for a while, and cost neither a result nor the manager.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::{BackendErrorKind, LockManager};
use tests::fault::{Flow, Proxy};
use tests::postgres::{DATABASE, url};
use tests::timing;
use tests::wire::Verb;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::{
    LONG, SERVER, assert_says, assert_works, builder, database, imitate, manager, refusal, waiter,
};

/// Refuses each login with this SQLSTATE, as a provider's proxy does while its server is away. Returns its address.
async fn refusing_proxy(code: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let fields = format!("SFATAL\0C{code}\0Mno compute node\0\0");
    let length = u32::try_from(fields.len() + 4).unwrap().to_be_bytes();
    let error = [b"E", &length[..], fields.as_bytes()].concat();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            drop(client.read(&mut [0; 1_024]).await);
            drop(client.write_all(&error).await);
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_call_waits_through_logins_that_are_refused_with_an_unknown_code() {
    let refuses = refusing_proxy("XX000").await;
    let refused = refusal(builder(&url(&refuses, DATABASE))).await;
    assert_says(&refused, BackendErrorKind::NotReady, "no compute node");

    let proxy = Proxy::before(&SERVER.address());
    proxy.lead_to(&refuses);
    let locks = manager(&url(&proxy.address(), DATABASE));
    tokio::join!(assert_works(&locks), async {
        let error = locks.snapshot("any").await.unwrap_err();
        assert!(error.is_safe_to_retry(), "{error}");
        proxy.heal();
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn timeouts_follow_a_network_that_becomes_slower() {
    let proxy = Proxy::before(&SERVER.address());
    let locks = manager(&url(&proxy.address(), DATABASE));
    tests::calls::outlast_a_slower_network(&locks, &[proxy]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lock_survives_a_silent_drop_after_a_slow_period() {
    let proxy = Proxy::before(&SERVER.address());
    let locks = manager(&url(&proxy.address(), DATABASE));
    tests::calls::connect(&locks).await;
    tests::calls::outlast_a_silent_drop_after_a_slow_period(&locks, &[proxy]).await;
}

async fn pay(locks: &LockManager, receipt: u32, meanwhile: impl FnOnce()) -> u32 {
    let call = locks
        .lock("boleto:42")
        .once(LONG * 10)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(async || {
            meanwhile();
            Ok::<_, ()>(receipt)
        });
    call.await.unwrap().unwrap().value
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_result_outlasts_its_lease_whatever_error_its_release_gets() {
    // the database, where the outage's statements run, and those that begin and end it
    let outages = [
        (
            "closed",
            "postgres",
            "ALTER DATABASE closed ALLOW_CONNECTIONS false",
            "ALTER DATABASE closed ALLOW_CONNECTIONS true",
        ),
        (
            "revoked",
            "revoked",
            "REVOKE INSERT ON lockruntime.results FROM app",
            "GRANT INSERT ON lockruntime.results TO app",
        ),
        (
            "renamed",
            "renamed",
            "ALTER SCHEMA lockruntime RENAME TO away",
            "ALTER SCHEMA away RENAME TO lockruntime",
        ),
    ];
    let prepared = outages.map(|outage| (outage, database(outage.0)));
    let each = prepared.map(async |((name, at, begin, end), (url, mut sql))| {
        let locks = builder(&url).lease(timing::lease());
        let locks = (locks.heartbeat(timing::heartbeat()))
            .presence_timeout(timing::presence())
            .release_timeout(timing::millis(100));
        let (locks, mut admin) = (locks.build().unwrap(), SERVER.sql(at));
        let outage = || {
            admin.run(begin);
            admin.run(&format!(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{name}' AND usename = 'app'"
            ));
        };
        assert_eq!(pay(&locks, 1, outage).await, 1);
        timing::pass(timing::lease() * 3).await;
        admin.run(end);
        sql.until("EXISTS (SELECT FROM lockruntime.results)");
        assert_eq!(pay(&manager(&url), 2, || ()).await, 1, "{name}");
    });
    join_all(each).await;
}

/// The server fails the commit of a transaction whose message doesn't fit into the queue. Before version 17 that queue has 8 GB, so
/// the test imitates a full one.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_message_that_cannot_be_sent_fails_no_request() {
    let full = "
        CREATE FUNCTION pg_notification_queue_usage() RETURNS float8 RETURN 1;
        CREATE TABLE queue (message integer UNIQUE DEFERRABLE INITIALLY DEFERRED);
        GRANT ALL ON queue TO PUBLIC;
        CREATE FUNCTION pg_notify(text, text) RETURNS void LANGUAGE sql AS 'INSERT INTO queue VALUES (1), (1)'";
    let forbidden = "REVOKE EXECUTE ON FUNCTION pg_notify FROM PUBLIC";
    for (name, cause) in [("full_queue", full), ("no_notify", forbidden)] {
        let url = imitate(name, cause);
        let (holder, other) = (manager(&url), manager(&url));
        let guard = holder.lock("boleto:42").acquire().await.unwrap();
        let next = waiter(&other, "boleto:42").await;
        guard.release().await.unwrap();
        let next = timing::soon("a heartbeat finds the lock", next).await;
        next.unwrap().release().await.unwrap();

        let mut sql = SERVER.sql(name);
        let (own, mut second) = (other.clone(), None);
        let another_waits = || {
            second = Some(tokio::spawn(async move { pay(&own, 2, || ()).await }));
            sql.until("EXISTS (SELECT FROM lockruntime.waiters)");
        };
        assert_eq!(pay(&holder, 1, another_waits).await, 1);
        let second = timing::soon("a heartbeat finds the result", second.unwrap()).await;
        assert_eq!(second.unwrap(), 1, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_manager_that_may_not_read_the_servers_activity_reconnects() {
    let (url, mut sql) = database("hidden");
    sql.run(
        "REVOKE SELECT ON pg_stat_activity FROM PUBLIC; REVOKE EXECUTE ON FUNCTION pg_stat_get_activity FROM PUBLIC",
    );
    let locks = manager(&format!("{url}&connections=1&listen=no"));
    let own = "FROM pg_stat_activity WHERE datname = 'hidden' AND usename = 'app'";
    assert_works(&locks).await;
    sql.until(&format!("(SELECT count(*) {own}) = 2"));
    sql.run(&format!("SELECT pg_terminate_backend(pid, 60000) {own}"));
    assert_works(&locks).await;
}

/// The network stalls during a call's acquire request, and again during its release.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stall_repeats_no_request() {
    let proxy = Proxy::before(&SERVER.address());
    let locks = manager(&url(&proxy.address(), DATABASE));
    assert_works(&locks).await;
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    proxy.swallow_requests(move |request| {
        seen.lock().unwrap().extend(Verb::of(request));
        false
    });
    let stall = async || {
        timing::pass(Duration::from_secs(3)).await;
        proxy.flow(Flow::Pass, Flow::Pass);
    };

    proxy.flow(Flow::Hold, Flow::Hold);
    let (guard, ()) = tokio::join!(locks.lock("boleto:stalled").acquire(), stall());
    proxy.flow(Flow::Hold, Flow::Hold);
    let (released, ()) = tokio::join!(guard.unwrap().release(), stall());

    released.unwrap();
    locks.shutdown(LONG).await;
    assert_eq!(*requests.lock().unwrap(), [Verb::Acquire, Verb::Release]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn dead_connections_are_replaced_even_if_nothing_is_at_stake() {
    let proxy = Proxy::before(&SERVER.address());
    let builder = builder(&url(&proxy.address(), DATABASE));
    let locks = builder.lease(LONG * 60).wait(LONG * 60).build().unwrap();
    assert_works(&locks).await;
    proxy.forget(None);
    timing::soon("a call gets its lock", assert_works(&locks)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_waiting_call_shortens_the_pause_before_a_reconnection() {
    let proxy = Proxy::before(&SERVER.address());
    proxy.lead_to(&refusing_proxy("57P03").await);
    let logins = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&logins);
    let _trap = proxy.swallow_requests(move |_| {
        noted.lock().unwrap().push(std::time::Instant::now());
        false
    });
    let locks = manager(&(url(&proxy.address(), DATABASE) + "&listen=no"));
    let count = || logins.lock().unwrap().len();
    // The pauses have reached their second by then.
    timing::until("it keeps trying", timing::timeout(), || count() >= 9).await;
    // Without the shorter pause, no gap could be below a second, however fast the machine is.
    let has_short_gap = || async {
        drop(locks.snapshot("any").await);
        let logins = logins.lock().unwrap();
        let mut gaps = logins.array_windows().skip(8).map(|[a, b]| *b - *a);
        gaps.any(|gap| gap < Duration::from_millis(900))
    };
    timing::until_async("it tries sooner", has_short_gap).await;
    let logins = logins.lock().unwrap();
    let mut gaps = logins.array_windows().skip(8).map(|[a, b]| *b - *a);
    assert!(gaps.all(|gap| gap >= Duration::from_millis(200)));
}
