//! A call that refuses needs a Redis that keeps its data.

mod changes;
mod declarations;
mod fsync;
mod grants;
mod new_connections;
mod promotions;
mod provider;

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::backend::memory::MemoryBackend;
use lockruntime::backend::{
    AcquireReply, AcquireRequest, Backend, BackendError, BoxFuture, Capabilities, DurabilityProof,
    Entry, HeartbeatReply, HeartbeatRequest, Notifier, ReleaseRequest, Released, RenewRequest,
    Renewed, Replaced, Replacement, Replies, Snapshot, WithdrawRequest, Withdrawn,
};
use lockruntime::testing::TestLocks;
use lockruntime::{LockError, LockManager, distributed_lock};
use tests::fault::{Close, Proxy};
use tests::lockctl::lockctl;
use tests::lookups::Lookups;
use tests::server::{Raw, Settings, manager_builder};
use tests::{RedisServer, calls, logs, timing};

fn manager(url: &str) -> LockManager {
    let builder = calls::patient(manager_builder(url));
    builder
        .durability(lockruntime::Durability::Checked)
        .build()
        .unwrap()
}

#[distributed_lock(
    key = "durable:<id>",
    once = "1h",
    on_interrupted = "refuse",
    allow(expiring_mark)
)]
async fn pay(id: u64) -> Result<u64, LockError> {
    lockruntime::start_effect();
    CHARGES
        .try_with(|charges| charges.fetch_add(1, SeqCst))
        .ok();
    Ok(id)
}

#[distributed_lock(
    key = "logged:<id>",
    once = "1h",
    on_interrupted = "refuse",
    allow(expiring_mark)
)]
async fn pay_and_log(id: u64) -> Result<u64, LockError> {
    lockruntime::start_effect();
    Ok(id)
}

