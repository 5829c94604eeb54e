//! What a function without `once` does at the mark of an interrupted attempt.

use std::assert_matches;
use std::collections::VecDeque;
use std::future::{pending, ready};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lockruntime::backend::memory::MemoryBackend;
use lockruntime::backend::{
    AcquireReply, AcquireRequest, Backend, BackendError, BackendErrorKind, BoxFuture, Capabilities,
    Entry, HeartbeatReply, HeartbeatRequest, Notifier, ReleaseRequest, Released, RenewRequest,
    Renewed, Replaced, Replacement, Replies, Snapshot, WithdrawRequest, Withdrawn,
};
use lockruntime::testing::TestLocks;
use lockruntime::{
    LockError, LockManager, OnInterrupted, OnMark, Resolution, Resolved, distributed_lock, key,
    start_effect,
};
use tests::lookups::Lookups;
use tests::{logs, timing};
use tokio::time::{Instant, sleep};

use crate::support::{alone, is_busy};

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Outcome<T = ()> = Result<T, LockError>;

const DAY: Duration = Duration::from_hours(24);

#[distributed_lock(key = "order:<id>", once = "forever", on_interrupted = "refuse")]
async fn time_out(id: u64) -> Result<(), Failure> {
    lockruntime::start_effect();
    Err("no answer".into())
}

#[distributed_lock(key = "order:<id>", on_mark = "refuse")]
async fn cancel(id: u64) -> Outcome {
    Ok(())
}

