//! What a call returns when something fails. A function never runs without its lock.

use std::any::Any;
use std::collections::HashSet;
use std::error::Error;
use std::future::pending;
use std::panic::panic_any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lockruntime::{LockError, LockManager, Mode, distributed_lock};
use tests::calls::{connect, count_in_turn, count_or_not, variant};
use tests::fault::Proxy;
use tests::server::{Port, Settings, lock_url, manager_builder};
use tests::{RedisServer, tidy, timing, wire};

/// After a timeout, a refusal, without a server and without rights, there are four errors, and the function never runs.
#[tokio::test]
async fn a_function_never_runs_without_its_lock() {
    let mut server =
        RedisServer::with(Settings::default().line("user poor on >word ~* &* +@connection"));
    let holder = server.manager();
    let caller = server.manager();
    connect(&caller).await;
    let count = Arc::new(AtomicU64::new(0));
    let guard = holder
        .lock("boleto:never-unlocked")
        .lease(timing::long_lease())
        .acquire()
        .await
        .unwrap();
    let mut errors = Vec::new();
    errors.push(
        caller
            .scope(count_in_turn("never-unlocked", Arc::clone(&count)))
            .await
            .unwrap_err(),
    );
    errors.push(
        caller
            .scope(count_or_not("never-unlocked", Arc::clone(&count)))
            .await
            .unwrap_err(),
    );
    guard.release().await.unwrap();
    let poor = manager_builder(&lock_url("poor:word@", &server.address()))
        .build()
        .unwrap();
    errors.push(
        poor.scope(count_or_not("never-unlocked", Arc::clone(&count)))
            .await
            .unwrap_err(),
    );
    errors.push(
        poor.scope(count_in_turn("never-unlocked", Arc::clone(&count)))
            .await
            .unwrap_err(),
    );
    // one warning: the poor user's missing rights
    tidy::end(&server, "boleto:never-unlocked", timing::lease(), 1).await;
    server.kill();
    errors.push(
        timing::soon(
            "no server",
            caller.scope(count_or_not("never-unlocked", Arc::clone(&count))),
        )
        .await
        .unwrap_err(),
    );
    errors.push(
        timing::soon(
            "no server",
            caller.scope(count_in_turn("never-unlocked", Arc::clone(&count))),
        )
        .await
        .unwrap_err(),
    );
    let variants: Vec<_> = errors.iter().map(variant).collect();
    assert_eq!(
        variants,
        [
            "WaitTimedOut",
            "Busy",
            "Backend",
            "Backend",
            "Backend",
            "Backend"
        ],
        "{errors:#?}"
    );
    assert_eq!(count.load(Ordering::SeqCst), 0);
}

#[derive(Debug, PartialEq)]
struct Declined(u64);

/// The fault during the release.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Cut,
    Timeout,
    NotOwner,
}

/// The end of the function.
#[derive(Clone, Copy, Debug)]
enum End {
    Error,
    Value,
    Panic,
}

/// Nine runs: the caller gets the function's result, whatever happens to the release.
#[tokio::test]
async fn a_failed_release_does_not_change_the_result() {
    for fault in [Fault::Cut, Fault::Timeout, Fault::NotOwner] {
        for end in [End::Error, End::Value, End::Panic] {
            release_fails(fault, end).await;
        }
    }
}

