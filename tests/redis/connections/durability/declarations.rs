//! Calls that refuse only start on a server that an operator has declared.
//!
//! Each manager stands for a process.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::{join, join_all};
use lockruntime::{Finding, LockError, LockManager, OnMark};
use tests::fault::{Close, Proxy};
use tests::lockctl::{init, lockctl};
use tests::server::{Folder, Settings, documented_rights};
use tests::topology::{Cluster, MASTER, Sentinel, Topology, is_master};
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, logs, timing, wire};

use super::changes::await_connection;
use super::{CHARGES, assert_refused, await_rewrite, doctor, durable, manager, pay, repeat};

const UNDECLARED: &str = "isn't declared";
/// For how long a payment relies on another call's read.
const TRUST: Duration = Duration::from_secs(1);

fn start_undeclared() -> RedisServer {
    RedisServer::with(Settings::default().durable().undeclared())
}

fn read_declaration(server: &RedisServer) -> Option<String> {
    server.raw().run(&["GET", &wire::declaration()])
}

fn restart_empty(server: &mut RedisServer) {
    server.kill();
    server.forget();
    server.restart();
}

/// Pays in a process that ends, because a running one stores its recent results again.
async fn pay_earlier(url: &str, id: u64) {
    let earlier = manager(url);
    earlier.scope(pay(id)).await.unwrap();
    earlier.shutdown(timing::timeout()).await;
}

async fn assert_stopped(locks: &LockManager, id: u64) -> String {
    let advice = assert_refused(locks, id).await;
    assert!(advice.contains(UNDECLARED), "{advice}");
    advice
}

async fn assert_replays(locks: &LockManager, id: u64) {
    let call = async { (pay(id).await.unwrap(), CHARGES.with(|it| it.load(SeqCst))) };
    let outcome = locks.scope(CHARGES.scope(AtomicU32::new(0), call)).await;
    assert_eq!(outcome, (id, 0));
}

fn run_lockctl(url: &str, words: &[&str]) -> String {
    let ran = lockctl(url, words);
    assert_eq!(ran.code, 0, "{ran:?}");
    ran.out
}

async fn run_plain(locks: &LockManager, on_mark: OnMark) -> Result<(), LockError> {
    locks
        .lock("durable:1")
        .on_mark(on_mark)
        .run(async || {})
        .await
}

async fn assert_plain_stopped(locks: &LockManager) {
    let error = run_plain(locks, OnMark::Refuse).await.unwrap_err();
    assert!(format!("{error:#}").contains(UNDECLARED), "{error:#}");
    assert!(!error.is_safe_to_retry(), "{error:#}");
}

/// A process behind a name that can lead to any server.
struct Instance {
    locks: LockManager,
    name: Proxy,
}

impl Instance {
    /// It has made the payment 0.
    async fn start(server: &RedisServer) -> Self {
        let name = Proxy::before(&server.address());
        let locks = manager(&server.url_at(&name.address()));
        locks.scope(pay(0)).await.unwrap();
        Self { locks, name }
    }