#[distributed_lock(key = "order:<id>", on_mark = "run", guard = lock)]
async fn is_told(id: u64) -> Outcome<bool> {
    Ok(lock.was_interrupted())
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(outcome: Outcome<T>) {
    let error = outcome.unwrap_err();
    assert_matches!(&error, LockError::Interrupted { key, .. } if key.as_str() == "order:1");
}

#[test]
fn refuse_fails_or_skips_until_the_mark_is_resolved() {
    #[distributed_lock(key = "order:<id>", on_mark = "refuse", mode = "skip", min_hold = "1h")]
    async fn expire(id: u64) -> Outcome<Option<()>> {
        Ok(Some(()))
    }
    #[distributed_lock(key = "order:<id>", on_mark = "refuse", mode = "reject")]
    async fn try_cancel(id: u64) -> Outcome {
        Ok(())
    }
    alone(|locks| async move {
        time_out(1).await.unwrap_err();
        assert_refused(cancel(1).await);
        assert_refused(try_cancel(1).await);
        assert_eq!(expire(1).await.unwrap(), None);
        cancel(2).await.unwrap();

        // No refusal has kept the key, also not for its `min_hold`.
        let answer = ready(Outcome::Ok(Resolution::<()>::NotDone));
        let resolved = locks.resolve(key!("order:1"), || answer).await.unwrap();
        assert_eq!(resolved.unwrap(), Resolved::NotDone);
        assert_eq!(expire(1).await.unwrap(), Some(()));
    });
}

#[test]
fn run_is_told_the_truth_and_leaves_the_mark() {
    alone(|locks| async move {
        time_out(1).await.unwrap_err();
        assert!(is_told(1).await.unwrap());
        assert!(is_told(1).await.unwrap());
        assert!(!is_told(2).await.unwrap());

        let both = locks.lock_all(["order:1", "order:2"]).on_mark(OnMark::Run);
        let guard = both.acquire().await.unwrap();
        let told: Vec<_> = guard.each().map(|lock| lock.was_interrupted()).collect();
        assert_eq!(told, [true, false]);
    });
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_function_with_on_mark_leaves_no_mark() {
    let process = TestLocks::new();
    let locks = process.manager();
    let request = locks.lock("order:1").on_mark(OnMark::Refuse);
    let stopped = request.max_hold(DAY).run(pending::<()>).await;
    assert_matches!(stopped, Err(LockError::HoldCapReached { .. }));
    assert_eq!(locks.mark_ttl("order:1").await.unwrap(), None);
}

#[test]
fn a_list_a_shared_lock_and_a_nested_call_are_refused_too() {
    #[distributed_lock(key = ["account:<id>", "order:<id>"], on_mark = "refuse")]
    async fn by_list(id: u64) -> Outcome {
        Ok(())
    }
    #[distributed_lock(key = "order:<id>", permits = 3, on_mark = "refuse")]
    async fn by_permit(id: u64) -> Outcome {
        Ok(())
    }
    #[distributed_lock(key = "order:<id>", access = "read", on_mark = "refuse")]
    async fn by_reader(id: u64) -> Outcome {
        Ok(())
    }
    alone(|locks| async move {
        time_out(1).await.unwrap_err();
        assert_refused(by_list(1).await);
        assert!(!is_busy(&locks, "account:1").await);
        assert_refused(by_permit(1).await);
        assert_refused(by_reader(1).await);
        assert_refused(locks.lock("order:1").run(|| cancel(1)).await.unwrap());
        assert_refused(locks.lock("order:1").run(|| by_list(1)).await.unwrap());
        let both = locks.lock_all(["account:1", "order:1"]);
        assert_refused(both.run(|| by_list(1)).await.unwrap());
        by_list(2).await.unwrap();

        let mut keys: Vec<_> = (0..200).map(|id| format!("account:{id}")).collect();
        keys.push("order:1".to_owned());
        let all = locks.lock_all(keys.iter().map(lockruntime::raw));
        assert_refused(all.on_mark(OnMark::Refuse).acquire().await);
    });
}

#[test]
fn the_running_attempt_of_a_caller_is_no_mark() {
    #[distributed_lock(key = "order:<id>", once = "forever", on_interrupted = "run")]
    async fn decline(id: u64) -> Outcome {
        cancel(id).await
    }
    alone(|_| async { decline(1).await.unwrap() });
}

/// Runs `nested` in an attempt to pay order 1, which then fails.
async fn inside_payment<T>(locks: &LockManager, nested: impl Future<Output = T>) -> T {
    let order = locks.lock("order:1").once(Duration::MAX);
    let attempt = async || Err::<(), _>(nested.await);
    let payment = order.on_interrupted(OnInterrupted::Run).run(attempt);
    payment.await.unwrap().err().unwrap()
}

#[test]
fn a_nested_call_is_refused_until_its_caller_takes_its_effect_back() {
    #[distributed_lock(key = ["account:<id>", "order:<id>"], on_mark = "refuse")]
    async fn by_list(id: u64) -> Outcome {
        Ok(())
    }
    alone(|locks| async move {
        inside_payment(&locks, async {
            let effect = start_effect();
            let error = cancel(1).await.unwrap_err();
            assert_matches!(error, LockError::Interrupted { nested: true, .. });
            for words in [
                "a function without the attribute",
                "Never change its `on_mark`",
            ] {
                assert!(error.to_string().contains(words), "{error}");
            }
            assert_refused(by_list(1).await);
            assert!(!is_busy(&locks, "account:1").await);
            assert_refused(locks.lock("order:1").run(|| cancel(1)).await.unwrap());
            assert!(!is_told(1).await.unwrap());
            cancel(2).await.unwrap();

            effect.did_not_happen();
            cancel(1).await.unwrap();
            by_list(1).await.unwrap();
        })
        .await;
    });
}

#[test]
fn an_effect_that_starts_during_the_lookup_refuses_a_nested_call() {
    alone(|locks| async move {
        let both = async { tokio::join!(biased; cancel(1), async { start_effect() }).0 };
        assert_refused(inside_payment(&locks, both).await);
    });
}

#[test]
fn a_nested_call_is_refused_if_an_inner_call_would_mark_its_key() {
    #[distributed_lock(key = "charge:1", once = "forever", on_interrupted = "run")]
    async fn charge() -> Result<(), Failure> {
        start_effect();
        Err("no answer".into())
    }
    #[distributed_lock(key = "bank", max_hold = "100ms")]
    async fn hang() -> Outcome {
        pending().await
    }
    for is_stopped in [false, true] {
        alone(|locks| async move {
            let nested = async {
                if is_stopped {
                    hang().await.unwrap_err();
                } else {
                    charge().await.unwrap_err();
                }
                cancel(1).await
            };
            assert_refused(inside_payment(&locks, nested).await);
            assert_refused(cancel(1).await);
        });
    }
}

#[test]
fn a_call_inside_a_retry_is_refused_by_the_earlier_attempts_mark() {
    alone(|locks| async move {
        inside_payment(&locks, async { start_effect() }).await;
        let nested = inside_payment(&locks, cancel(1)).await;
        assert_matches!(nested, Err(LockError::Interrupted { nested: false, .. }));
    });
}

#[test]
fn a_nested_call_that_is_skipped_for_an_effect_logs_the_fix() {
    #[distributed_lock(key = "order:<id>", on_mark = "refuse", mode = "skip")]
    async fn expire(id: u64) -> Outcome<Option<()>> {
        Ok(Some(()))
    }
    let log = logs::ThreadLog::start();
    alone(|locks| async move {
        let nested = async {
            start_effect();
            expire(1).await
        };
        assert_eq!(inside_payment(&locks, nested).await.unwrap(), None);
    });
    let lines = log.lines();
    let line = lines.iter().find(|line| line.contains("::expire"));
    let line = line.unwrap_or_else(|| panic!("{lines:#?}"));
    assert!(line.contains("Never change its `on_mark`"), "{line}");
}

#[test]
fn each_way_of_the_builder_honours_it() {
    let locks = alone(|locks| async move {
        time_out(1).await.unwrap_err();
        let request = || locks.lock("order:1").on_mark(OnMark::Refuse);
        assert_refused(request().acquire().await);
        assert_refused(request().try_acquire().await);
        assert_refused(request().run(async || {}).await);
        assert!(request().acquire_or_skip().await.unwrap().is_none());
        assert!(request().run_or_skip(async || {}).await.unwrap().is_none());
        locks
    });
    let request = || locks.lock("order:1").on_mark(OnMark::Refuse);
    assert_refused(request().blocking_acquire());
    assert_refused(request().blocking_run(|| ()));
}

/// What a [`Scripted`] backend does with one lookup.
#[derive(Debug)]
enum Answer {
    Fails(BackendErrorKind),
    Hangs,
    /// The key has no mark, which takes this long to find out.
    Takes(Duration),
    /// The key has a mark and a result.
    Settled,
}

/// Locks work as usual, while lookups follow a script, and find no mark after its end.
#[derive(Clone, Debug)]
struct Scripted {
    inner: MemoryBackend,
    has_marks: bool,
    script: Arc<Mutex<VecDeque<Answer>>>,
    lookups: Arc<AtomicUsize>,
}

impl Scripted {
    fn new(script: impl IntoIterator<Item = Answer>) -> Self {
        Self {
            inner: MemoryBackend::new(),
            has_marks: true,
            script: Arc::new(Mutex::new(script.into_iter().collect())),
            lookups: Arc::default(),
        }
    }

    fn manager(&self) -> LockManager {
        let builder = LockManager::builder().backend(self.clone());
        builder.build().unwrap()
    }
}

impl Backend for Scripted {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = self.inner.capabilities();
        capabilities.marks = self.has_marks;
        capabilities
    }

    fn mark(&self, _: &str) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        self.lookups.fetch_add(1, SeqCst);
        match self.script.lock().unwrap().pop_front() {
            Some(Answer::Fails(kind)) => Box::pin(ready(Err(BackendError::new(kind, "scripted")))),
            Some(Answer::Hangs) => Box::pin(pending()),
            Some(Answer::Takes(time)) => Box::pin(async move {
                sleep(time).await;
                Ok(None)
            }),
            Some(Answer::Settled) => Box::pin(ready(Ok(Some(DAY)))),
            None => Box::pin(ready(Ok(None))),
        }
    }

    fn check_data_loss(&self) -> BoxFuture<Result<(), BackendError>> {
        self.inner.check_data_loss()
    }

    fn result(&self, _: &str, _: bool) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        Box::pin(ready(Ok(Some(DAY))))
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        self.inner.run(channel, notifier)
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        self.inner.acquire(request)
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        to: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        self.inner.heartbeat(batch, to)
    }

    fn renew(&self, batch: Vec<RenewRequest>, to: Replies<Renewed>) -> BoxFuture<()> {
        self.inner.renew(batch, to)
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        self.inner.release(request)
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        self.inner.withdraw(request)
    }

    fn read_result(&self, record: &str) -> BoxFuture<Result<Option<Entry>, BackendError>> {
        self.inner.read_result(record)
    }

    fn replace_result(
        &self,
        record: &str,
        replacement: Replacement,
    ) -> BoxFuture<Result<Replaced, BackendError>> {
        self.inner.replace_result(record, replacement)
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        self.inner.snapshot(record)
    }
}

