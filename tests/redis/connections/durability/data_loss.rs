//! Calls that refuse stop when their server has lost its data, until an operator has decided.
//!
//! Each manager stands for a process. A manager looks at the marker on each new connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::{join, join_all};
use lockruntime::{Finding, LockError, LockManager, OnMark};
use tests::fault::{Close, Proxy};
use tests::lockctl::lockctl;
use tests::server::{Folder, Settings, documented_rights};
use tests::topology::{Cluster, MASTER, Sentinel, Topology, is_master};
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, logs, timing, wire};

use super::changes::await_connection;
use super::{
    CHARGES, DOCTORS_REFUSAL, assert_refused, await_rewrite, doctor, durable, manager, pay, repeat,
};

const LOSS: &str = "has lost its data";
/// Longer than the allowance with which a process compares the time of a decision.
const A_WHILE: Duration = Duration::from_millis(1_200);

fn read_marker(server: &RedisServer) -> Option<String> {
    server.raw().run(&["GET", &wire::marker()])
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
    assert!(advice.contains(LOSS), "{advice}");
    advice
}

async fn assert_replays(locks: &LockManager, id: u64) {
    let call = async { (pay(id).await.unwrap(), CHARGES.with(|it| it.load(SeqCst))) };
    let outcome = locks.scope(CHARGES.scope(AtomicU32::new(0), call)).await;
    assert_eq!(outcome, (id, 0));
}

async fn await_payment(locks: &LockManager, id: u64) {
    let pays = || async { locks.scope(pay(id)).await.is_ok() };
    timing::until_async("the same manager pays", pays).await;
}

fn run_lockctl(url: &str, words: &[&str]) -> String {
    let ran = lockctl(url, words);
    assert_eq!(ran.code, 0, "{ran:?}");
    ran.out
}

/// A process behind a name that can lead to any server.
struct Instance {
    locks: LockManager,
    name: Proxy,
    looks: Arc<AtomicU32>,
}

