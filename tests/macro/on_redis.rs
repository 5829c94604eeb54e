//! The attribute on a real server: which commands a call sends, and which it doesn't.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lockruntime::{LockError, distributed_lock};
use tests::calls::{connect, variant};
use tests::wire::Verb;
use tests::{RedisServer, tidy, timing, wire};
use tokio::sync::oneshot;

type Answer<T = u64> = Result<T, LockError>;

struct Payment<T> {
    tenant: T,
    ran: Arc<AtomicU64>,
}

impl<T: Display> Payment<T> {
    #[distributed_lock(key = "boleto:empty-value-<self.tenant>", mode = "reject")]
    async fn of_self(&self) -> Answer {
        Ok(self.ran.fetch_add(1, Ordering::SeqCst))
    }

    #[distributed_lock(key = "boleto:empty-value-<self.tenant>:<id>")]
    async fn of_both(self, id: impl Display) -> Answer {
        Ok(self.ran.fetch_add(1, Ordering::SeqCst))
    }
}

#[distributed_lock(key = ["boleto:empty-value", "boleto:empty-value-<name>"])]
async fn by_pattern((name, ran): (&str, Arc<AtomicU64>)) -> Answer {
    Ok(ran.fetch_add(1, Ordering::SeqCst))
}

/// If a key's value is empty, the call sends no command, doesn't run the function, and returns an error with the placeholder. (An unknown
/// name, an `Option` and a method don't compile: `macro/ui/fail/key`.)
#[tokio::test]
async fn an_empty_value_is_refused_before_any_command() {
    let server = RedisServer::start();
    let (manager, monitor) = (server.manager(), server.monitor());
    connect(&manager).await;
    let ran = Arc::new(AtomicU64::new(0));
    let payment = |tenant| Payment {
        tenant,
        ran: Arc::clone(&ran),
    };
    // connect and load the scripts first
    let calls = async {
        payment("x").of_self().await.unwrap();
        payment("x").of_both(1).await.unwrap();
        by_pattern(("x", Arc::clone(&ran))).await.unwrap();
    };
    manager.scope(calls).await;
    assert_eq!(ran.swap(0, Ordering::SeqCst), 3);

    let mark = monitor.mark();
    let missing = async {
        [
            payment("").of_self().await.unwrap_err(),
            payment("x").of_both("").await.unwrap_err(),
            payment("").of_both(1).await.unwrap_err(),
            by_pattern(("", Arc::clone(&ran))).await.unwrap_err(),
        ]
    };
    let errors = manager.scope(missing).await;
    for (error, name) in errors
        .iter()
        .zip(["<self.tenant>", "<id>", "<self.tenant>", "<name>"])
    {
        assert!(matches!(error, LockError::InvalidKey { .. }), "{error}");
        assert!(!error.is_busy() && !error.is_safe_to_retry());
        assert!(format!("{error:#}").contains(name), "{error}");
    }
    assert_eq!(ran.load(Ordering::SeqCst), 0);
    let seen = monitor.since(mark);
    assert!(
        seen.iter().all(|seen| Verb::of_seen(seen).is_none()),
        "{seen:?}"
    );
    tidy::end(&server, "boleto:empty-value", timing::lease(), 0).await;
}

#[distributed_lock(key = "boleto:long-name-<name>", mode = "reject")]
async fn long_or_not(name: &str) -> Answer<String> {
    Ok(lockruntime::current().unwrap().key().to_string())
}

#[distributed_lock(key = "boleto:long-name-<name>", mode = "queue", wait = "300ms")]
async fn long_in_turn(name: &str) -> Answer<String> {
    Ok(lockruntime::current().unwrap().key().to_string())
}

/// Long keys are shortened to a readable prefix and a hash. Two long names that only differ at the end are still two locks.
#[tokio::test]
async fn long_keys_that_differ_at_their_end_are_different_locks() {
    let server = RedisServer::start();
    let manager = server.manager();
    connect(&manager).await;
    for length in [513, timing::times(100 * 1_024, 10 * 1_024 * 1_024)] {
        let name = "x".repeat(length);
        let other = format!("{name}y");
        let calls = async {
            let key = long_or_not(&name).await.unwrap();
            assert!(
                key.len() <= 512 && key.starts_with("boleto:long-name-xxx"),
                "{key}"
            );
            assert_eq!(long_in_turn(&name).await.unwrap(), key);
            assert_ne!(long_or_not(&other).await.unwrap(), key);

            let text = format!("boleto:long-name-{name}");
            let guard = manager
                .lock(lockruntime::raw(&text))
                .acquire()
                .await
                .unwrap();
            assert_eq!(guard.key().as_str(), key);
            assert!(long_or_not(&name).await.unwrap_err().is_busy());
            let error = long_in_turn(&name).await.unwrap_err();
            assert!(matches!(error, LockError::WaitTimedOut { .. }), "{error}");
            long_or_not(&other).await.unwrap();
            guard.release().await.unwrap();
        };
        manager.scope(calls).await;
    }
    tidy::end(&server, "boleto:long-name", timing::lease(), 0).await;
}

#[distributed_lock(key = "boleto:outlives-body-<id>")]
async fn spawns(id: u64, go: oneshot::Receiver<()>) -> Answer<tokio::task::JoinHandle<bool>> {
    let work = async move {
        go.await.unwrap();
        lockruntime::current().is_none()
    };
    Ok(tokio::spawn(work))
}

#[distributed_lock(key = "boleto:outlives-body-<id>")]
async fn streams(id: u64) -> Answer<impl Iterator<Item = bool>> {
    assert!(lockruntime::current().is_some());
    Ok(std::iter::repeat_with(|| lockruntime::current().is_none()).take(3))
}