#[distributed_lock(key = "repeatable:<id>", once = "1h", on_interrupted = "run")]
async fn repeat(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

tokio::task_local! {
    static CHARGES: AtomicU32;
}

fn durable() -> Settings {
    Settings::default().append_only()
}

/// Asserts that the call fails before its function, and leaves no mark.
async fn assert_not_started(locks: &LockManager, id: u64) -> LockError {
    let call = async { (pay(id).await, CHARGES.with(|charges| charges.load(SeqCst))) };
    let (outcome, charges) = locks.scope(CHARGES.scope(AtomicU32::new(0), call)).await;
    assert_eq!(charges, 0);
    let key = format!("durable:{id}");
    let has_no_mark = || async { locks.mark_ttl(&key).await.is_ok_and(|it| it.is_none()) };
    timing::until_async("the call has left no mark", has_no_mark).await;
    outcome.unwrap_err()
}

/// Asserts that the call is refused for good. Returns the advice.
async fn assert_refused(locks: &LockManager, id: u64) -> String {
    let error = assert_not_started(locks, id).await;
    assert!(!error.is_safe_to_retry(), "{error:#}");
    std::error::Error::source(&error).unwrap().to_string()
}

async fn await_rewrite(raw: &Raw) {
    timing::until("the rewrite has ended", timing::timeout(), || {
        let text: String = raw.run(&["INFO", "persistence"]);
        text.contains("aof_rewrite_in_progress:0") && text.contains("aof_rewrite_scheduled:0")
    })
    .await;
}

/// Makes rewrites take half a minute, as with a large data set. `appendonly no` ends one.
fn stall_rewrites(raw: &Raw) {
    for number in 0..300 {
        raw.run::<()>(&["SET", &format!("other:{number}"), "1"]);
    }
    raw.run::<()>(&["CONFIG", "SET", "rdb-key-save-delay", "100000"]);
}

fn doctor(url: &str) -> String {
    let ran = lockctl(url, &["doctor"]);
    format!("{}{}", ran.out, ran.complaints)
}

const DOCTORS_REFUSAL: &str = "on_interrupted = \"refuse\" fail";

#[tokio::test(flavor = "multi_thread")]
async fn without_an_append_only_file_a_call_that_refuses_fails_until_the_server_is_corrected() {
    let server = RedisServer::start();
    server.raw().declare();
    let locks = manager(&server.url());
    let advice = assert_refused(&locks, 1).await;
    let ways = [
        "CONFIG SET appendonly yes",
        "PostgreSQL",
        "Durability::Provider",
    ];
    assert!(ways.iter().all(|way| advice.contains(way)), "{advice}");
    locks.scope(pay_and_log(1)).await.unwrap_err();
    assert_eq!(logs::mistakes_about("logged:1").len(), 1);

    server
        .raw()
        .run::<()>(&["CONFIG", "SET", "appendonly", "yes"]);
    let pays = || async { locks.scope(pay(1)).await.is_ok() };
    timing::until_async("the same manager pays", pays).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_that_evicts_keys_is_refused_even_without_a_limit() {
    let server = RedisServer::with(durable().line("maxmemory-policy volatile-lru"));
    let advice = assert_refused(&manager(&server.url()), 1).await;
    assert!(advice.contains("maxmemory-policy noeviction"), "{advice}");
    assert!(doctor(&server.url()).contains(DOCTORS_REFUSAL));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_counts_only_when_its_first_rewrite_has_ended() {
    let server = RedisServer::start();
    server.raw().declare();
    let raw = server.raw();
    stall_rewrites(&raw);
    raw.run::<()>(&["CONFIG", "SET", "appendonly", "yes"]);
    let locks = manager(&server.url());
    let error = assert_not_started(&locks, 1).await;
    let text = doctor(&server.url());
    raw.run::<()>(&["CONFIG", "SET", "appendonly", "no"]);
    assert!(error.is_safe_to_retry() && format!("{error:#}").contains("wait until"));
    assert!(
        text.contains("wait until") && text.contains(DOCTORS_REFUSAL),
        "{text}"
    );

    raw.run::<()>(&["CONFIG", "SET", "rdb-key-save-delay", "0"]);
    raw.run::<()>(&["CONFIG", "SET", "appendonly", "yes"]);
    let pays = || async { locks.scope(pay(1)).await.is_ok() };
    timing::until_async("the same manager pays", pays).await;
    assert!(!doctor(&server.url()).contains(DOCTORS_REFUSAL));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_manager_passes_during_a_later_rewrite() {
    let server = RedisServer::start_durable();
    let raw = server.raw();
    raw.run::<()>(&["BGREWRITEAOF"]);
    await_rewrite(&raw).await;
    stall_rewrites(&raw);
    raw.run::<()>(&["BGREWRITEAOF"]);
    manager(&server.url()).scope(pay(1)).await.unwrap();
    raw.run::<()>(&["CONFIG", "SET", "appendonly", "no"]);
}

#[tokio::test(start_paused = true)]
async fn a_check_that_hangs_does_not_outlast_the_calls_wait() {
    let wait = Duration::from_millis(1_500);
    let backend = Unanswering(MemoryBackend::new(), Duration::ZERO);
    let process = TestLocks::with(|builder| {
        let builder = builder.backend(backend).app("shop").environment("test");
        builder.wait(wait)
    });
    let start = tokio::time::Instant::now();
    let outcome = process.unwrap().manager().scope(pay(1)).await;
    assert!(outcome.unwrap_err().is_safe_to_retry());
    assert_eq!(start.elapsed().as_millis() / 100, wait.as_millis() / 100);
}

#[tokio::test(start_paused = true)]
async fn a_slow_network_gives_the_check_more_time() {
    for (round_trip, tenths) in [(0, 20), (900, 36)] {
        let backend = Unanswering(MemoryBackend::new(), Duration::from_millis(round_trip));
        let process =
            TestLocks::with(|builder| builder.backend(backend).app("shop").environment("test"));
        let start = tokio::time::Instant::now();
        let outcome = process.unwrap().manager().scope(pay(1)).await;
        assert!(outcome.unwrap_err().is_safe_to_retry());
        assert_eq!(start.elapsed().as_millis() / 100, tenths);
    }
}

#[tokio::test(start_paused = true)]
async fn time_in_the_queue_gives_the_check_no_more_time() {
    let backend = Unanswering(MemoryBackend::new(), Duration::ZERO);
    let process =
        TestLocks::with(|builder| builder.backend(backend).app("shop").environment("test"));
    let process = process.unwrap();
    let start = tokio::time::Instant::now();
    let outcomes = join_all((0..5).map(|_| process.manager().scope(pay(1)))).await;
    assert!(
        outcomes
            .into_iter()
            .all(|it| it.unwrap_err().is_safe_to_retry())
    );
    assert_eq!(start.elapsed().as_secs(), 5 * 2);
}

/// A backend whose check of durability never ends, and which grants a lock after this delay.
#[derive(Debug)]
struct Unanswering(MemoryBackend, Duration);

impl Backend for Unanswering {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = self.0.capabilities();
        capabilities.across_processes = true;
        capabilities
    }

    fn check_durability(&self, _: &str) -> BoxFuture<Result<DurabilityProof, BackendError>> {
        Box::pin(std::future::pending())
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        self.0.run(channel, notifier)
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        let (reply, delay) = (self.0.acquire(request), self.1);
        Box::pin(async move {
            let reply = reply.await;
            tokio::time::sleep(delay).await;
            reply
        })
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        self.0.heartbeat(batch, replies)
    }

    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()> {
        self.0.renew(batch, replies)
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        self.0.release(request)
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        self.0.withdraw(request)
    }

    fn read_result(&self, record: &str) -> BoxFuture<Result<Option<Entry>, BackendError>> {
        self.0.read_result(record)
    }

    fn replace_result(
        &self,
        record: &str,
        replacement: Replacement,
    ) -> BoxFuture<Result<Replaced, BackendError>> {
        self.0.replace_result(record, replacement)
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        self.0.snapshot(record)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_locks_replays_and_calls_that_run_again_need_no_durability() {
    let server = RedisServer::start();
    let unchecked = server
        .manager_builder()
        .durability(lockruntime::Durability::Off);
    unchecked.build().unwrap().scope(pay(1)).await.unwrap();
    let locks = manager(&server.url());
    assert_refused(&locks, 2).await;
    assert_eq!(locks.scope(pay(1)).await.unwrap(), 1);
    locks.scope(repeat(1)).await.unwrap();
    locks.lock("plain").run(async || {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_does_not_tell_is_refused_with_the_ways_out() {
    let server = RedisServer::with(durable().line("user shop on >pw ~* &* +@all -@dangerous"));
    let hiding = Proxy::before(&server.address());
    hiding.replace_in_replies("aof_enabled", "xxx_enabled");
    let refusing = Proxy::before(&server.address());
    drop(refusing.refuse_requests(|request| request.is("INFO")));
    let closing = Proxy::before(&server.address());
    drop(closing.hang_up_at(|request| request.is("INFO")));
    let urls = [
        server.url().replace("//", "//shop:pw@"),
        server.url_at(&hiding.address()),
        server.url_at(&refusing.address()),
        server.url_at(&closing.address()) + "&protocol=2",
    ];
    for url in urls {
        let advice = assert_refused(&manager(&url), 1).await;
        let ways = ["+info", "Durability::Provider"];
        assert!(ways.iter().all(|way| advice.contains(way)), "{advice}");
        let text = doctor(&url);
        assert!(text.contains(DOCTORS_REFUSAL), "{url}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_broken_connection_is_not_taken_for_a_proxy_that_refuses_info() {
    let server = RedisServer::start_durable();
    let proxy = Proxy::before(&server.address());
    let mut trap = proxy.swallow_request(|request| request.is("INFO"), Some(Close::Fin));
    let locks = manager(&(server.url_at(&proxy.address()) + "&protocol=2"));
    trap.sprung().await;
    locks.scope(pay(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_first_calls_that_refuse_cost_an_info_and_they_share_it() {
    let server = RedisServer::start_durable();
    let monitor = server.monitor();
    let start = monitor.mark();
    let count_infos = || {
        // A direct connection asks for the section `server` when it opens.
        let commands = monitor.since(start).into_iter();
        commands.filter(|command| command.words == ["info"]).count()
    };
    let locks = manager(&server.url());
    locks.lock("plain").run(async || {}).await.unwrap();
    locks.scope(repeat(1)).await.unwrap();
    // Every manager reads the server's version when it connects.
    assert_eq!(count_infos(), 1);
    let crowd = join_all((0..50).map(|id| locks.scope(pay(id)))).await;
    assert!(crowd.iter().all(Result::is_ok));
    // Without a pass, the check would be repeated within this time.
    timing::pass(timing::millis(600)).await;
    locks.scope(pay(50)).await.unwrap();
    assert_eq!(count_infos(), 2);
}

#[test]
fn doctor_reports_a_default_user_with_which_a_restart_drops_results() {
    for (rights, is_reported) in [("", true), ("~* &* +@all", false)] {
        let server = RedisServer::start_durable();
        let raw = server.raw();
        // Earlier versions have neither this command nor the bug.
        let can_tell = raw
            .attempt::<()>(&["ACL", "DRYRUN", "default", "PING"])
            .is_ok();
        raw.run::<()>(&["ACL", "SETUSER", "shop", "on", ">pw", "~*", "&*", "+@all"]);
        let mut rule = vec!["ACL", "SETUSER", "default", "reset"];
        rule.extend(rights.split_whitespace());
        raw.run::<()>(&rule);
        let text = doctor(&server.url().replace("//", "//shop:pw@"));
        assert!(text.contains("a test lock was acquired"), "{text}");
        assert_eq!(
            text.contains("`default`"),
            is_reported && can_tell,
            "{text}"
        );
    }
}

#[test]
fn doctor_says_that_it_could_not_check_the_default_user_unless_that_is_its_own() {
    let server = RedisServer::start_durable();
    let raw = server.raw();
    let has_bug = raw
        .attempt::<()>(&["ACL", "DRYRUN", "default", "PING"])
        .is_ok();
    raw.run::<()>(&[
        "ACL", "SETUSER", "shop", "on", ">pw", "~*", "&*", "+@all", "-acl",
    ]);
    raw.run::<()>(&["ACL", "SETUSER", "default", "-acl"]);
    let text = doctor(&server.url().replace("//", "//shop:pw@"));
    assert_eq!(text.contains("+acl|dryrun"), has_bug, "{text}");
    assert_eq!(text.contains("1 not checked"), has_bug, "{text}");
    assert!(doctor(&server.url()).contains("no problems"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_advice_corrects_a_setting_before_it_has_said_to_retire_the_server() {
    for setting in [
        "maxmemory-policy volatile-lru",
        "appendonly no",
        "appendfsync no",
    ] {
        let server = RedisServer::start_durable();
        let (name, value) = setting.split_once(' ').unwrap();
        server.raw().run::<()>(&["CONFIG", "SET", name, value]);
        let error = assert_refused(&manager(&server.url()), 1).await;
        for advice in [error, doctor(&server.url())] {
            let steps = ["first run `lockctl retire`", "CONFIG SET"];
            let [retire, correct] = steps.map(|step| advice.find(step));
            assert!(retire.is_some() && retire < correct, "{advice}");
        }
    }
}

#[tokio::test]
async fn doctor_advises_a_first_rewrite_but_passes_without_it() {
    let server = RedisServer::start_durable();
    let text = doctor(&server.url());
    assert!(text.contains("Run BGREWRITEAOF once"), "{text}");
    assert!(text.contains("no problems"), "{text}");

    let raw = server.raw();
    raw.run::<()>(&["BGREWRITEAOF"]);
    await_rewrite(&raw).await;
    assert!(!doctor(&server.url()).contains("BGREWRITEAOF"));
}

#[test]
fn doctor_says_that_calls_would_fail_on_a_master_and_on_its_replica() {
    let master = RedisServer::start();
    let follows = format!("replicaof 127.0.0.1 {}", master.port());
    let replica = RedisServer::with(Settings::default().line(&follows));
    for server in [&master, &replica] {
        let text = doctor(&server.url());
        assert!(text.contains(DOCTORS_REFUSAL), "{text}");
    }
}