impl Instance {
    /// It has made the payment 0.
    async fn start(server: &RedisServer) -> Self {
        let name = Proxy::before(&server.address());
        let looks = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&looks);
        drop(name.swallow_requests(move |request| {
            let is_look = request.is_script() && request.has(&wire::marker());
            counted.fetch_add(is_look.into(), SeqCst);
            false
        }));
        let locks = manager(&server.url_at(&name.address()));
        locks.scope(pay(0)).await.unwrap();
        Self { locks, name, looks }
    }

    /// Reconnects to this server, and waits until the manager has compared its marker.
    async fn move_to(&self, server: &RedisServer) {
        let before = self.looks.load(SeqCst);
        self.name.lead_to(&server.address());
        self.name.cut(Close::Reset);
        self.await_looks(before + 1).await;
    }

    /// Waits until the manager has compared a marker this often since its start.
    async fn await_looks(&self, count: u32) {
        let has_looked = || self.looks.load(SeqCst) >= count;
        timing::until("it looks at the marker", timing::timeout(), has_looked).await;
        // Replies keep their order, so the look has its reply after this one.
        let replies = || async { self.locks.snapshot("plain").await.is_ok() };
        timing::until_async("the server replies", replies).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_restart_stops_every_process_until_an_operator_resumes() {
    let rights = documented_rights(APP, ENVIRONMENT).join(" ");
    let user = format!("user locks on >pw {rights} +info +wait +config|get");
    let mut server = RedisServer::with(durable().line(&user));
    let url = server.url().replace("//", "//locks:pw@");
    pay_earlier(&url, 1).await;
    let old = manager(&url);
    old.scope(pay(2)).await.unwrap();
    restart_empty(&mut server);
    assert_stopped(&old, 1).await;
    let new = manager(&url);
    assert_stopped(&new, 1).await;

    assert!(run_lockctl(&url, &["resume"]).starts_with("resumed"));
    await_payment(&old, 3).await;
    await_payment(&new, 4).await;
    assert!(old.health().await.unwrap().is_sound());
    assert!(!doctor(&server.url()).contains(LOSS));
}

async fn run_plain(locks: &LockManager, on_mark: OnMark) -> Result<(), LockError> {
    locks.lock("durable:1").on_mark(on_mark).run(async {}).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_call_that_refuses_at_a_mark_stops_until_an_operator_resumes() {
    let server = RedisServer::start_durable();
    let payer = manager(&server.url());
    let job = manager(&server.url());
    payer.scope(pay(0)).await.unwrap();
    run_plain(&payer, OnMark::Refuse).await.unwrap();

    // No connection breaks, so only the payer's own call can notice this.
    server.raw().run::<()>(&["FLUSHALL"]);
    for locks in [&payer, &job] {
        let error = run_plain(locks, OnMark::Refuse).await.unwrap_err();
        assert!(format!("{error:#}").contains("lockctl resume"), "{error:#}");
        assert!(!error.is_retryable(), "{error:#}");
        run_plain(locks, OnMark::Run).await.unwrap();
    }
    run_lockctl(&server.url(), &["resume"]);
    for locks in [&job, &payer, &job] {
        run_plain(locks, OnMark::Refuse).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_call_with_on_mark_needs_no_durability_and_writes_no_marker() {
    let server = RedisServer::start();
    let locks = manager(&server.url());
    run_plain(&locks, OnMark::Refuse).await.unwrap();
    assert_eq!(read_marker(&server), None);
    assert_refused(&locks, 1).await;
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
async fn the_error_the_log_health_and_doctor_name_the_command() {
    let server = RedisServer::start_durable();
    let instance = Instance::start(&server).await;
    server.raw().run::<()>(&["FLUSHALL"]);
    instance.move_to(&server).await;
    let advice = assert_stopped(&instance.locks, 1).await;
    // This process has made no call, so it knows nothing but the server's marker.
    let findings = manager(&server.url()).health().await.unwrap().findings;
    assert!(!findings.iter().any(Finding::is_fatal), "{findings:?}");
    let report = doctor(&server.url());
    assert!(report.contains(DOCTORS_REFUSAL) && report.contains("1 problem"));
    // The log only has the first of the looks that find the loss.
    instance.await_looks(4).await;
    let mut warnings = logs::warnings_about(&[&instance.name.address()]);
    warnings.retain(|line| line.contains(LOSS));
    let [warning] = warnings.try_into().unwrap();
    for text in [advice, format!("{findings:?}"), report, warning] {
        assert!(text.contains("`lockctl resume`"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_errors_redis_command_resumes_and_the_next_loss_stops_the_calls_again() {
    let mut server = RedisServer::start_durable();
    let locks = manager(&server.url());
    locks.scope(pay(0)).await.unwrap();
    for pays_in_between in [false, true, false] {
        restart_empty(&mut server);
        let advice = assert_stopped(&locks, 1).await;
        let command = advice.split('`').find(|it| it.starts_with("SET ")).unwrap();
        let words = command.split(' ').map(|word| word.trim_matches('\''));
        server.raw().run::<()>(&Vec::from_iter(words));
        let has_id = || read_marker(&server).is_some_and(|value| value.contains(' '));
        timing::until("a look has seen it", timing::timeout(), has_id).await;
        if pays_in_between {
            await_payment(&locks, 2).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_but_new_payments_that_refuse_go_on_and_the_results_can_be_brought_back() {
    let mut server = RedisServer::start_durable();
    let url = server.url();
    let locks = manager(&url);
    locks.scope(pay(0)).await.unwrap();
    restart_empty(&mut server);
    assert_stopped(&locks, 1).await;

    locks.lock("plain").run(async {}).await.unwrap();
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
async fn a_new_process_that_writes_the_marker_again_does_not_hide_the_loss() {
    let server = RedisServer::start_durable();
    let old = Instance::start(&server).await;
    server.raw().run::<()>(&["FLUSHALL"]);
    pay_earlier(&server.url(), 1).await;
    old.move_to(&server).await;
    assert_stopped(&old.locks, 2).await;
    assert_stopped(&manager(&server.url()), 2).await;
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
async fn a_marker_that_is_lost_before_any_payment_stops_nothing() {
    let mut server = RedisServer::with(durable().own_disk().line("appendfsync no"));
    let locks = manager(&server.url());
    assert_refused(&locks, 1).await;
    let first = read_marker(&server).unwrap();
    server.cut_power();
    server.restart();
    let raw = server.raw();
    raw.run::<()>(&["CONFIG", "SET", "appendfsync", "always"]);
    await_payment(&locks, 1).await;
    assert_ne!(read_marker(&server).unwrap(), first);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_briefly_leads_to_an_empty_server_does_not_stop_the_good_one() {
    let good = RedisServer::start_durable();
    let empty = RedisServer::start_durable();
    let instance = Instance::start(&good).await;
    instance.move_to(&empty).await;
    assert_stopped(&instance.locks, 1).await;
    instance.move_to(&good).await;
    instance.locks.scope(pay(1)).await.unwrap();
    pay_earlier(&good.url(), 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_can_return_from_a_resumed_server_only_until_it_has_paid_there() {
    let first = RedisServer::start_durable();
    let second = RedisServer::start_durable();
    let instance = Instance::start(&first).await;
    let report = run_lockctl(&second.url(), &["resume"]);
    assert!(report.starts_with("not stopped"), "{report}");
    instance.move_to(&second).await;
    instance.move_to(&first).await;
    instance.locks.scope(pay(1)).await.unwrap();

    run_lockctl(&second.url(), &["resume"]);
    instance.move_to(&second).await;
    // This lets the check finish, so that the payment could start without another request.
    timing::pass(A_WHILE).await;
    instance.locks.scope(pay(2)).await.unwrap();
    instance.move_to(&first).await;
    assert_stopped(&instance.locks, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decision_covers_each_process_that_comes_later_and_stays_valid_while_it_is_idle() {
    let first = RedisServer::start_durable();
    let second = RedisServer::start_durable();
    let idle = Instance::start(&first).await;
    run_lockctl(&second.url(), &["resume"]);
    pay_earlier(&second.url(), 1).await;
    for _ in 0..2 {
        timing::pass(A_WHILE).await;
        idle.move_to(&second).await;
    }
    idle.locks.scope(pay(2)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decision_does_not_cover_payments_that_another_server_has_got_since() {
    let resumed = RedisServer::start_durable();
    run_lockctl(&resumed.url(), &["resume"]);
    pay_earlier(&resumed.url(), 1).await;
    timing::pass(A_WHILE).await;
    let other = RedisServer::start_durable();
    let instance = Instance::start(&other).await;
    instance.move_to(&resumed).await;
    assert_stopped(&instance.locks, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_needless_resume_stops_nothing() {
    let server = RedisServer::start_durable();
    let first = Instance::start(&server).await;
    let second = Instance::start(&server).await;
    // Its payment 0 was only a replay.
    second.locks.scope(pay(3)).await.unwrap();
    let ran = lockctl(&server.url(), &["resume", "--json"]);
    assert_eq!(ran.json()["wasStopped"], false);
    first.move_to(&server).await;
    timing::pass(A_WHILE).await;
    // This process hasn't looked since, so it pays under the old id.
    second.locks.scope(pay(1)).await.unwrap();
    second.move_to(&server).await;
    second.locks.scope(pay(2)).await.unwrap();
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
async fn a_move_to_another_server_under_a_running_instance_ends_with_copy_and_resume() {
    let old = RedisServer::start_durable();
    let new = RedisServer::start_durable();
    pay_earlier(&old.url(), 1).await;
    let instance = Instance::start(&old).await;
    instance.move_to(&new).await;
    assert_stopped(&instance.locks, 1).await;
    run_lockctl(&new.url(), &["copy", "--from", &old.url(), "--write"]);
    assert_replays(&instance.locks, 1).await;
    assert_stopped(&instance.locks, 2).await;
    run_lockctl(&new.url(), &["resume"]);
    await_payment(&instance.locks, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_marker_has_a_ttl_that_a_look_restores() {
    let server = RedisServer::start_durable();
    let raw = server.raw();
    let key = wire::marker();
    let assert_lasts = || assert!(raw.left(&key).unwrap() > Duration::from_hours(99 * 365 * 24));
    let instance = Instance::start(&server).await;
    assert_lasts();
    for command in [
        &["EXPIRE", &key, "3600"][..],
        &["PERSIST", &key],
        &["DEL", &key],
    ] {
        raw.run::<()>(command);
        instance.move_to(&server).await;
        assert_lasts();
    }
    raw.run::<()>(&["DEL", &key]);
    run_lockctl(&server.url(), &["resume"]);
    assert_lasts();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loss_is_reported_although_the_server_refuses_writes() {
    let first = RedisServer::start_durable();
    let empty = RedisServer::with(durable().line("min-replicas-to-write 1"));
    let instance = Instance::start(&first).await;
    instance.move_to(&empty).await;
    timing::until("the log has it", timing::timeout(), || {
        let warnings = logs::warnings_about(&[&instance.name.address()]);
        warnings.iter().any(|line| line.contains(LOSS))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_data_in_place_of_the_marker_is_named_and_kept() {
    let server = RedisServer::start_durable();
    let raw = server.raw();
    raw.run::<()>(&["HSET", &wire::marker(), "a", "1"]);
    let advice = assert_refused(&manager(&server.url()), 1).await;
    for text in [advice, doctor(&server.url())] {
        assert!(text.contains(&wire::marker()), "{text}");
    }
    assert_eq!(lockctl(&server.url(), &["resume"]).code, 1);
    assert_eq!(raw.run::<u32>(&["HGET", &wire::marker(), "a"]), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_has_no_marker() {
    let cluster = Cluster::with(&durable());
    let url = cluster.url_in(ENVIRONMENT);
    let locks = manager(&url);
    for id in 0..10 {
        locks.scope(pay(id)).await.unwrap();
    }
    assert!(run_lockctl(&url, &["resume"]).starts_with("not stopped"));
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
    run_lockctl(&sentinel.url_in(ENVIRONMENT), &["resume"]);
    await_payment(&locks, 1).await;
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
