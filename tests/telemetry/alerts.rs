//! What the alert rules rely on: their gauges, their links, and the manual's idle leader.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lockruntime::Event;
use lockruntime::testing::TestLocks;
use tests::masters::Masters;
use tests::page::Page;
use tests::{RedisServer, calls, meters, timing};
use tokio::time::sleep;

const DOCS: &str = include_str!("../../lockruntime/src/docs/monitoring.md");
const ALERTS: &str = include_str!("../../examples/ops/prometheus-alerts.yml");
const INHIBITION: &str = include_str!("../../examples/ops/alertmanager-inhibit.yml");
const MINUTE: Duration = Duration::from_secs(60);

/// The stuck holds and the stuck waits.
fn read_stuck(name: &str, template: &str) -> [f64; 2] {
    let template = format!("template=\"{template}\"");
    ["what=\"hold\"", "what=\"wait\""].map(|what| meters::value(name, &[&template, what]))
}

#[tokio::test(start_paused = true)]
async fn the_gauge_adds_up_the_stuck_calls_of_all_managers_until_each_has_ended() {
    meters::count();
    let first = TestLocks::new();
    let second = first.another_process();
    let start = |process: &TestLocks, key: &'static str, limit: Duration| {
        let locks = process.manager().clone();
        tokio::spawn(async move {
            let request = locks
                .lock(lockruntime::raw(key).template("stuck:sum"))
                .wait(limit);
            request.max_hold(limit).run(pending::<()>).await
        })
    };
    let read = || read_stuck("lockruntime_stuck_calls", "stuck:sum");
    let request = first
        .manager()
        .lock(lockruntime::raw("a").template("stuck:sum"));
    let guard = request.acquire().await.unwrap();
    let capped = start(&second, "b", MINUTE * 40);
    let expiring = start(&first, "a", MINUTE * 30);
    let dropped = start(&second, "a", MINUTE * 90);
    let granted = start(&second, "b", MINUTE * 90);
    sleep(MINUTE * 4).await;
    assert_eq!(read(), [0.0, 0.0]);
    sleep(MINUTE * 20).await;
    assert_eq!(read(), [2.0, 3.0]);
    let events = read_stuck("lockruntime_stuck_total", "stuck:sum");
    assert_eq!(events, [2.0, 3.0], "each call has one event");

    expiring.await.unwrap().unwrap_err();
    dropped.abort();
    sleep(MINUTE).await;
    assert_eq!(read(), [2.0, 1.0]);
    guard.release().await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(read(), [1.0, 1.0], "the first manager has no call left");
    capped.await.unwrap().unwrap_err();
    sleep(MINUTE).await;
    assert_eq!(read(), [0.0, 0.0], "the waiter has only just got its lock");
    sleep(MINUTE * 5).await;
    assert_eq!(read(), [1.0, 0.0]);
    second.cut();
    granted.await.unwrap().unwrap_err();
    sleep(MINUTE).await;
    assert_eq!(read(), [0.0, 0.0]);
}

#[tokio::test(start_paused = true)]
async fn a_manager_that_ends_leaves_no_stuck_call_in_the_gauge() {
    meters::count();
    let read = || read_stuck("lockruntime_stuck_calls", "stuck:gone");
    let process = TestLocks::new();
    let request = process
        .manager()
        .lock(lockruntime::raw("a").template("stuck:gone"));
    let guard = request.acquire().await.unwrap();
    sleep(MINUTE * 6).await;
    assert_eq!(read(), [1.0, 0.0]);
    drop((guard, process));
    sleep(MINUTE).await;
    assert_eq!(read(), [0.0, 0.0]);
}

#[tokio::test(start_paused = true)]
async fn an_exporter_of_the_older_version_that_starts_late_learns_of_a_stuck_call() {
    let process = TestLocks::new();
    let request = process
        .manager()
        .lock(lockruntime::raw("a").template("stuck:late"));
    let _guard = request.acquire().await.unwrap();
    sleep(MINUTE * 6).await;
    let older = crate::metrics::install_older_exporter();
    sleep(MINUTE).await;
    let line = "lockruntime_stuck_calls{template=\"stuck:late\",what=\"hold\"} 1\n";
    assert!(older.render().contains(line));
}

/// Waits until a server has these values in `lockruntime_backend_up` and `…_available`.
async fn await_gauges(backend: &str, server: &RedisServer, [up, available]: [u8; 2]) {
    let address = format!("address=\"{}\"", server.address());
    let lines = [
        format!("lockruntime_backend_up{{{address}}} {up}\n"),
        format!("lockruntime_backend_available{{backend=\"{backend}\",{address}}} {available}\n"),
    ];
    let are_exported = || lines.iter().all(|line| meters::scrape().contains(line));
    timing::until(&lines.concat(), timing::timeout(), are_exported).await;
}