#[tokio::test]
async fn only_a_call_with_the_argument_looks() {
    let backend = Scripted::new([]);
    let locks = backend.manager();
    locks.lock("order:1").run(async || {}).await.unwrap();
    assert_eq!(backend.lookups.load(SeqCst), 0);
    locks.scope(cancel(1)).await.unwrap();
    assert_eq!(backend.lookups.load(SeqCst), 1);
}

#[tokio::test]
async fn a_mark_beside_a_result_does_not_count() {
    let locks = Scripted::new([Answer::Settled]).manager();
    locks.scope(cancel(1)).await.unwrap();
}

#[tokio::test]
async fn a_function_does_not_run_if_its_mark_cannot_be_read() {
    for on_mark in [OnMark::Refuse, OnMark::Run] {
        let locks = Scripted::new([Answer::Fails(BackendErrorKind::Permission)]).manager();
        let request = locks.lock("order:1").on_mark(on_mark);
        let outcome = request.run_or_skip(async || {}).await;
        assert_matches!(&outcome, Err(LockError::Backend { source, .. }) if source.kind() == lockruntime::BackendErrorKind::Permission);
        assert!(!is_busy(&locks, "order:1").await);
    }
}

#[tokio::test]
async fn a_temporary_error_of_the_lookup_is_retried() {
    let locks = Scripted::new([Answer::Fails(BackendErrorKind::NotReady)]).manager();
    locks.scope(cancel(1)).await.unwrap();
}

