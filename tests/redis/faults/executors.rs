//! Locks work with every executor. The watchdog has its own thread, and the caller's future needs no timers, no I/O and no runtime.

use std::sync::{Arc, Barrier};
use std::thread;

use futures_executor::{LocalPool, ThreadPool, block_on};
use futures_util::future::join;
use lockruntime::{LockError, LockGuard, LockManager, distributed_lock};
use tests::{RedisServer, tidy, timing, wire};
use tokio::runtime::{Builder, Runtime};

/// Checks that it is the only function with its key, and lets other tasks run meanwhile.
#[distributed_lock(key = "boleto:<id>", lease = "30s")]
async fn body(id: &str) -> Result<u64, LockError> {
    for _ in 0..3 {
        yields().await;
    }
    Ok(lockruntime::current().map_or(0, |held_lock| held_lock.fencing_token().get()))
}

/// Completes at the second poll. Works on every executor.
async fn yields() {
    let mut polled = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut polled, true) {
            return std::task::Poll::Ready(());
        }
        context.waker().wake_by_ref();
        std::task::Poll::Pending
    })
    .await;
}

/// Uses everything that callers can do: an annotated call, one that has to wait, a guard that is released and one that is dropped, waiting
/// for a loss, and a refusal.
async fn everything(locks: LockManager, id: &'static str) {
    let key = format!("boleto:{id}");
    let first = locks.scope(body(id)).await.unwrap();
    let guard = locks.lock(lockruntime::raw(&key)).acquire().await.unwrap();
    assert!(guard.fencing_token().get() > first);
    let refused = locks
        .lock(lockruntime::raw(&key))
        .try_acquire()
        .await
        .unwrap_err();
    assert!(refused.is_busy(), "{refused}");
    let late = locks
        .lock(lockruntime::raw(&key))
        .wait(timing::millis(30))
        .acquire()
        .await;
    assert!(late.unwrap_err().is_busy());
    // waits for the guard, which is dropped meanwhile
    let turn = locks.scope(body(id));
    let (token, ()) = join(turn, async {
        yields().await;
        drop(guard);
    })
    .await;
    assert!(token.unwrap() > first);
    let guard = locks.lock(lockruntime::raw(&key)).acquire().await.unwrap();
    guard.release().await.unwrap();
    locks
        .lock(lockruntime::raw(&key))
        .run(yields)
        .await
        .unwrap();
}

fn current_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// A manager with leases that are longer than the tests. If a lock is gone, it was released.
fn manager(server: &RedisServer) -> LockManager {
    server
        .manager_builder()
        .lease(timing::long_lease())
        .build()
        .unwrap()
}

/// The checks at the end of a test without a runtime.
fn end(server: &RedisServer, id: &str) {
    current_thread().block_on(tidy::end(
        server,
        &format!("boleto:{id}"),
        timing::lease(),
        0,
    ));
}

/// Checks that a lock was released long before the end of its lease.
fn wait_for_release(server: &RedisServer) {
    let raw = server.raw();
    timing::block_until("the lock is released", timing::timeout(), || {
        tidy::left_behind(&raw).is_empty()
    });
}

#[test]
fn a_current_thread_runtime() {
    let server = RedisServer::start();
    current_thread().block_on(everything(manager(&server), "current-thread"));
    end(&server, "current-thread");
}

#[test]
fn a_multi_thread_runtime() {
    let server = RedisServer::start();
    let runtime = Builder::new_multi_thread()
        .worker_threads(4)
        .enable_all()
        .build()
        .unwrap();
    let locks = manager(&server);
    let tasks: Vec<_> = (0..20)
        .map(|_| {
            let locks = locks.clone();
            runtime.spawn(async move { locks.scope(body("multi-thread")).await.unwrap() })
        })
        .collect();
    let mut tokens: Vec<_> = tasks
        .into_iter()
        .map(|task| runtime.block_on(task).unwrap())
        .collect();
    tokens.sort_unstable();
    tokens.dedup();
    assert_eq!(tokens.len(), 20);
    runtime.block_on(everything(locks, "multi-thread"));
    end(&server, "multi-thread");
}

/// A runtime without timers and I/O.
#[test]
fn a_runtime_without_time_and_io() {
    let server = RedisServer::start();
    let runtime = Builder::new_current_thread().build().unwrap();
    runtime.block_on(everything(manager(&server), "no-driver"));
    drop(runtime);
    end(&server, "no-driver");
}

/// Without tokio.
#[test]
fn an_executor_that_is_not_tokio() {
    let server = RedisServer::start();
    let locks = manager(&server);
    block_on(everything(locks.clone(), "not-tokio"));
    // many tasks on one thread, and on several
    let mut pool = LocalPool::new();
    pool.run_until(everything(locks.clone(), "not-tokio"));
    let pool = ThreadPool::builder().pool_size(3).create().unwrap();
    let (sender, done) = std::sync::mpsc::channel();
    for _ in 0..12 {
        let (locks, sender) = (locks.clone(), sender.clone());
        pool.spawn_ok(async move {
            sender
                .send(locks.scope(body("not-tokio")).await.unwrap())
                .unwrap();
        });
    }
    drop(sender);
    assert_eq!(done.into_iter().count(), 12);
    end(&server, "not-tokio");
}