    async fn move_to(&self, server: &RedisServer) {
        self.name.lead_to(&server.address());
        self.name.cut(Close::Reset);
        let replies = || async { self.locks.snapshot("plain").await.is_ok() };
        timing::until_async("the server replies", replies).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_declares_a_new_server_and_init_needs_only_the_documented_permissions() {
    let rights = documented_rights(APP, ENVIRONMENT).join(" ");
    let user = format!("user locks on >pw {rights} +info +wait +config|get");
    let server = RedisServer::with(durable().undeclared().line(&user));
    let url = server.url().replace("//", "//locks:pw@");
    let locks = manager(&url);
    assert_stopped(&locks, 1).await;
    assert_plain_stopped(&locks).await;
    assert_eq!(read_declaration(&server), None);

    let place = format!("app tests and env kit on Redis at {}", server.address());
    assert!(run_lockctl(&url, &["init"]).starts_with(&format!("declared: {place}")));
    locks.scope(pay(1)).await.unwrap();
    run_plain(&locks, OnMark::Refuse).await.unwrap();
    assert!(run_lockctl(&url, &["init"]).starts_with(&format!("already declared: {place}")));
    assert!(run_lockctl(&url, &["retire"]).starts_with(&format!("retired: {place}")));
    assert!(run_lockctl(&url, &["retire"]).starts_with("not declared"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_restart_stops_old_and_new_processes_until_an_operator_declares_the_server() {
    let mut server = RedisServer::start_durable();
    let url = server.url();
    pay_earlier(&url, 1).await;
    restart_empty(&mut server);
    let locks = manager(&url);
    assert_stopped(&locks, 1).await;
    init(&url);
    locks.scope(pay(2)).await.unwrap();

    restart_empty(&mut server);
    assert_stopped(&locks, 1).await;
    assert_plain_stopped(&manager(&url)).await;
    let ran = lockctl(&url, &["init", "--json"]).json();
    assert_eq!(ran["server"], server.address());
    locks.scope(pay(3)).await.unwrap();
    assert!(locks.health().await.unwrap().is_sound());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_declaration_covers_no_other_app_env_or_database() {
    let server = RedisServer::start_durable();
    let url = server.url();
    pay_earlier(&url, 1).await;
    for (right, wrong) in [("=kit", "=kti"), ("=tests", "=test"), ("?", "/1?")] {
        let locks = manager(&url.replace(right, wrong));
        assert_stopped(&locks, 1).await;
        assert_plain_stopped(&locks).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_stops_payments_after_a_second() {
    let server = RedisServer::start_durable();
    let locks = manager(&server.url());
    locks.scope(pay(0)).await.unwrap();
    server.raw().run::<()>(&["FLUSHALL"]);
    timing::pass(TRUST).await;
    assert_stopped(&locks, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn whatever_finds_the_declaration_missing_ends_the_trust() {
    let server = RedisServer::start_durable();
    let locks = manager(&server.url());
    for id in 0..2 {
        server.raw().declare();
        locks.scope(pay(id)).await.unwrap();
        server.raw().run::<()>(&["FLUSHALL"]);
        if id == 0 {
            assert_plain_stopped(&locks).await;
        } else {
            assert!(!locks.health().await.unwrap().is_sound());
        }
        assert_stopped(&locks, id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_replica_each_batch_reads_the_declaration() {
    let (master, _replica) = RedisServer::start_replicated();
    let locks = manager(&master.url());
    locks.scope(pay(0)).await.unwrap();
    master.raw().run::<()>(&["FLUSHALL"]);
    join_all((0..8).map(|id| assert_stopped(&locks, id))).await;
    init(&master.url());
    locks.scope(pay(0)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_service_reads_the_declaration_once_a_second() {
    let server = RedisServer::start_durable();
    let link = Proxy::before(&server.address());
    let reads = std::sync::Arc::new(AtomicU32::new(0));
    let counted = std::sync::Arc::clone(&reads);
    drop(link.swallow_requests(move |request| {
        counted.fetch_add(request.has(&wire::declaration()).into(), SeqCst);
        false
    }));
    let locks = manager(&server.url_at(&link.address()));
    // This call is older than its connection, which the next ones aren't.
    locks.scope(pay(0)).await.unwrap();
    let before = reads.load(SeqCst);
    let start = std::time::Instant::now();
    for id in 1..200 {
        locks.scope(pay(id)).await.unwrap();
    }
    let reads = reads.load(SeqCst) - before;
    assert!(before > 0);
    assert!(u64::from(reads) <= start.elapsed().as_secs() + 1, "{reads}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_call_with_on_mark_needs_the_declaration_but_no_durability() {
    let server = RedisServer::start();
    let locks = manager(&server.url());
    assert_plain_stopped(&locks).await;
    run_plain(&locks, OnMark::Run).await.unwrap();
    init(&server.url());
    run_plain(&locks, OnMark::Refuse).await.unwrap();
    server.raw().run::<()>(&["FLUSHALL"]);
    assert_plain_stopped(&locks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_check_of_durability_no_call_needs_a_declaration() {
    let server = start_undeclared();
    let locks = server
        .manager_builder()
        .durability(lockruntime::Durability::Off);
    let locks = locks.build().unwrap();
    locks.scope(pay(2)).await.unwrap();
    run_plain(&locks, OnMark::Refuse).await.unwrap();
    assert!(locks.health().await.unwrap().is_sound());
    assert_eq!(read_declaration(&server), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_retry_that_has_waited_for_the_server_pays_again() {
    let mut server = RedisServer::start_durable();
    let link = Proxy::before(&server.address());
    let earlier = manager(&server.url_at(&link.address()));
    for id in 0..30 {
        earlier.scope(pay(id)).await.unwrap();
    }
    // A manager that reconnects stores its latest results again, and retries would replay those.
    link.refuse();
    let locks = manager(&server.url());
    // This also opens the direct connection.
    for id in 100..110 {
        locks.scope(pay(id)).await.unwrap();
    }
    server.kill();
    server.forget();
    let retries = join_all((0..30).map(|id| assert_stopped(&locks, id)));
    join(retries, async { server.restart() }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_and_health_only_report_it_in_a_process_that_has_needed_the_declaration() {
    let server = start_undeclared();
    let locks = manager(&server.url());
    let list_warnings = || logs::warnings_about(&[&server.address()]);
    locks.lock("plain").run(async || {}).await.unwrap();
    locks.scope(repeat(1)).await.unwrap();
    assert!(locks.health().await.unwrap().is_sound());
    assert_eq!(list_warnings(), [""; 0]);

    let advice = assert_stopped(&locks, 1).await;
    let findings = locks.health().await.unwrap().findings;
    assert!(!findings.iter().any(Finding::is_fatal), "{findings:?}");
    for text in [advice, findings[0].to_string()] {
        for part in ["is new", "has lost its data", "`lockctl init`", "recovery"] {
            assert!(text.contains(part), "{text}");
        }
    }
}

#[test]
fn the_tools_note_a_missing_declaration_and_keep_their_exit_codes() {
    let server = start_undeclared();
    let url = server.url();
    let commands = [
        &["doctor"][..],
        &["doctor", "--json"],
        &["ls"],
        &["ls", "--interrupted"],
        &["ls", "--interrupted", "--json"],
        &["show", "durable:1"],
    ];
    let before = commands.map(|words| lockctl(&url, words));
    init(&url);
    for (words, before) in commands.into_iter().zip(&before) {
        let after = lockctl(&url, words);
        assert!(before.out.contains(UNDECLARED), "{before:?}");
        assert!(!after.out.contains(UNDECLARED), "{after:?}");
        assert_eq!(before.code, after.code, "{before:?}");
    }
    let (checks, summary) = before[0].out.split_once("\nnote: ").unwrap();
    let is_note = |line: &str| line.trim_start().starts_with("note") && line.contains(UNDECLARED);
    assert!(checks.lines().any(is_note), "{checks}");
    assert!(summary.contains(UNDECLARED), "{summary}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_errors_redis_command_declares_the_server_as_init_does() {
    let server = start_undeclared();
    let raw = server.raw();
    let assert_lasts = || {
        assert_eq!(read_declaration(&server).unwrap(), "cleared");
        let left = raw.left(&wire::declaration()).unwrap();
        assert!(left > Duration::from_hours(99 * 365 * 24));
    };
    let locks = manager(&server.url());
    let advice = assert_stopped(&locks, 1).await;
    let command = advice.split('`').find(|it| it.starts_with("SET ")).unwrap();
    let words = command.split(' ').map(|word| word.trim_matches('\''));
    raw.run::<()>(&Vec::from_iter(words));
    assert_lasts();
    locks.scope(pay(1)).await.unwrap();

    raw.run::<()>(&["FLUSHALL"]);
    init(&server.url());
    assert_lasts();
}

#[tokio::test(flavor = "multi_thread")]
async fn all_but_new_payments_that_refuse_go_on_and_the_results_can_be_brought_back() {
    let mut server = RedisServer::start_durable();
    let url = server.url();
    let locks = manager(&url);
    locks.scope(pay(0)).await.unwrap();
    restart_empty(&mut server);
    assert_stopped(&locks, 1).await;

    locks.lock("plain").run(async || {}).await.unwrap();
    locks.scope(repeat(1)).await.unwrap();
    // This manager doesn't check the server.
    server.manager().scope(pay(1)).await.unwrap();
    let files = Folder::new("loss");
    for (id, option) in [(2, "--value=receipt"), (3, "--interrupted")] {
        let file = files.path().join("charges.csv");
        std::fs::write(&file, format!("id,receipt\n{id},{id}\n")).unwrap();
        let file = file.to_str().unwrap();
        let record = [
            "record",
            "durable:<id>",
            file,
            "--ttl=1h",
            option,
            "--write",
        ];
        run_lockctl(&url, &record);
    }
    run_lockctl(&url, &["resolve", "durable:3", "--done", "3"]);
    for id in 1..=3 {
        assert_replays(&locks, id).await;
    }
    assert_stopped(&locks, 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn processes_that_start_at_once_and_a_power_failure_stop_nothing() {
    let mut server = RedisServer::with(durable().own_disk());
    let managers = [(); 4].map(|()| manager(&server.url()));
    for first in [0, 10] {
        let payments = (first..).zip(&managers).map(|(id, it)| it.scope(pay(id)));
        for outcome in join_all(payments).await {
            outcome.unwrap();
        }
        server.cut_power();
        server.restart();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_briefly_leads_to_an_empty_server_does_not_stop_the_good_one() {
    let good = RedisServer::start_durable();
    let empty = start_undeclared();
    let instance = Instance::start(&good).await;
    instance.move_to(&empty).await;
    assert_stopped(&instance.locks, 1).await;
    instance.move_to(&good).await;
    instance.locks.scope(pay(1)).await.unwrap();
    pay_earlier(&good.url(), 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_read_is_trusted_across_a_reconnection() {
    let good = RedisServer::start_durable();
    let empty = start_undeclared();
    let instance = Instance::start(&good).await;
    instance.move_to(&empty).await;
    // With a verdict on the new server, only the trust decides whether a payment asks.
    let raw = empty.raw();
    timing::until("the monitor has asked", timing::timeout(), || {
        let statistics: String = raw.run(&["INFO", "commandstats"]);
        statistics.contains("cmdstat_config")
    })
    .await;
    instance.locks.snapshot("plain").await.unwrap();
    assert_stopped(&instance.locks, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_to_a_replica_stops_nothing() {
    let (old, new) = RedisServer::start_replicated();
    let instance = Instance::start(&old).await;
    old.raw().run::<()>(&["FAILOVER"]);
    let raw = new.raw();
    timing::until("it is the master", timing::timeout(), || is_master(&raw)).await;
    new.await_replicas(1);
    instance.move_to(&new).await;
    instance.locks.scope(pay(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_move_an_instance_that_is_rolled_back_cannot_pay_on_the_retired_server() {
    let old = RedisServer::start_durable();
    let new = start_undeclared();
    let staying = manager(&old.url());
    staying.scope(pay(1)).await.unwrap();
    run_lockctl(&old.url(), &["retire"]);
    assert_stopped(&staying, 2).await;

    let moved = manager(&new.url());
    assert_stopped(&moved, 1).await;
    run_lockctl(&new.url(), &["copy", "--from", &old.url(), "--write"]);
    assert_replays(&moved, 1).await;
    assert_stopped(&moved, 2).await;
    init(&new.url());
    moved.scope(pay(2)).await.unwrap();

    let rolled_back = manager(&old.url());
    assert_stopped(&rolled_back, 2).await;
    assert_plain_stopped(&rolled_back).await;
    assert_replays(&rolled_back, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_right_after_init_keeps_the_declaration() {
    let (mut master, replica) = RedisServer::start_replicated();
    run_lockctl(&master.url(), &["retire"]);
    assert_eq!(read_declaration(&replica), None);
    init(&master.url());
    master.kill();
    replica.raw().run::<()>(&["REPLICAOF", "NO", "ONE"]);
    manager(&replica.url()).scope(pay(1)).await.unwrap();
}

#[test]
fn retire_succeeds_on_a_full_server_once_its_replica_has_the_change() {
    let (master, replica) = RedisServer::start_replicated();
    master.raw().run::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    assert!(run_lockctl(&master.url(), &["retire"]).starts_with("retired"));
    assert_eq!(read_declaration(&replica), None);
}

#[test]
fn init_and_retire_refuse_a_name_that_contradicts_the_url() {
    let server = RedisServer::start_durable();
    let other = format!("redis://{}?app={APP}&env=other", server.address());
    for words in [["--env", ENVIRONMENT, "retire"], ["--app", "typo", "init"]] {
        let ran = lockctl(&other, &words);
        assert_eq!((ran.code, &*ran.out), (2, ""), "{ran:?}");
        assert!(ran.complaints.contains(words[0]), "{ran:?}");
    }
    assert_eq!(server.raw().keys("*:}:k"), [wire::declaration()]);
    let bare = format!("redis://{}?app={APP}", server.address());
    let words = ["--app", APP, "--env", ENVIRONMENT, "retire"];
    assert!(run_lockctl(&bare, &words).starts_with("retired"));
}

#[test]
fn init_and_retire_fail_until_the_replica_has_their_change() {
    let (master, mut replica) = RedisServer::start_replicated();
    replica.pause();
    let url = master.url();
    std::thread::scope(|scope| {
        for command in ["init", "retire"] {
            let url = &url;
            scope.spawn(move || {
                let ran = lockctl(url, &[command]);
                assert_eq!((ran.code, &*ran.out), (1, ""), "{ran:?}");
                assert!(ran.complaints.contains("Repeat the command"), "{ran:?}");
            });
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_data_in_place_of_the_declaration_is_named_and_kept() {
    let server = start_undeclared();
    let raw = server.raw();
    raw.run::<()>(&["HSET", &wire::declaration(), "a", "1"]);
    let advice = assert_refused(&manager(&server.url()), 1).await;
    for text in [advice, doctor(&server.url())] {
        assert!(text.contains(&wire::declaration()), "{text}");
    }
    for command in ["init", "retire"] {
        assert_eq!(lockctl(&server.url(), &[command]).code, 1);
    }
    assert_eq!(raw.run::<u32>(&["HGET", &wire::declaration(), "a"]), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_backends_need_no_declaration_and_cannot_be_retired() {
    let cluster = Cluster::with(&durable());
    let url = cluster.url_in(ENVIRONMENT);
    let locks = manager(&url);
    for id in 0..10 {
        locks.scope(pay(id)).await.unwrap();
    }
    for url in [&url, "memory://?app=a&env=e", "none://?app=a&env=e"] {
        assert!(run_lockctl(url, &["init"]).starts_with("nothing to declare"));
    }
    let port = tests::server::Port::claim();
    let postgres = format!(
        "postgres://app@127.0.0.1:{}/locks?app=a&env=e",
        port.number()
    );
    for url in [&url, &postgres] {
        let ran = lockctl(url, &["retire"]);
        assert_eq!((ran.code, &*ran.out), (2, ""), "{ran:?}");
        assert!(ran.complaints.contains("nothing was retired"), "{ran:?}");
    }
    for master in cluster.masters() {
        assert_eq!(master.keys("*:}:k"), [""; 0]);
    }
}

/// Its sentinels only replace the master on command. The manager has made the payment 0.
async fn start_sentinel() -> (Sentinel, LockManager) {
    let patience = format!("down-after-milliseconds {MASTER} 600000");
    let sentinel = Sentinel::with(&durable(), &Settings::default(), &[&patience]);
    sentinel.servers()[0].await_replicas(2);
    for server in sentinel.servers() {
        await_rewrite(&server.raw()).await;
    }
    let locks = manager(&sentinel.url_in(ENVIRONMENT));
    locks.scope(pay(0)).await.unwrap();
    (sentinel, locks)
}

#[tokio::test(flavor = "multi_thread")]
async fn on_sentinel_a_master_that_erases_its_replicas_stops_the_calls() {
    let (mut sentinel, locks) = start_sentinel().await;
    restart_empty(sentinel.server(0));
    assert_stopped(&locks, 1).await;
    init(&sentinel.url_in(ENVIRONMENT));
    locks.scope(pay(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn on_sentinel_an_old_master_that_returns_empty_does_not_stop_the_new_one() {
    let (mut sentinel, locks) = start_sentinel().await;
    // Without a login, the replicas can't resync from the empty master, and keep their data.
    let set_login = |sentinel: &Sentinel, password| {
        for replica in &sentinel.servers()[1..] {
            let raw = replica.raw();
            raw.run::<()>(&["CONFIG", "SET", "masteruser", "nobody"]);
            raw.run::<()>(&["CONFIG", "SET", "masterauth", password]);
        }
    };
    set_login(&sentinel, "wrong");
    restart_empty(sentinel.server(0));
    assert_stopped(&locks, 1).await;

    sentinel.server(0).kill();
    set_login(&sentinel, "");
    let raw = sentinel.sentinels[0].raw();
    let has_started = || raw.attempt::<()>(&["SENTINEL", "FAILOVER", MASTER]).is_ok();
    timing::until("the failover starts", timing::timeout(), has_started).await;
    await_connection(&locks).await;
    locks.scope(pay(1)).await.unwrap();
    pay_earlier(&sentinel.url_in(ENVIRONMENT), 2).await;
}