#[tokio::test]
async fn a_lock_that_is_lost_during_the_lookup_starts_nothing() {
    let backend = Scripted::new([Answer::Hangs]);
    let locks = backend.manager();
    let request = locks.lock("order:1").lease(timing::lease()).wait(DAY);
    let evict = async {
        let has_looked = || backend.lookups.load(SeqCst) > 0;
        timing::until("it looks", timing::timeout(), has_looked).await;
        let owner = locks.snapshot("order:1").await.unwrap().held.unwrap().owner;
        assert_eq!(locks.evict("order:1", owner).await.unwrap(), Released::Free);
    };
    let acquire = timing::soon("it notices", request.on_mark(OnMark::Run).acquire());
    let (acquired, ()) = tokio::join!(acquire, evict);
    assert_matches!(acquired, Err(error @ LockError::Backend { .. }) if error.is_safe_to_retry());
}

#[tokio::test(start_paused = true)]
async fn the_lookup_counts_towards_the_wait() {
    let process = TestLocks::new();
    let locks = process.manager();
    let outer = async || {
        // The first call has the turn for 3 s, and the second can't read the mark after that.
        let first = locks.lock("order:1").run(async || {
            sleep(Duration::from_secs(3)).await;
            process.cut();
        });
        let second = locks.lock("order:1").wait(Duration::from_secs(5));
        let second = second.on_mark(OnMark::Refuse).run(async || {});
        let start = Instant::now();
        let (_, second) = tokio::join!(biased; first, second);
        process.heal();
        assert_matches!(second, Err(LockError::Backend { .. }));
        assert_eq!(start.elapsed().as_secs_f32().round(), 5.0);
    };
    locks.lock("order:1").run(outer).await.unwrap();
}