/// One manager with several runtimes of all kinds, each on its own thread.
#[test]
fn several_runtimes_in_one_process() {
    let server = RedisServer::start();
    let locks = manager(&server);
    let start = Arc::new(Barrier::new(6));
    let threads: Vec<_> = (0..6)
        .map(|number| {
            let (locks, start) = (locks.clone(), Arc::clone(&start));
            thread::spawn(move || {
                start.wait();
                let calls = async {
                    let mut tokens = Vec::new();
                    for _ in 0..10 {
                        tokens.push(locks.scope(body("several-runtimes")).await.unwrap());
                    }
                    tokens
                };
                match number % 3 {
                    0 => current_thread().block_on(calls),
                    1 => Builder::new_multi_thread().build().unwrap().block_on(calls),
                    _ => block_on(calls),
                }
            })
        })
        .collect();
    let mut tokens: Vec<_> = threads
        .into_iter()
        .flat_map(|thread| thread.join().unwrap())
        .collect();
    tokens.sort_unstable();
    tokens.dedup();
    assert_eq!(tokens.len(), 60);
    end(&server, "several-runtimes");
}

/// A runtime ends while one of its callers holds a lock and another waits. The lock and the ticket are released, and the manager works with
/// the next runtime.
#[test]
fn a_runtime_that_ends() {
    let server = RedisServer::start();
    let locks = manager(&server);
    let raw = server.raw();
    let key = "boleto:ends";
    for _ in 0..3 {
        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let (begun, begins) = std::sync::mpsc::channel();
        for locks in [locks.clone(), locks.clone()] {
            let begun = begun.clone();
            runtime.spawn(async move {
                let body = async || {
                    begun.send(()).unwrap();
                    std::future::pending::<()>().await;
                };
                locks.lock(key).run(body).await
            });
        }
        begins.recv_timeout(timing::timeout()).unwrap();
        timing::block_until("the other one queues", timing::timeout(), || {
            raw.run::<u64>(&["ZCARD", &wire::queue(key)]) == 1
        });
        drop(runtime);
        wait_for_release(&server);
        // shut down without waiting for tasks
        let runtime = Builder::new_multi_thread().enable_all().build().unwrap();
        let guard = runtime.block_on(locks.lock(key).acquire()).unwrap();
        runtime.spawn(async move {
            let _guard = guard;
            std::future::pending::<()>().await;
        });
        runtime.shutdown_background();
        wait_for_release(&server);
    }
    current_thread().block_on(everything(locks, "ends"));
    end(&server, "ends");
}

/// Blocking code under a lock, in a runtime and on a blocking thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spawn_blocking() {
    let server = RedisServer::start();
    let locks = server
        .manager_builder()
        .lease(timing::short_lease())
        .build()
        .unwrap();
    let handle = tokio::runtime::Handle::current();
    let inside = {
        let locks = locks.clone();
        tokio::task::spawn_blocking(move || {
            // with the runtime's handle, and without a runtime
            let guard = handle
                .block_on(locks.lock("boleto:blocking-pool").acquire())
                .unwrap();
            // longer than the lease: the watchdog renews while this thread blocks
            timing::block(timing::short_lease() * 2);
            assert!(guard.held_lock().is_held());
            let token = guard.fencing_token();
            drop(guard);
            let next = block_on(locks.lock("boleto:blocking-pool").acquire()).unwrap();
            assert!(next.fencing_token() > token);
            next
        })
    };
    let guard: LockGuard = timing::soon("it ends", inside).await.unwrap();
    let moved = tokio::task::spawn_blocking(move || drop(guard));
    moved.await.unwrap();
    everything(locks, "blocking-pool").await;
    tidy::end(&server, "boleto:blocking-pool", timing::lease(), 0).await;
}

/// A guard is dropped on a thread without a runtime, also after all other handles of its manager were dropped.
#[test]
fn a_thread_without_runtime() {
    let server = RedisServer::start();
    let locks = manager(&server);
    let key = "boleto:no-runtime";
    let guard = current_thread()
        .block_on(locks.lock(key).acquire())
        .unwrap();
    thread::spawn(move || drop(guard)).join().unwrap();
    wait_for_release(&server);
    let guard = block_on(locks.lock(key).acquire()).unwrap();
    drop(locks);
    thread::spawn(move || drop(guard)).join().unwrap();
    wait_for_release(&server);
    // a call that is dropped before its first reply
    let locks = manager(&server);
    let mut call = Box::pin(locks.lock(key).acquire());
    let waker = std::task::Waker::noop();
    drop(
        call.as_mut()
            .poll(&mut std::task::Context::from_waker(waker)),
    );
    drop(call);
    wait_for_release(&server);
    end(&server, "no-runtime");
}