async fn release_fails(fault: Fault, end: End) {
    let server = RedisServer::start();
    let proxy = Arc::new(Proxy::before(&server.address()));
    let timeout = timing::millis(200);
    let manager = manager_builder(&server.url_at(&proxy.address()))
        .release_timeout(timeout)
        .build()
        .unwrap();
    let (other, raw) = (server.manager(), server.raw());
    let key = format!("boleto:failed-release-{fault:?}-{end:?}");
    let record = wire::record(&key);
    let call = tokio::spawn({
        let (proxy, key, record) = (Arc::clone(&proxy), key.clone(), record.clone());
        let raw = server.raw();
        async move {
            let body = async || {
                match fault {
                    Fault::Cut => proxy.refuse(),
                    Fault::Timeout => proxy.black_hole(),
                    Fault::NotOwner => raw.run(&["DEL", &record]),
                }
                match end {
                    End::Error => Err(Declined(42)),
                    End::Value => Ok("receipt"),
                    End::Panic => panic_any(Declined(43)),
                }
            };
            manager
                .lock(lockruntime::raw(&key))
                .lease(timing::long_lease())
                .run(body)
                .await
        }
    });
    let ended = timing::soon("the call returns", call).await;
    match end {
        End::Error => assert_eq!(ended.unwrap().unwrap(), Err(Declined(42)), "{fault:?}"),
        End::Value => assert_eq!(ended.unwrap().unwrap(), Ok("receipt"), "{fault:?}"),
        End::Panic => assert_eq!(payload(ended.unwrap_err()), Declined(43), "{fault:?}"),
    }
    if matches!(fault, Fault::NotOwner) {
        assert!(!raw.has(&record));
        other
            .lock(lockruntime::raw(&key))
            .try_acquire()
            .await
            .unwrap()
            .release()
            .await
            .unwrap();
    }
    // A lost lock is a warning, and a release that is retried is a notice.
    let warnings = usize::from(matches!(fault, Fault::NotOwner));
    timing::until("the failure is reported", timing::timeout(), || {
        tests::logs::notices_about(&key).len() + tests::logs::warnings_about(&[&key]).len() > 0
    })
    .await;
    proxy.heal();
    tidy::end(&server, &key, timing::lease(), warnings).await;
    let notices = tests::logs::notices_about(&key);
    assert_eq!(
        notices.len(),
        1 - warnings,
        "{fault:?}, {end:?}: {notices:?}"
    );
}

fn payload(error: tokio::task::JoinError) -> Declined {
    let payload: Box<dyn Any + Send> = error.into_panic();
    *payload
        .downcast::<Declined>()
        .expect("the panic's own payload")
}

