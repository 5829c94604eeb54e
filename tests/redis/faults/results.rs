//! Results and marks on a real server: long queues, missing rights, and a backend that has no marks.

use std::sync::Arc;
use std::time::Duration;

use lockruntime::backend::memory::MemoryBackend;
use lockruntime::backend::{
    AcquireReply, AcquireRequest, Backend, BackendError, BoxFuture, Capabilities, Entry,
    HeartbeatReply, HeartbeatRequest, Notifier, ReleaseRequest, Released, RenewRequest, Renewed,
    Replaced, Replacement, Replies, Snapshot, WithdrawRequest, Withdrawn,
};
use lockruntime::{LockError, LockManager, OnInterrupted};
use tests::direct::warm;
use tests::fault::Proxy;
use tests::{RedisServer, timing, wire};
use tokio::sync::Notify;
use tokio::task::JoinSet;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_queue_gets_its_result_in_several_scripts() {
    for is_direct in [false, true] {
        serve_a_long_queue(is_direct).await;
    }
}

async fn serve_a_long_queue(is_direct: bool) {
    const WAITERS: u64 = 1_100;
    let server = RedisServer::start_durable();
    let [manager, other] = [(); 2].map(|()| LockManager::from_url(&server.url()).unwrap());
    let (raw, begun) = (server.raw(), Arc::new(Notify::new()));
    let first = manager
        .lock("boleto:long")
        .once(DAY)
        .on_interrupted(OnInterrupted::Run)
        .run(async || {
            begun.notify_one();
            let queue = wire::queue("boleto:long");
            timing::until("all wait", timing::timeout(), || {
                raw.run::<u64>(&["ZCARD", &queue]) == WAITERS
            })
            .await;
            if is_direct {
                warm(&manager, &raw).await;
            }
            raw.run::<()>(&["CONFIG", "SET", "slowlog-max-len", "100000"]);
            raw.run::<()>(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
            Ok::<_, ()>(1)
        });
    let waiters = async {
        begun.notified().await;
        let mut calls = JoinSet::new();
        for _ in 0..WAITERS {
            let other = other.clone();
            calls.spawn(async move {
                other
                    .lock("boleto:long")
                    .once(DAY)
                    .on_interrupted(OnInterrupted::Run)
                    .run(async || Ok::<_, ()>(2))
                    .await
            });
        }
        calls.join_all().await
    };
    let (first, waiters) =
        timing::soon("all have the value", async { tokio::join!(first, waiters) }).await;
    assert!(
        waiters
            .into_iter()
            .chain([first])
            .all(|paid| paid.unwrap().unwrap().value == 1)
    );
    let log = format!(
        "{:?}",
        raw.run::<redis::Value>(&["SLOWLOG", "GET", "100000"])
    );
    assert!(
        log.matches("succeeded\"").count() + log.matches("\"repeated ").count() >= 3,
        "one script has walked the whole queue"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_that_may_not_be_stored_is_stored_when_the_right_is_back() {
    let server = RedisServer::start();
    let (manager, raw) = (server.manager(), server.raw());
    let function = async || {
        raw.run::<()>(&["ACL", "SETUSER", "default", "-evalsha", "-eval"]);
        Ok::<_, ()>(1)
    };
    let paid = manager
        .lock("boleto:refused")
        .once(DAY)
        .on_interrupted(OnInterrupted::Run)
        .run(function)
        .await;
    assert_eq!(paid.unwrap().unwrap().value, 1);
    timing::pass(timing::lease() * 3).await;
    raw.run::<()>(&["ACL", "SETUSER", "default", "+evalsha", "+eval"]);
    // it returns when the manager has nothing left to send
    timing::soon("the release is confirmed", manager.shutdown(DAY)).await;
    let other = server.manager();
    let again = other
        .lock("boleto:refused")
        .once(DAY)
        .on_interrupted(OnInterrupted::Run);
    let again = again.run(async || Ok::<_, ()>(2)).await;
    assert_eq!(again.unwrap().unwrap().value, 1);
}

/// A proxy closes the connection at each large request, as Redis does above `proto-max-bulk-len`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_that_ends_each_connection_is_left_out() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let manager = server.manager_at(&proxy.address());
    let large = "x".repeat(100_000);
    let _limit = proxy.hang_up_at(|request| {
        let arguments = request.arguments();
        arguments.iter().any(|argument| argument.len() > 50_000)
    });
    let first = manager
        .lock("boleto:large")
        .once(DAY)
        .on_interrupted(OnInterrupted::Run);
    let first = first.run(async || Ok::<_, ()>(large.clone())).await;
    assert_eq!(first.unwrap().unwrap().value, large);
    // it returns when the manager has nothing left to send
    timing::soon("the release is confirmed", manager.shutdown(DAY)).await;
    let other = server.manager();
    let again = other
        .lock("boleto:large")
        .once(DAY)
        .on_interrupted(OnInterrupted::Run);
    let again = again.run(async || Ok::<_, ()>(String::new())).await;
    assert!(
        matches!(again, Err(LockError::NoResult { .. })),
        "{again:?}"
    );
}

/// A backend that was written before there were marks.
#[derive(Debug)]
struct WithoutMarks(MemoryBackend);

impl Backend for WithoutMarks {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::new();
        capabilities.once = true;
        capabilities
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        self.0.run(channel, notifier)
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        assert_eq!(request.mark, None);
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

#[tokio::test]
async fn a_backend_without_marks_keeps_once_and_cannot_refuse() {
    let manager = LockManager::builder()
        .backend(WithoutMarks(MemoryBackend::new()))
        .build()
        .unwrap();
    let request = manager
        .lock("boleto:42")
        .once(DAY)
        .on_interrupted(OnInterrupted::Run);
    let refusing = request.clone().on_interrupted(OnInterrupted::RefuseAfter(
        lockruntime::EffectStart::AtStartEffect,
    ));
    let refused = refusing.run(async || Ok::<_, ()>(0)).await;
    assert!(
        matches!(refused, Err(LockError::Unsupported { .. })),
        "{refused:?}"
    );
    for value in [1, 2] {
        let paid = request.clone().run(async || Ok::<_, ()>(value)).await;
        assert_eq!(paid.unwrap().unwrap().value, 1);
    }
}

#[tokio::test]
async fn a_release_timeout_of_zero_fails_no_call() {
    let server = RedisServer::start();
    let manager = server
        .manager_builder()
        .release_timeout(Duration::ZERO)
        .build()
        .unwrap();
    manager.lock("boleto:first").run(async || {}).await.unwrap();
    drop(manager.lock("boleto:reject").try_acquire().await.unwrap());
    assert_eq!(
        manager
            .lock("boleto:skip")
            .run_or_skip(async || 1)
            .await
            .unwrap(),
        Some(1)
    );
}
