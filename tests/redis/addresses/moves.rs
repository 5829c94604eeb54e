//! The name in the URL leads to another master, while the old one still answers.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use lockruntime::{Finding, LockError, LockManager, distributed_lock};
use tests::masters::redlock;
use tests::topology::is_master;
use tests::{RedisServer, calls, timing, wire};
use tokio::task::JoinSet;

use super::{Site, builder, disconnect_clients, locks_on, several_lookups};

fn promote(replica: &RedisServer) {
    replica.raw().run::<()>(&["REPLICAOF", "NO", "ONE"]);
}

/// Runs `FAILOVER` on the old server, and waits until it follows the new one.
async fn fail_over(old: &RedisServer) {
    let raw = old.raw();
    timing::until("the replica is online", timing::timeout(), || {
        raw.attempt::<()>(&["FAILOVER"]).is_ok()
    })
    .await;
    timing::until("it has handed over", timing::timeout(), || {
        let info: String = raw.run(&["INFO", "replication"]);
        !is_master(&raw) && info.contains("master_failover_state:no-failover")
    })
    .await;
}

/// The problems that `health` finds, none of which may be fatal.
async fn problems(locks: &LockManager) -> Vec<String> {
    let findings = locks.health().await.unwrap().findings;
    assert!(!findings.iter().any(Finding::is_fatal), "{findings:?}");
    let problems = findings.iter().filter(|finding| finding.is_warning());
    problems.map(Finding::to_string).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_redis_moves_to_its_promoted_replica_and_keeps_the_locks_that_it_has() {
    let site = Site::new();
    let _old = site.start(2);
    let locks = site.manager();
    let copied = locks.lock("boleto:copied").acquire().await.unwrap();
    let new = site.start_replica(3);
    promote(&new);
    let missed = locks.lock("boleto:missed").acquire().await.unwrap();
    site.name.point(&[3]);
    site.until_warned().await;
    assert!(locks_on(&locks, &new).await);
    timing::until("it notices", timing::timeout(), || !missed.is_held()).await;
    copied.release().await.unwrap();
    assert!(!new.raw().has(&wire::record("boleto:copied")));
    let warnings = site.warnings();
    assert!(
        matches!(&*warnings, [line] if line.contains("promoted replica")),
        "{warnings:?}"
    );
    assert_eq!(problems(&locks).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_answer_never_moves_a_manager_back() {
    let site = Site::new();
    let mut old = site.start(2);
    let locks = site.manager();
    calls::connect(&locks).await;
    let mut new = site.start_replica(3);
    promote(&new);
    site.name.answer_in_turn(&[&[3], &[2]]);
    site.until_warned().await;
    assert!(locks_on(&locks, &new).await, "while it moves");
    disconnect_clients(&new);
    assert!(locks_on(&locks, &new).await, "when it reconnects");
    site.name.until_handled(1).await;
    assert!(locks_on(&locks, &new).await, "after a check");
    old.kill();
    old.restart();
    disconnect_clients(&new);
    assert!(locks_on(&locks, &new).await, "after the old one's restart");
    new.kill();
    let call = locks.lock("boleto:stale").try_acquire().await;
    assert!(
        matches!(call, Err(LockError::Backend { .. })),
        "while the new one is down"
    );
    new.restart();
    assert!(locks_on(&locks, &new).await, "after a restart");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_is_undone_if_the_new_server_stays_down() {
    let site = Site::new();
    let old = site.start(2);
    let locks = site.manager();
    calls::connect(&locks).await;
    let mut new = site.start_replica(3);
    promote(&new);
    site.name.point(&[3]);
    site.until_warned().await;
    assert!(locks_on(&locks, &new).await);
    site.name.point(&[2]);
    new.kill();
    assert!(locks_on(&locks, &old).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_back_to_the_old_server_is_followed() {
    let site = Site::new();
    let old = site.start(2);
    let locks = site.manager();
    calls::connect(&locks).await;
    let mut new = site.start_replica(3);
    promote(&new);
    site.name.point(&[3]);
    site.until_warned().await;
    let raw = old.raw();
    raw.run::<()>(&["REPLICAOF", "127.0.0.3", &site.port.to_string()]);
    timing::until("it is in step", timing::timeout(), || {
        let info: String = raw.run(&["INFO", "replication"]);
        info.contains("master_link_status:up")
    })
    .await;
    new.kill();
    promote(&old);
    site.name.point(&[2]);
    assert_returns_at_once(&site, &locks).await;
}

/// Checks that the manager reaches the old master without first waiting 10 s for the new one. Those
/// would take over ten attempts, each with its own lookup.
async fn assert_returns_at_once(site: &Site, locks: &LockManager) {
    let before = site.name.lookups();
    locks.lock("boleto:back").run(async {}).await.unwrap();
    let attempts = site.name.lookups() - before;
    assert!(attempts <= 5, "{attempts}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_is_undone_at_once_if_the_new_server_becomes_a_replica_again() {
    let site = Site::new();
    let old = site.start(2);
    let locks = site.manager();
    calls::connect(&locks).await;
    let new = site.start_replica(3);
    promote(&new);
    site.name.point(&[3]);
    site.until_warned().await;
    assert!(locks_on(&locks, &new).await);
    site.name.point(&[2]);
    new.raw()
        .run::<()>(&["REPLICAOF", "127.0.0.2", &site.port.to_string()]);
    assert_returns_at_once(&site, &locks).await;
    assert!(locks_on(&locks, &old).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_is_checked_again_with_a_backoff_until_it_is_promoted() {
    let site = Site::new();
    let old = site.start(2);
    let locks = site.manager();
    calls::connect(&locks).await;
    let new = site.start_replica(3);
    let raw = new.raw();
    let before = raw.calls("hello");
    site.name.point(&[3]);
    // The first, the second and the fourth answer are checked.
    site.name.until_handled(5).await;
    assert!((1..=3).contains(&(raw.calls("hello") - before)));
    assert!(locks_on(&locks, &old).await);
    assert_eq!(site.warnings(), [""; 0]);
    promote(&new);
    site.until_warned().await;
    assert!(locks_on(&locks, &new).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_stays_away_from_any_other_master_and_warns_once_a_minute() {
    let site = Site::new();
    let old = site.start(2);
    let other = site.start(3);
    let locks = site.manager();
    calls::connect(&locks).await;
    site.name.point(&[3]);
    site.name.until_handled(3).await;
    assert!(locks_on(&locks, &old).await);
    for lines in [site.warnings(), problems(&locks).await] {
        let is_right = |line: &String| line.contains("new instances lock elsewhere");
        assert!(matches!(&*lines, [line] if is_right(line)), "{lines:?}");
    }
    assert_eq!(other.raw().keys("*"), [""; 0]);
    let has_repeated = || site.warnings().len() == 2;
    timing::until("it warns again", several_lookups(), has_repeated).await;
    site.name.point(&[2]);
    site.name.until_handled(1).await;
    // The checks leave none of their keys, which are empty.
    let raw = old.raw();
    let is_empty = |key: &String| raw.run::<Option<String>>(&["GET", key]).as_deref() == Some("");
    assert!(!raw.keys("*trial*:n").iter().any(is_empty));
    assert_eq!(problems(&locks).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_that_alternates_between_two_masters_moves_nothing_and_floods_no_log() {
    let site = Site::new();
    let old = site.start(2);
    let _other = site.start(3);
    let locks = site.manager();
    calls::connect(&locks).await;
    site.name.rotate(&[&[3], &[2]]);
    site.name.until_handled(3).await;
    assert!(locks_on(&locks, &old).await);
    assert_eq!(site.warnings().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_stays_with_its_master_even_if_the_name_leads_to_a_promoted_replica() {
    let site = Site::new();
    let servers = [site.start(2), RedisServer::start(), RedisServer::start()];
    let hosts = [site.address(), servers[1].address(), servers[2].address()];
    let locks = builder(&redlock("", &hosts)).build().unwrap();
    timing::until_async("all masters count", || async {
        locks.health().await.is_ok_and(|health| health.is_sound())
    })
    .await;
    let new = site.start_replica(3);
    promote(&new);
    site.name.point(&[3]);
    let has_warned = || {
        site.warnings()
            .iter()
            .any(|line| line.contains("elsewhere"))
    };
    timing::until("it warns", several_lookups(), has_warned).await;
    let _held = locks.lock("boleto:quorum").acquire().await.unwrap();
    let record = wire::record("boleto:quorum");
    let old = servers[0].raw();
    timing::until("it has voted", timing::timeout(), || old.has(&record)).await;
    assert!(!new.raw().has(&record));
    let problems = problems(&locks).await;
    assert!(
        problems.iter().any(|it| it.contains("elsewhere")),
        "{problems:?}"
    );
}

/// Its readiness probe would otherwise fail for good, because no call meets the refused write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_manager_follows_a_failover_in_silence() {
    let site = Site::new();
    let old = site.start(2);
    let locks = site.manager();
    calls::connect(&locks).await;
    let _new = site.start_replica(3);
    fail_over(&old).await;
    site.name.point(&[3]);
    site.name.until_handled(1).await;
    assert_eq!(problems(&locks).await, [""; 0]);
    assert_eq!(site.warnings(), [""; 0]);
}

#[derive(Default)]
struct Bank {
    is_inside: AtomicBool,
    paid: Mutex<HashSet<u64>>,
}

#[distributed_lock(key = "account:moving", manager = locks)]
async fn debit(locks: &LockManager, bank: &Bank) -> Result<(), LockError> {
    assert!(!bank.is_inside.swap(true, Ordering::SeqCst), "an overlap");
    timing::pass(timing::short_body()).await;
    bank.is_inside.store(false, Ordering::SeqCst);
    Ok(())
}

#[distributed_lock(key = "invoice:<id>", once = "1h", manager = locks)]
async fn pay(locks: &LockManager, bank: &Bank, id: u64) -> Result<(), LockError> {
    assert!(bank.paid.lock().unwrap().insert(id), "a second run");
    timing::pass(timing::short_body()).await;
    Ok(())
}

/// The steps of "Moving or restoring the backend" in `operating.md`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_runbooks_move_has_no_overlap_and_no_second_run() {
    let site = Site::new();
    let mut old = site.start(2);
    let bank = Arc::new(Bank::default());
    let stops = Arc::new(AtomicBool::new(false));
    let rounds = [(); 2].map(|()| Arc::new(AtomicU64::new(0)));
    let managers = [(); 2].map(|()| builder(&site.url("redis")).direct(true).build().unwrap());
    let leader = managers[0].lock("leader:moving").acquire().await.unwrap();
    let mut traffic = JoinSet::new();
    for (locks, rounds) in managers.iter().cloned().zip(rounds.iter().cloned()) {
        let bank = Arc::clone(&bank);
        let stops = Arc::clone(&stops);
        traffic.spawn(async move {
            while !stops.load(Ordering::SeqCst) {
                let id = rounds.fetch_add(1, Ordering::SeqCst);
                debit(&locks, &bank).await.unwrap();
                pay(&locks, &bank, id).await.unwrap();
            }
        });
    }
    let least = || {
        rounds
            .iter()
            .map(|it| it.load(Ordering::SeqCst))
            .min()
            .unwrap()
    };
    let keep_working = async || {
        let before = least();
        timing::until("both work", timing::timeout(), || least() > before + 20).await;
    };
    keep_working().await;
    let _new = site.start_replica(3);
    keep_working().await;
    fail_over(&old).await;
    timing::pass(timing::lease()).await;
    site.name.point(&[3]);
    keep_working().await;
    old.kill();
    keep_working().await;
    stops.store(true, Ordering::SeqCst);
    timing::soon("they stop", traffic.join_all()).await;
    let later = site.manager();
    for id in 0..least() {
        pay(&later, &bank, id).await.unwrap();
    }
    leader.release().await.unwrap();
}