#[tokio::test]
async fn a_dead_server_only_stays_available_as_a_quorums_minority() {
    meters::count();
    let mut masters = Masters::start(3);
    let addresses: Vec<_> = masters.servers.iter().map(RedisServer::address).collect();
    let quorum = addresses.join(",");
    let locks = masters.manager();
    masters.connect(&locks).await;
    let alone = masters.servers[0].manager();
    calls::connect(&alone).await;
    await_gauges(&addresses[0], &masters.servers[0], [1, 1]).await;

    masters.servers[0].kill();
    await_gauges(&addresses[0], &masters.servers[0], [0, 0]).await;
    calls::connect(&locks).await;
    await_gauges(&quorum, &masters.servers[0], [0, 1]).await;

    // This master stays connected, so only its requests show the failure.
    let raw = masters.servers[1].raw();
    raw.run::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    locks.lock("majority").try_acquire().await.unwrap_err();
    await_gauges(&quorum, &masters.servers[0], [0, 0]).await;
    await_gauges(&quorum, &masters.servers[1], [0, 0]).await;

    raw.run::<()>(&["CONFIG", "SET", "maxmemory", "0"]);
    calls::connect(&locks).await;
    await_gauges(&quorum, &masters.servers[0], [0, 1]).await;
}

// Begin monitoring.md
fn detect_split(locks: &lockruntime::LockManager) {
    let leader = locks.leader("leader:payments:prod");
    tokio::spawn(leader.run_term(|term| async move {
        term.stop_requested().await;
        Ok::<(), !>(())
    }));
}
// End monitoring.md

#[test]
fn the_code_of_monitoring_is_tested() {
    Page::read("lockruntime/src/docs/monitoring.md")
        .file("tests/telemetry/alerts.rs")
        .assert_same();
}

#[tokio::test(start_paused = true)]
async fn the_idle_leader_is_elected_once_for_each_backend_and_arms_the_other_alerts() {
    meters::count();
    let read = |name| meters::value(name, &["template=\"leader:payments:prod\""]);
    // The instances of this test share one gauge, so it counts their terms instead.
    let terms = Arc::new(AtomicUsize::new(0));
    let count_terms = |builder: lockruntime::LockManagerBuilder| {
        let terms = Arc::clone(&terms);
        builder.on_event(move |event| {
            if let Event::Acquired { .. } = event {
                terms.fetch_add(1, Ordering::Relaxed);
            }
        })
    };
    let first = TestLocks::with(count_terms).unwrap();
    let second = first.another_process_with(count_terms).unwrap();
    detect_split(first.manager());
    detect_split(second.manager());
    sleep(MINUTE * 10).await;
    assert_eq!(terms.load(Ordering::Relaxed), 1);
    assert_eq!(read("lockruntime_leading"), 1.0);
    assert_eq!(read("lockruntime_stuck_calls"), 0.0);

    let elsewhere = TestLocks::with(count_terms).unwrap();
    detect_split(elsewhere.manager());
    sleep(MINUTE).await;
    assert_eq!(terms.load(Ordering::Relaxed), 2);
    elsewhere.manager().shutdown(MINUTE).await;
    assert_eq!(read("lockruntime_lost_total"), 0.0);

    first.cut();
    second.cut();
    sleep(MINUTE).await;
    assert_eq!(read("lockruntime_leading"), 0.0);
    assert_eq!(read("lockruntime_lost_total"), 1.0);
}

#[test]
fn each_alert_names_the_same_steps_as_the_manual() {
    for rule in ALERTS.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        let runbook = "runbook: lockruntime/src/docs/operating.md";
        let (_, rest) = rule.split_once(runbook).expect(name);
        let link = format!("][operating{}]", rest.lines().next().unwrap());
        let start = format!("| `{name}` |");
        let row = DOCS.lines().find(|row| row.starts_with(&start));
        assert!(row.unwrap().contains(&link), "{name}");
    }
}

#[test]
fn each_alert_keeps_its_namespace_and_job() {
    let rules = ALERTS.lines().filter(|line| !line.trim().starts_with('#'));
    for line in rules {
        let groupings = [" by (", " on ("].map(|word| line.split(word).skip(1));
        for labels in groupings.into_iter().flatten() {
            assert!(labels.starts_with("namespace, job"), "{line}");
        }
    }
}

#[test]
fn the_inhibition_only_names_alerts_that_exist() {
    let matchers = INHIBITION.lines().filter(|line| line.contains("alertname"));
    let names: Vec<_> = matchers
        .flat_map(|line| line.split('"').nth(1).unwrap().split('|'))
        .collect();
    assert!(names.len() > 1, "{names:?}");
    for name in names {
        assert!(ALERTS.contains(&format!("- alert: {name}\n")), "{name}");
    }
}
