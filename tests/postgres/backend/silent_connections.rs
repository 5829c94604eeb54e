//! A connection without replies: who finds out whether it is dead, and how many logins that takes.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use lockruntime::LockManager;
use tests::fault::{Flow, Proxy, Request, Trap};
use tests::postgres::{DATABASE, PostgresServer, Sql, url};
use tests::wire::Verb;
use tests::{silence, timing};

use super::{LONG, SERVER, assert_works, builder, database, manager};

fn is_acquire(request: &Request) -> bool {
    Verb::of(request) == Some(Verb::Acquire)
}

/// Whether this is the first statement after a login.
fn follows_a_login(request: &Request) -> bool {
    request.arguments().concat().contains("version()")
}

/// Waits until a manager has all its connections to this database, and returns their processes.
fn processes(sql: &mut Sql, name: &str, count: usize) -> String {
    let own = format!("FROM pg_stat_activity WHERE datname = '{name}' AND usename = 'app'");
    let ready = format!(
        "{own} AND state = 'idle' AND query LIKE ANY ('{{%clock_timestamp%,%lockruntime%}}')"
    );
    sql.until(&format!("(SELECT count(*) {ready}) = {count}"));
    sql.value(&format!("SELECT string_agg(pid::text, ',') {own}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stall_is_only_an_outage_after_a_spare_could_have_timed_out() {
    let proxy = Proxy::before(&SERVER.address());
    // The listener sends statements of its own, and so does the sweeper after the first lock.
    let options = "listen=no&connect_timeout=2";
    let url = format!("{}&{options}", url(&proxy.address(), DATABASE));
    let inspect = async |locks: &LockManager| {
        let is_connected = || async { locks.snapshot("boleto:42").await.is_ok() };
        timing::until_async("it has connected", is_connected).await;
    };
    let took = silence::time_to_report_a_stall(builder(&url), &proxy, inspect).await;
    assert!(took >= Duration::from_secs(5 + 2), "{took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_late_renewal_is_reported() {
    let (_, mut sql) = database("late");
    let proxy = Proxy::before(&SERVER.address());
    let url = format!("{}&listen=no", url(&proxy.address(), "late"));
    let (backend, renewal) = silence::hold(&url).await;
    // Without a free connection, the renewal would be dropped in the queue.
    processes(&mut sql, "late", 5);
    silence::report_a_late_renewal(&*backend, &renewal, &[proxy]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_renewal_that_times_out_in_the_queue_is_dropped() {
    let proxy = Proxy::before(&SERVER.address());
    let url = format!(
        "{}&connections=1&listen=no",
        url(&proxy.address(), DATABASE)
    );
    let (backend, renewal) = silence::hold(&url).await;
    proxy.flow(Flow::Hold, Flow::Hold);
    // These take the two connections.
    for _ in 0..2 {
        silence::time_out(&*backend, &renewal).await;
    }
    let mut replies = silence::time_out(&*backend, &renewal).await;
    proxy.heal();
    let late = timing::soon("it ends", replies.recv()).await;
    assert!(late.is_none(), "{late:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_living_connection_finds_a_dead_one_while_new_ones_are_refused() {
    let (_, mut sql) = database("no_room");
    let proxy = Proxy::before(&SERVER.address());
    let url = format!("{}&listen=no", url(&proxy.address(), "no_room"));
    let locks = builder(&url).lease(LONG * 60).build().unwrap();
    assert_works(&locks).await;
    processes(&mut sql, "no_room", 5);
    sql.run("ALTER DATABASE no_room CONNECTION LIMIT 0");

    for verb in [Verb::Acquire, Verb::Release] {
        let lost = proxy.swallow_reply(move |request| Verb::of(request) == Some(verb), None);
        timing::soon("the call ends", assert_works(&locks)).await;
        assert!(lost.is_sprung());
    }
}

/// Like a paused PgBouncer, the proxy accepts logins, but no statement gets its reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn spares_that_log_in_come_one_by_one_and_no_silent_connection_is_dropped() {
    let (_, mut sql) = database("paused");
    let proxy = Proxy::before(&SERVER.address());
    let options = "listen=no&connect_timeout=2";
    let locks = manager(&format!("{}&{options}", url(&proxy.address(), "paused")));
    let guard = locks.lock("boleto:42").acquire().await.unwrap();
    let before = processes(&mut sql, "paused", 5);

    let start = Instant::now();
    let logins = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&logins);
    proxy.swallow_requests(move |request| {
        if follows_a_login(request) {
            seen.lock().unwrap().push(start.elapsed());
        }
        false
    });
    let is_statement = |request: &Request| !request.arguments().concat().is_empty();
    let _lost: Vec<Trap> = (0..40)
        .map(|_| proxy.swallow_reply(is_statement, None))
        .collect();
    let has_three = || logins.lock().unwrap().len() >= 3;
    tokio::select! {
        renewed = guard.extend(LONG) => panic!("{renewed:?}"),
        _ = timing::until("three spares log in", timing::timeout(), has_three) => {}
    }

    // Each times out after 2 s, and the pauses are 1 and 2 s.
    let logins = logins.lock().unwrap().clone();
    assert!(logins[1] >= Duration::from_secs(3), "{logins:?}");
    assert!(logins[2] >= Duration::from_secs(7), "{logins:?}");
    let left = format!("SELECT count(*) FROM pg_stat_activity WHERE pid IN ({before})");
    assert_eq!(sql.value::<u32>(&left), 5);
}

/// A failover can end the hang at any moment, and only a spare would find the new primary.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_pause_does_not_grow_after_spares_that_are_answered() {
    let server = PostgresServer::start(&[]);
    let proxy = Proxy::before(&server.address());
    let url = format!("{}&listen=no", url(&proxy.address(), DATABASE));
    let locks = builder(&url).lease(LONG * 60).build().unwrap();
    assert_works(&locks).await;
    processes(&mut server.sql("postgres"), DATABASE, 5);
    server.set("synchronous_standby_names", "absent");

    let logins = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&logins);
    proxy.swallow_requests(move |request| {
        if follows_a_login(request) {
            seen.lock().unwrap().push(Instant::now());
        }
        false
    });
    // Doubled pauses would last at least 4 s from the third on. One shorter pause is enough, so a
    // busy machine only makes this take longer.
    let has_short_pause = || {
        let logins = logins.lock().unwrap();
        let mut pauses = logins.windows(2).map(|pair| pair[1] - pair[0]).skip(2);
        pauses.any(|pause| pause < Duration::from_secs(4))
    };
    tokio::select! {
        granted = locks.lock("boleto:42").acquire() => panic!("{granted:?}"),
        _ = timing::until("a later pause is short", timing::timeout(), has_short_pause) => {}
    }
}

/// The old primary has lost its synchronous replica, but still answers the probes.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_spare_finds_the_new_primary_while_commits_hang_on_the_old_one() {
    let old = PostgresServer::start(&[]);
    let proxy = Proxy::before(&old.address());
    let url = format!("{}&listen=no", url(&proxy.address(), DATABASE));
    let locks = builder(&url).lease(LONG * 60).build().unwrap();
    assert_works(&locks).await;
    let mut sql = old.sql("postgres");
    processes(&mut sql, DATABASE, 5);
    old.set("synchronous_standby_names", "absent");
    proxy.lead_to(&SERVER.address());

    timing::soon("a call gets its lock", assert_works(&locks)).await;
    sql.until("EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')");
}

/// The server doesn't show a statement that it is still receiving, as if its reply were lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_large_result_gets_time_to_share_a_slow_link() {
    let proxy = Proxy::before(&SERVER.address());
    let locks = manager(&url(&proxy.address(), DATABASE));
    assert_works(&locks).await;
    let start = Instant::now();
    proxy.swallow_reply(|request| Verb::of(request) == Some(Verb::Release), None);
    let once = locks
        .lock("boleto:large")
        .once(LONG)
        .on_interrupted(lockruntime::OnInterrupted::Run);
    let pay = once.run(async || Ok::<_, ()>("x".repeat(250_000)));
    timing::soon("it is stored", pay).await.unwrap().unwrap();
    // Beside two more of its size, the result takes this long at 250 kB/s.
    assert!(start.elapsed() >= Duration::from_secs(3));
}

