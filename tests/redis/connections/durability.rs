//! A call that refuses needs a Redis that keeps its data.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::backend::memory::MemoryBackend;
use lockruntime::backend::{
    AcquireReply, AcquireRequest, Backend, BackendError, BoxFuture, Capabilities, HeartbeatReply,
    HeartbeatRequest, Notifier, ReleaseRequest, Released, RenewRequest, Renewed, Replies, Snapshot,
    WithdrawRequest, Withdrawn,
};
use lockruntime::testing::TestLocks;
use lockruntime::{LockError, LockManager, distributed_lock};
use tests::fault::{Close, Proxy};
use tests::lockctl::lockctl;
use tests::server::{Settings, manager_builder};
use tests::topology::{Cluster, Topology};
use tests::{RedisServer, calls, logs, timing};

fn manager(url: &str) -> LockManager {
    let builder = calls::patient(manager_builder(url));
    builder.check_durability(true).build().unwrap()
}

#[distributed_lock(key = "durable:<id>", once = "1h", on_interrupted = "refuse")]
async fn pay(id: u64) -> Result<u64, LockError> {
    lockruntime::start_effect();
    CHARGES
        .try_with(|charges| charges.fetch_add(1, SeqCst))
        .ok();
    Ok(id)
}

#[distributed_lock(key = "logged:<id>", once = "1h", on_interrupted = "refuse")]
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

/// Asserts that the call is refused for good, before its function. Returns the advice.
async fn assert_refused(locks: &LockManager, id: u64) -> String {
    let call = async { (pay(id).await, CHARGES.with(|charges| charges.load(SeqCst))) };
    let (outcome, charges) = locks.scope(CHARGES.scope(AtomicU32::new(0), call)).await;
    let error = outcome.unwrap_err();
    assert_eq!(charges, 0);
    assert!(!error.is_retryable(), "{error}");
    let key = format!("durable:{id}");
    assert_eq!(locks.interrupted(&key).await.unwrap(), None);
    std::error::Error::source(&error).unwrap().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_append_only_file_a_call_that_refuses_fails_until_the_server_is_corrected() {
    let server = RedisServer::start();
    let locks = manager(&server.url());
    let advice = assert_refused(&locks, 1).await;
    let ways = [
        "CONFIG SET appendonly yes",
        "PostgreSQL",
        "check_durability(false)",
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
async fn a_server_that_evicts_keys_is_refused() {
    let settings = Settings::default().append_only().line("maxmemory 100mb");
    let server = RedisServer::with(settings.line("maxmemory-policy volatile-lru"));
    let advice = assert_refused(&manager(&server.url()), 1).await;
    assert!(advice.contains("maxmemory-policy noeviction"), "{advice}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_a_cluster_every_master_must_keep_its_data() {
    let cluster = Cluster::with(&Settings::default().append_only().line("appendfsync no"));
    let url = cluster.url_in("durability");
    manager(&url).scope(pay(0)).await.unwrap();
    let master = cluster.masters().pop().unwrap();
    master.run::<()>(&["CONFIG", "SET", "appendonly", "no"]);
    let locks = manager(&url);
    locks.health().await.unwrap();
    for id in 1..10 {
        assert_refused(&locks, id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_that_hangs_does_not_outlast_the_calls_wait() {
    let wait = Duration::from_millis(1_500);
    let backend = Unanswering(MemoryBackend::new());
    let process = TestLocks::with(|builder| {
        let builder = builder.backend(backend).app("shop").environment("test");
        builder.wait(wait)
    });
    let start = tokio::time::Instant::now();
    process.unwrap().manager().scope(pay(1)).await.unwrap();
    assert_eq!(start.elapsed().as_millis() / 100, wait.as_millis() / 100);
}

/// A backend whose check of durability never ends.
#[derive(Debug)]
struct Unanswering(MemoryBackend);

impl Backend for Unanswering {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = self.0.capabilities();
        capabilities.across_processes = true;
        capabilities
    }

    fn check_durability(&self) -> BoxFuture<Result<(), BackendError>> {
        Box::pin(std::future::pending())
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        self.0.run(channel, notifier)
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        self.0.acquire(request)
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

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        self.0.snapshot(record)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_locks_replays_and_calls_that_run_again_need_no_durability() {
    let server = RedisServer::start();
    let unchecked = server.manager_builder().check_durability(false);
    unchecked.build().unwrap().scope(pay(1)).await.unwrap();
    let locks = manager(&server.url());
    assert_refused(&locks, 2).await;
    assert_eq!(locks.scope(pay(1)).await.unwrap(), 1);
    locks.scope(repeat(1)).await.unwrap();
    locks.lock("plain").run(async {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_does_not_tell_is_not_refused() {
    let server = RedisServer::start();
    server
        .raw()
        .run::<()>(&["ACL", "SETUSER", "default", "-info"]);
    manager(&server.url()).scope(pay(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crowd_shares_one_check_and_a_pass_is_remembered() {
    let server = RedisServer::start_durable();
    let locks = manager(&server.url());
    locks.health().await.unwrap();
    let monitor = server.monitor();
    let start = monitor.mark();
    let crowd = join_all((0..50).map(|id| locks.scope(pay(id)))).await;
    assert!(crowd.iter().all(Result::is_ok));
    server
        .raw()
        .run::<()>(&["CONFIG", "SET", "appendonly", "no"]);
    // A failed check would be repeated after a second.
    timing::pass(timing::millis(1_100)).await;
    locks.scope(pay(50)).await.unwrap();
    let commands = monitor.since(start);
    let checks = commands
        .iter()
        .filter(|command| command.name().eq_ignore_ascii_case("INFO"));
    // The manager's own check at its start may be among them.
    assert!((1..=2).contains(&checks.count()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_without_an_answer_refuses_nothing_and_is_repeated() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let locks = manager(&server.url_at(&proxy.address()));
    locks.health().await.unwrap();
    let trap = proxy.swallow_request(|request| request.is("INFO"), Some(Close::Fin));
    locks.scope(pay(0)).await.unwrap();
    assert!(trap.is_sprung());
    let ids = AtomicU32::new(1);
    let is_refused = || async {
        let outcome = locks.scope(pay(ids.fetch_add(1, SeqCst).into())).await;
        outcome.is_err_and(|error| !error.is_retryable())
    };
    timing::until_async("a later check refuses", is_refused).await;
}

#[test]
fn doctor_says_that_calls_would_fail_on_a_master_and_on_its_replica() {
    let master = RedisServer::start();
    let follows = format!("replicaof 127.0.0.1 {}", master.port());
    let replica = RedisServer::with(Settings::default().line(&follows));
    for server in [&master, &replica] {
        let ran = lockctl(&server.url(), &["doctor"]);
        let text = format!("{}{}", ran.out, ran.complaints);
        assert!(text.contains("on_interrupted = \"refuse\" fail"), "{text}");
    }
}