/// Locks 64 keys for each of `delays`, whose lookups take that long, with a `wait` of 1 s.
async fn lock_a_slow_list(delays: &[Duration], watchdog: bool) -> Outcome<Duration> {
    let batches = delays.iter().flat_map(|delay| [*delay; 64]);
    let locks = Scripted::new(batches.map(Answer::Takes)).manager();
    let keys: Vec<_> = (0..delays.len() * 64)
        .map(|id| format!("order:{id}"))
        .collect();
    let list = locks.lock_all(keys.iter().map(lockruntime::raw));
    let list = list
        .lease(timing::lease())
        .watchdog(watchdog)
        .wait(Duration::from_secs(1));
    Ok(list.on_mark(OnMark::Refuse).acquire().await?.remaining())
}

#[tokio::test]
async fn a_long_list_outlasts_its_wait_and_a_lease_that_only_it_renews() {
    // The first answer alone takes longer than the wait and the lease.
    let slow = timing::lease().max(Duration::from_secs(1)) * 3 / 2;
    let mut delays = vec![Duration::ZERO; usize::try_from(slow.as_secs()).unwrap() * 4 + 8];
    delays[0] = slow;
    let (renewed, unrenewed) = tokio::join!(
        lock_a_slow_list(&delays, true),
        lock_a_slow_list(&delays, false)
    );
    assert!(!renewed.unwrap().is_zero());
    assert!(!unrenewed.unwrap().is_zero());
}

#[tokio::test]
async fn the_lookups_of_a_list_share_one_deadline() {
    // Two batches get 1.5 s, which is enough for either of these, but not for both.
    let outcome = lock_a_slow_list(&[Duration::from_millis(900); 2], true).await;
    assert_matches!(outcome, Err(LockError::Backend { source, .. }) if source.kind() == BackendErrorKind::Timeout);
}

#[tokio::test]
async fn a_backend_without_marks_refuses_the_argument() {
    let mut backend = Scripted::new([]);
    backend.has_marks = false;
    let locks = backend.manager();
    for outcome in [
        locks.scope(cancel(1)).await,
        locks.scope(is_told(1)).await.map(drop),
    ] {
        assert_matches!(outcome, Err(LockError::Unsupported { what, .. }) if what.contains("`on_mark`"));
    }
}

#[test]
fn each_exclusive_function_that_ignores_the_marks_of_its_key_is_named_once() {
    #[distributed_lock(key = "seat:<id>", once = "forever", on_interrupted = "refuse")]
    async fn pay(id: u64) -> Outcome {
        lockruntime::start_effect();
        Ok(())
    }
    #[distributed_lock(key = "seat:{number}", mode = "skip")]
    async fn called_first(number: u64) {}
    #[distributed_lock(key = ["row:<id>", "seat:<id>"], mode = "skip")]
    async fn called_later(id: u64) {}
    #[distributed_lock(key = "seat:<id>", mode = "skip", on_mark = "run")]
    async fn stated(id: u64) {}
    #[distributed_lock(key = "seat:<id>", mode = "skip", access = "read")]
    async fn reader(id: u64) {}

    let log = logs::ThreadLog::start();
    alone(|_| async {
        called_first(1).await;
        assert_eq!(log.lines(), [""; 0]);
        for id in 1..3 {
            pay(id).await.unwrap();
            called_first(id).await;
            called_later(id).await;
            stated(id).await;
            reader(id).await;
        }
    });
    let lines = log.lines();
    assert_eq!(lines.len(), 2, "{lines:#?}");
    for (line, function) in lines.iter().zip(["::called_first`", "::called_later`"]) {
        for words in [
            function,
            "::pay`",
            r#"on_mark = "refuse""#,
            r#"on_mark = "run""#,
        ] {
            assert!(line.contains(words), "{words}: {line}");
        }
    }
}