/// Such a manager can't tell a slow commit from a dead connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_statement_that_the_server_does_not_show_gets_two_seconds() {
    let causes = [
        (
            "blind",
            "REVOKE EXECUTE ON FUNCTION pg_stat_get_activity FROM PUBLIC",
        ),
        (
            "untracked",
            "ALTER DATABASE untracked SET track_activities = off",
        ),
    ];
    for (name, cause) in causes {
        database(name).1.run(cause);
        let proxy = Proxy::before(&SERVER.address());
        let locks = manager(&url(&proxy.address(), name));
        assert_works(&locks).await;
        let start = Instant::now();
        proxy.swallow_reply(is_acquire, None);
        timing::soon("the call ends", assert_works(&locks)).await;
        assert!(start.elapsed() >= Duration::from_secs(2), "{name}");
    }
}

/// The probes are as late as the statement that they ask about.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn probes_end_with_their_cause_on_a_slow_network() {
    let (_, mut sql) = database("probed");
    let proxy = Proxy::before(&SERVER.address());
    let locks = manager(&format!("{}&listen=no", url(&proxy.address(), "probed")));
    assert_works(&locks).await;
    processes(&mut sql, "probed", 5);
    proxy.delay(Duration::from_millis(400));
    assert_works(&locks).await;

    let last_probe = Arc::new(Mutex::new(Instant::now()));
    let seen = Arc::clone(&last_probe);
    proxy.swallow_requests(move |request| {
        if request.arguments().concat().contains("AS working") {
            *seen.lock().unwrap() = Instant::now();
        }
        false
    });
    let have_ended = || last_probe.lock().unwrap().elapsed() >= Duration::from_secs(3);
    timing::until("the probes end", timing::timeout(), have_ended).await;
}