/// The lock ends when the function returns. Tasks that it spawned, or a stream that it returned, continue without the lock, and can check
/// that. (Functions that aren't async, or return a future, don't compile: `macro/ui/fail/function`.)
#[tokio::test]
async fn work_that_outlives_the_body_is_outside_of_the_lock() {
    let server = RedisServer::start();
    let (manager, raw) = (server.manager(), server.raw());
    let (go, gone) = oneshot::channel();
    let task = manager.scope(spawns(1, gone)).await.unwrap();
    assert!(!task.is_finished());
    assert!(!raw.has(&wire::record("boleto:outlives-body-1")));
    go.send(()).unwrap();
    assert!(
        task.await.unwrap(),
        "the task believes that it has the lock"
    );

    let stream = manager.scope(streams(1)).await.unwrap();
    assert!(!raw.has(&wire::record("boleto:outlives-body-1")));
    assert_eq!(stream.collect::<Vec<_>>(), [true; 3]);
    tidy::end(&server, "boleto:outlives-body", timing::lease(), 0).await;
}

#[distributed_lock(key = "boleto:lease-units", lease = "30s")]
async fn in_seconds(lease_left: impl Fn() -> Duration) -> Answer<Duration> {
    Ok(lease_left())
}

#[distributed_lock(key = "boleto:lease-units", lease = "30000ms")]
async fn in_millis(lease_left: impl Fn() -> Duration) -> Answer<Duration> {
    Ok(lease_left())
}

#[distributed_lock(key = "boleto:lease-units", lease = length)]
async fn computed(length: Duration) -> Answer<()> {
    Ok(())
}

/// The lease is correct in all units. A computed lease is checked before any command is sent. (For wrong literals see
/// `macro/ui/fail/duration`.)
#[tokio::test]
async fn the_server_gets_the_lease_and_no_request_with_a_wrong_one() {
    let server = RedisServer::start();
    let (manager, monitor, raw) = (server.manager(), server.monitor(), server.raw());
    connect(&manager).await;
    let lease_left = || raw.left(&wire::record("boleto:lease-units")).unwrap();
    let leases = async {
        [
            in_seconds(lease_left).await.unwrap(),
            in_millis(lease_left).await.unwrap(),
        ]
    };
    for left in manager.scope(leases).await {
        let short = Duration::from_secs(15);
        assert!(left <= Duration::from_secs(30) && left > short, "{left:?}");
    }
    let mark = monitor.mark();
    for wrong in [
        Duration::ZERO,
        Duration::from_millis(1),
        Duration::from_secs(86_401),
        Duration::from_millis(u64::MAX),
        Duration::MAX,
    ] {
        let error = manager.scope(computed(wrong)).await.unwrap_err();
        assert!(
            matches!(error, LockError::InvalidLease { lease, .. } if lease == wrong),
            "{error}"
        );
    }
    let seen = monitor.since(mark);
    assert!(
        seen.iter().all(|seen| Verb::of_seen(seen).is_none()),
        "{seen:?}"
    );
    tidy::end(&server, "boleto:lease-units", Duration::from_secs(30), 0).await;
}

/// A nested call of the same key runs under the same lock, or returns an error at once with `reentrant = false`. A spawned task competes
/// for the lock. If two tasks nest two keys in opposite orders, `wait` ends the deadlock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_never_waits_for_its_own_lock() {
    let server = RedisServer::start();
    let manager = server.manager();
    let monitor = server.monitor();

    let outer = async || {
        let start = monitor.mark();
        let strict = manager.lock("boleto:own-lock").reentrant(false);
        let error = strict.run(async || {}).await.unwrap_err();
        assert_eq!(variant(&error), "SelfDeadlock", "{error}");
        let guard = manager.lock("boleto:own-lock").acquire().await.unwrap_err();
        assert_eq!(variant(&guard), "SelfDeadlock", "{guard}");
        assert_eq!(wire::executed(&monitor.since(start), Verb::Acquire), 0);

        let token = || lockruntime::current().unwrap().fencing_token();
        let nested = manager.lock("boleto:own-lock").run(async || token());
        assert_eq!(nested.await.unwrap(), token());

        let spawned = tokio::spawn({
            let manager = manager.clone();
            async move { manager.lock("boleto:own-lock").acquire().await.unwrap() }
        });
        let queue = wire::queue("boleto:own-lock");
        let raw = server.raw();
        timing::until("the spawned task queues", timing::timeout(), || {
            raw.has(&queue)
        })
        .await;
        assert!(!spawned.is_finished());
        // the block's value, not the task's
        Some(spawned)
    };
    let spawned = manager.lock("boleto:own-lock").run(outer).await.unwrap();
    let rival = timing::soon("the spawned task enters", spawned.unwrap()).await;
    rival.unwrap().release().await.unwrap();

    let both = Arc::new(tokio::sync::Barrier::new(2));
    let nested = |first: &'static str, second: &'static str| {
        let (manager, both) = (manager.clone(), Arc::clone(&both));
        tokio::spawn(async move {
            let body = async || {
                both.wait().await;
                let inner = manager.lock(second).wait(timing::millis(300));
                inner.run(async || {}).await
            };
            manager.lock(first).run(body).await.unwrap()
        })
    };
    let tasks = [
        nested("boleto:own-lock-a", "boleto:own-lock-b"),
        nested("boleto:own-lock-b", "boleto:own-lock-a"),
    ];
    let mut timed_out = 0;
    for task in tasks {
        let outcome = timing::soon("the waits end", task).await.unwrap();
        if let Err(error) = outcome {
            assert_eq!(variant(&error), "WaitTimedOut", "{error}");
            timed_out += 1;
        }
    }
    assert!(timed_out > 0);
    tidy::end(&server, "boleto:own-lock", timing::lease(), 0).await;
}