#[derive(Debug)]
enum PayError {
    Lock(#[expect(dead_code, reason = "shown by Debug when a test fails")] LockError),
    Declined(Declined),
}

impl From<LockError> for PayError {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

#[derive(Clone, Copy, Debug)]
enum Inside {
    Declines,
    Panics,
    CancelsItself,
}

#[distributed_lock(key = "boleto:<id>", mode = "queue")]
async fn inner(id: &str, inside: Inside) -> Result<(), PayError> {
    match inside {
        Inside::Declines => Err(PayError::Declined(Declined(1))),
        Inside::Panics => panic_any(Declined(2)),
        Inside::CancelsItself => {
            // a part of the function times out, and the function continues
            let given_up = tokio::time::timeout(timing::micros(100), pending::<()>()).await;
            assert!(given_up.is_err());
            Ok(())
        }
    }
}

#[distributed_lock(key = "account:<id>", mode = "queue")]
async fn outer(id: &str, inside: Inside) -> Result<(), PayError> {
    inner(id, inside).await
}

/// Errors and panics are passed on unchanged, through one lock and through two nested ones, and each lock is released.
#[tokio::test]
async fn errors_and_panics_are_passed_on_unchanged() {
    let server = RedisServer::start();
    for nested in [false, true] {
        for inside in [Inside::Declines, Inside::Panics, Inside::CancelsItself] {
            let id = format!("passed-on-{inside:?}-{nested}");
            let manager = server
                .manager_builder()
                .lease(timing::long_lease())
                .build()
                .unwrap();
            let call = tokio::spawn(call(manager, id, inside, nested));
            let ended = timing::soon("the call returns", call).await;
            match inside {
                Inside::Declines => {
                    let PayError::Declined(declined) = ended.unwrap().unwrap_err() else {
                        panic!("another error")
                    };
                    assert_eq!(declined, Declined(1));
                }
                Inside::Panics => assert_eq!(payload(ended.unwrap_err()), Declined(2)),
                Inside::CancelsItself => ended.unwrap().unwrap(),
            }
            tidy::gone(&server).await;
        }
    }
    tidy::end(&server, ":passed-on", timing::lease(), 0).await;
}

async fn call(
    manager: LockManager,
    id: String,
    inside: Inside,
    nested: bool,
) -> Result<(), PayError> {
    manager
        .scope(async {
            if nested {
                outer(&id, inside).await
            } else {
                inner(&id, inside).await
            }
        })
        .await
}

#[distributed_lock(key = "boleto:<id>", mode = "reject")]
async fn without_a_manager(id: &str) -> Result<(), LockError> {
    Ok(())
}

/// Eleven causes, from a busy lock to a missing manager, have ten variants. Each has key and mode, and errors of the storage also have
/// its message.
#[tokio::test(flavor = "multi_thread")]
async fn each_cause_has_its_own_variant_or_kind() {
    let server =
        RedisServer::with(Settings::default().line("user poor on >word ~* &* +@connection"));
    let locks = server.manager();
    let key = "boleto:each-cause";
    let mut errors = Vec::new();
    let guard = locks.lock(key).acquire().await.unwrap();
    errors.push(locks.lock(key).try_acquire().await.unwrap_err());
    let wait = timing::millis(50);
    errors.push(locks.lock(key).wait(wait).acquire().await.unwrap_err());
    guard.release().await.unwrap();
    let stopped = server.manager();
    stopped.shutdown(Duration::ZERO).await;
    errors.push(stopped.lock(key).acquire().await.unwrap_err());
    let port = Port::claim();
    let nowhere = lock_url("", &format!("127.0.0.1:{}", port.number()));
    let nowhere = manager_builder(&nowhere).build().unwrap();
    errors.push(nowhere.lock(key).try_acquire().await.unwrap_err());
    let poor = manager_builder(&lock_url("poor:word@", &server.address()))
        .build()
        .unwrap();
    errors.push(poor.lock(key).try_acquire().await.unwrap_err());
    errors.push(locks.lock("").acquire().await.unwrap_err());
    let short = locks.lock(key).lease(Duration::from_millis(1));
    errors.push(short.acquire().await.unwrap_err());
    let raw = server.raw();
    let lost = locks.lock(key).run(async || {
        raw.run::<()>(&["DEL", &wire::record(key)]);
        std::future::pending::<()>().await;
    });
    errors.push(timing::soon("the loss is noticed", lost).await.unwrap_err());
    let capped = locks.lock(key).max_hold(timing::millis(50));
    let capped = capped.run(std::future::pending::<()>);
    errors.push(timing::soon("the cap ends it", capped).await.unwrap_err());
    let nested = locks
        .lock(key)
        .run(async || locks.lock(key).acquire().await.map(drop));
    errors.push(nested.await.unwrap().unwrap_err());
    errors.push(without_a_manager("each-cause").await.unwrap_err());

    let variants: HashSet<_> = errors.iter().map(variant).collect();
    // An outage and a missing permission only differ in their kind.
    assert_eq!(variants.len() + 1, errors.len(), "{errors:#?}");
    for error in &errors {
        let whole: &(dyn Error + Send + Sync + 'static) = error;
        let at_storage = matches!(error, LockError::Backend { .. });
        assert_eq!(whole.source().is_some(), at_storage, "{error:?}");
        let expected = if matches!(error, LockError::InvalidKey { .. }) {
            "(none)"
        } else if matches!(error, LockError::NotConfigured { .. }) {
            "boleto:<id>"
        } else {
            key
        };
        assert_eq!(error.key(), expected, "{error:?}");
        assert!(error.to_string().contains(expected), "{error}");
    }
    let modes: Vec<_> = errors.iter().map(LockError::mode).collect();
    let (queue, reject) = (Mode::Queue, Mode::Reject);
    assert_eq!(
        modes,
        [
            reject, queue, queue, reject, reject, queue, queue, queue, queue, queue, reject
        ]
    );
    // three warnings: the lost lock, `max_hold`, and the poor user's missing rights
    tidy::end(&server, key, timing::lease(), 3).await;
    drop::<LockManager>(stopped);
}
