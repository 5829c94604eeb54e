//! Callers that send requests over a connection of their own runtime. Faults of the caller, the connection or the runtime must not have
//! worse effects than with requests through the watchdog's thread.

use std::future::pending;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use lockruntime::{Event, LockManager, LockManagerBuilder};
use rand::RngExt;
use tests::fault::{Close, Proxy};
use tests::server::Raw;
use tests::{RedisServer, tidy, timing, wire};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Barrier, Notify};
use tokio::task::JoinSet;

/// Records on which threads locks were released, because the event hook runs on the same thread.
#[derive(Clone, Default)]
struct Threads(Arc<Mutex<Vec<String>>>);

impl Threads {
    /// A manager with this hook.
    fn manager(&self, url: &str, direct: bool) -> LockManager {
        self.builder(url, direct)
            .wait(timing::long_wait())
            .build()
            .unwrap()
    }

    fn builder(&self, url: &str, direct: bool) -> LockManagerBuilder {
        let seen = self.clone();
        tests::server::manager_builder(url)
            .direct(direct)
            .on_event(move |event| {
                if let Event::Released { .. } = event {
                    let thread = std::thread::current();
                    let name = thread.name().unwrap_or_default().to_owned();
                    seen.list().push(name);
                }
            })
    }

    fn list(&self) -> std::sync::MutexGuard<'_, Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the latest release was sent by a caller.
    fn are_direct(&self) -> bool {
        self.list().last().is_some_and(|name| name != "lockruntime")
    }
}

/// Makes calls until this runtime uses its own connection.
async fn warm(locks: &LockManager, threads: &Threads) {
    let start = Instant::now();
    loop {
        locks
            .lock("boleto:direct-warm")
            .run(async || {})
            .await
            .unwrap();
        if threads.are_direct() {
            return;
        }
        assert!(
            start.elapsed() < timing::timeout(),
            "this runtime never sends by itself"
        );
        timing::pass(Duration::from_millis(1)).await;
    }
}

fn runtime() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap()
}

fn connections(raw: &Raw) -> usize {
    let list: String = raw.run(&["CLIENT", "LIST"]);
    list.lines().count() - 1
}

fn until_connections(raw: &Raw, count: usize) {
    let what = format!("there are {count} connections");
    timing::block_until(&what, timing::timeout(), || connections(raw) == count);
}

/// Kills the connections of the manager or of the callers. The manager's connection is the one with a subscription.
fn kill(raw: &Raw, managers: bool) {
    let list: String = raw.run(&["CLIENT", "LIST"]);
    for client in list.lines() {
        let field = |name: &str| {
            let mut words = client.split(' ');
            words.find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
        };
        let subscribed = field("sub") == Some("1");
        let ours = field("cmd").is_some_and(|command| command != "client|list");
        if ours && subscribed == managers {
            let id = field("id").unwrap();
            raw.run::<u64>(&["CLIENT", "KILL", "ID", id]);
        }
    }
}

/// A client closes its connection while its request releases the lock. The next caller of the process doesn't have to wait for a heartbeat.
#[tokio::test]
async fn a_dropped_release_wakes_the_next_caller() {
    let (server, threads) = (RedisServer::start(), Threads::default());
    let (raw, heartbeat) = (server.raw(), Duration::from_secs(10));
    let locks = threads.builder(&server.url(), true).heartbeat(heartbeat);
    let locks = locks.lease(timing::long_lease()).build().unwrap();
    warm(&locks, &threads).await;
    let key = "boleto:direct-wakes";
    // ten heartbeats would take longer than the test waits
    timing::soon("each next caller enters", async {
        for _ in 0..10 {
            let guard = locks.lock(key).acquire().await.unwrap();
            let next = tokio::spawn({
                let locks = locks.clone();
                async move { locks.lock(key).run(async || {}).await.unwrap() }
            });
            let waits = || raw.run::<usize>(&["ZCARD", &wire::queue(key)]) == 1;
            timing::until("it waits", timing::timeout(), waits).await;
            let mut release = Box::pin(guard.release());
            drop(release.as_mut().now_or_never());
            drop(release);
            next.await.unwrap();
        }
    })
    .await;
    tidy::end(&server, key, timing::lease(), 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_runtime_that_locks_often_sends_by_itself() {
    let server = RedisServer::start();
    let (raw, threads) = (server.raw(), Threads::default());
    let locks = threads.manager(&server.url(), true);
    locks
        .lock("boleto:direct-once")
        .run(async || {})
        .await
        .unwrap();
    timing::pass(timing::moment()).await;
    assert_eq!(connections(&raw), 1, "not for a single call");
    warm(&locks, &threads).await;
    until_connections(&raw, 2);
    drop(locks);
    timing::until("both connections end", timing::timeout(), || {
        connections(&raw) == 0
    })
    .await;
    tidy::end(&server, "boleto:direct-once", timing::lease(), 0).await;
}

/// One task polls both calls, and gets the reply to the release over its own connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nested_call_during_a_release_is_stopped() {
    let (server, threads) = (RedisServer::start(), Threads::default());
    let locks = threads.manager(&server.url(), true);
    warm(&locks, &threads).await;
    let body = async || {
        let held_lock = lockruntime::current().unwrap();
        let nested = locks.lock("boleto:direct-nested").run(pending::<()>);
        tokio::join!(nested, held_lock.release())
    };
    let call = locks.lock("boleto:direct-nested").run(body);
    let (nested, released) = timing::soon("both end", call).await.unwrap();
    released.unwrap();
    assert!(nested.unwrap_err().is_lost());
    tidy::end(&server, "boleto:direct-nested", timing::lease(), 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_may_send_all_by_its_own_thread() {
    let server = RedisServer::start();
    let (raw, threads) = (server.raw(), Threads::default());
    let locks = threads.manager(&server.url(), false);
    for _ in 0..200 {
        locks
            .lock("boleto:direct-apart")
            .run(async || {})
            .await
            .unwrap();
    }
    assert_eq!(connections(&raw), 1);
    assert!(threads.list().iter().all(|name| name == "lockruntime"));
    tidy::end(&server, "boleto:direct-apart", timing::lease(), 0).await;
}

/// Like `a_blocked_runtime_keeps_its_lock`, but the watchdog's thread didn't send the acquire request.
#[test]
fn a_blocked_runtime_keeps_a_lock_that_it_took_by_itself() {
    let server = RedisServer::start();
    let threads = Threads::default();
    let (manager, other) = (threads.manager(&server.url(), true), server.manager());
    let (callers, rivals) = (runtime(), runtime());
    let inside = Arc::new(Barrier::new(2));
    let task = callers.spawn({
        let inside = Arc::clone(&inside);
        let threads = threads.clone();
        async move {
            warm(&manager, &threads).await;
            let body = async || {
                let held_lock = lockruntime::current().unwrap();
                inside.wait().await;
                let blocked = tokio::spawn(async { timing::block(timing::lease() * 3) });
                timing::block(timing::lease() * 3);
                assert!(held_lock.is_held());
                blocked.await.unwrap();
                assert!(held_lock.is_held());
                held_lock.fencing_token()
            };
            manager.lock("boleto:direct-blocked-direct").run(body).await
        }
    });
    let (token, rival) = rivals.block_on(async {
        timing::soon("the body begins", inside.wait()).await;
        let rival = rivals.spawn(async move {
            let guard = other
                .lock("boleto:direct-blocked-direct")
                .acquire()
                .await
                .unwrap();
            let token = guard.fencing_token();
            guard.release().await.unwrap();
            token
        });
        let token = timing::soon("the call returns", task).await.unwrap();
        let rival = timing::soon("the rival enters", rival).await.unwrap();
        (token.unwrap(), rival)
    });
    assert!(rival > token);
    rivals.block_on(tidy::end(
        &server,
        "boleto:direct-blocked",
        timing::lease(),
        0,
    ));
}

/// The thread that runs the connection is blocked during an acquire request, so the watchdog's thread repeats it.
#[test]
fn a_caller_whose_connection_stands_still_gets_its_lock() {
    let server = RedisServer::start();
    let threads = Threads::default();
    let locks = threads.manager(&server.url(), true);
    let callers = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    callers.block_on(async {
        warm(&locks, &threads).await;
        let blocked = Arc::new(std::sync::Barrier::new(2));
        let (done, is_done) = std::sync::mpsc::channel();
        let block = {
            let blocked = Arc::clone(&blocked);
            callers.spawn(async move {
                blocked.wait();
                is_done.recv_timeout(timing::timeout())
            })
        };
        blocked.wait();
        let guard = locks.lock("boleto:direct-still").acquire().await.unwrap();
        assert!(guard.is_held());
        guard.release().await.unwrap();
        done.send(()).expect("the thread is still blocked");
        block.await.unwrap().unwrap();
        tidy::end(&server, "boleto:direct-still", timing::lease(), 0).await;
    });
}

/// Calls are dropped at random moments, while they acquire, hold and release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_callers_leave_nothing() {
    let server = RedisServer::start();
    let threads = Threads::default();
    let locks = threads.manager(&server.url(), true);
    warm(&locks, &threads).await;
    let mut callers = JoinSet::new();
    for caller in 0..1_000 {
        let locks = locks.clone();
        callers.spawn(async move {
            let key = format!("boleto:direct-dropped-{}", caller % 50);
            let (start, cancel_after) = {
                let mut random = rand::rng();
                (
                    random.random_range(0..300_000),
                    random.random_range(0..3_000),
                )
            };
            timing::pass(timing::micros(start)).await;
            let body = timing::pass(timing::micros(200));
            let call = locks
                .lock(lockruntime::raw(&key))
                .lease(timing::long_lease())
                .run(|| body);
            drop(tokio::time::timeout(timing::micros(cancel_after), call).await);
        });
    }
    timing::soon("all callers are gone", callers.join_all()).await;
    tidy::gone(&server).await;
    tidy::end(&server, "boleto:direct-dropped", timing::lease(), 0).await;
}

/// A runtime ends while its callers acquire, hold and release locks over its own connection.
#[test]
fn a_runtime_that_ends_releases_all_locks() {
    let server = RedisServer::start();
    let threads = Threads::default();
    let locks = threads.manager(&server.url(), true);
    let ends = runtime();
    ends.block_on(warm(&locks, &threads));
    for caller in 0..20 {
        let locks = locks.clone();
        ends.spawn(async move {
            loop {
                let key = format!("boleto:direct-ends-{caller}");
                let body = timing::pass(timing::micros(300));
                let call = locks
                    .lock(lockruntime::raw(&key))
                    .lease(timing::long_lease())
                    .run(|| body);
                call.await.unwrap();
            }
        });
    }
    let held = ends.block_on(async {
        timing::pass(timing::millis(50)).await;
        let lock = locks
            .lock("boleto:direct-ends-held")
            .lease(timing::long_lease());
        lock.acquire().await.unwrap()
    });
    let raw = server.raw();
    ends.shutdown_timeout(timing::timeout());
    // the guard still works, on a thread without a runtime
    assert!(held.is_held());
    drop(held);
    let after = runtime();
    after.block_on(tidy::gone(&server));
    // that of the runtime went with it
    until_connections(&raw, 1);
    // another runtime opens its own connection
    after.block_on(warm(&locks, &threads));
    until_connections(&raw, 2);
    after.block_on(tidy::end(&server, "boleto:direct-ends", timing::lease(), 0));
}

#[test]
fn a_guard_is_released_from_another_runtime() {
    let server = RedisServer::start();
    let threads = Threads::default();
    let locks = threads.manager(&server.url(), true);
    let (one, other) = (runtime(), runtime());
    one.block_on(warm(&locks, &threads));
    let guard = one
        .block_on(locks.lock("boleto:direct-moved").acquire())
        .unwrap();
    other.block_on(guard.release()).unwrap();
    other.block_on(warm(&locks, &threads));
    let guard = one
        .block_on(locks.lock("boleto:direct-moved").acquire())
        .unwrap();
    other.block_on(guard.release()).unwrap();
    one.block_on(tidy::end(
        &server,
        "boleto:direct-moved",
        timing::lease(),
        0,
    ));
}

/// Connections of callers and of the manager break, between calls and during them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_dies_is_no_error() {
    let server = RedisServer::start();
    let (raw, threads) = (server.raw(), Threads::default());
    let locks = threads.manager(&server.url(), true);
    for managers in [false, true, false] {
        warm(&locks, &threads).await;
        let mut callers = JoinSet::new();
        let end = Instant::now() + timing::millis(300);
        for caller in 0..8 {
            let locks = locks.clone();
            callers.spawn(async move {
                while Instant::now() < end {
                    let key = format!("boleto:direct-dies-{caller}");
                    locks
                        .lock(lockruntime::raw(&key))
                        .run(async || {})
                        .await
                        .unwrap();
                }
            });
        }
        while Instant::now() < end {
            timing::pass(timing::millis(30)).await;
            kill(&raw, managers);
        }
        timing::soon("all calls return", callers.join_all()).await;
        // the connection breaks while it is idle
        warm(&locks, &threads).await;
        kill(&raw, managers);
        locks
            .lock("boleto:direct-dies")
            .run(async || {})
            .await
            .unwrap();
    }
    tidy::end(&server, "boleto:direct-dies", timing::lease(), 0).await;
}

/// The reply to an acquire request or a release is lost. The watchdog's thread repeats the request, and nothing is left behind.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_is_retried_after_a_lost_reply() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let threads = Threads::default();
    let locks = threads.manager(&server.url_at(&proxy.address()), true);
    for then in [None, Some(Close::Reset)] {
        for nth in [0, 1] {
            warm(&locks, &threads).await;
            let mut seen = 0;
            let is_it = move |request: &tests::fault::Request| {
                let is_it =
                    request.is_script() && request.has(&tests::wire::record("boleto:direct-reply"));
                seen += i32::from(is_it);
                is_it && seen == nth + 1
            };
            let trap = proxy.swallow_reply(is_it, then);
            let call = locks.lock("boleto:direct-reply").run(async || {});
            timing::soon("the call returns", call).await.unwrap();
            assert!(trap.is_sprung());
            tidy::gone(&server).await;
            proxy.heal();
        }
    }
    tidy::end(&server, "boleto:direct-reply", timing::lease(), 0).await;
}

/// The server's name resolves to another server for new connections. They must not be used together with the manager's.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_to_another_server_is_not_used() {
    let (server, other) = (RedisServer::start(), RedisServer::start());
    let proxy = Proxy::before(&server.address());
    let threads = Threads::default();
    let locks = threads.manager(&server.url_at(&proxy.address()), true);
    locks
        .lock("boleto:direct-name")
        .run(async || {})
        .await
        .unwrap();
    proxy.lead_to(&other.address());
    let other = other.raw();
    for _ in 0..100 {
        locks
            .lock("boleto:direct-name")
            .run(async || {})
            .await
            .unwrap();
        timing::pass(Duration::from_millis(1)).await;
    }
    assert!(!threads.are_direct());
    assert_eq!(other.keys("lib_*"), Vec::<String>::new());
    assert!(other.calls("info") > 0, "the server was checked");
    tidy::end(&server, "boleto:direct-name", timing::lease(), 0).await;
}

/// A shutdown also stops functions whose locks were acquired over the callers' own connections, and releases these locks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_reaches_what_callers_took_by_themselves() {
    let server = RedisServer::start();
    let threads = Threads::default();
    let locks = threads.manager(&server.url(), true);
    warm(&locks, &threads).await;
    let lock = locks.lock("boleto:direct-shut").lease(timing::long_lease());
    let guard = lock.acquire().await.unwrap();
    let lost = guard.held_lock();
    let watch = tokio::spawn(async move {
        let reason = lost.lost().await;
        drop(guard);
        reason
    });
    timing::soon("the shutdown ends", locks.shutdown(timing::millis(500))).await;
    let reason = timing::soon("the body learns it", watch).await.unwrap();
    assert_eq!(reason, lockruntime::LossReason::ShutDown);
    tidy::gone(&server).await;
    let refused = locks
        .lock("boleto:direct-shut")
        .acquire()
        .await
        .unwrap_err();
    assert!(
        matches!(refused, lockruntime::LockError::ShuttingDown { .. }),
        "{refused}"
    );
    tidy::end(&server, "boleto:direct-shut", timing::lease(), 1).await;
}

/// Within one process, callers get the lock in order and with growing tokens, over both kinds of connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn turns_go_on_from_caller_to_caller() {
    let server = RedisServer::start();
    let threads = Threads::default();
    let locks = threads.manager(&server.url(), true);
    warm(&locks, &threads).await;
    threads.list().clear();
    let inside = Arc::new(Mutex::new(0));
    let mut callers = JoinSet::new();
    for _ in 0..16 {
        let (locks, inside) = (locks.clone(), Arc::clone(&inside));
        callers.spawn(async move {
            for _ in 0..timing::times(30, 100) {
                let body = async || {
                    let token = lockruntime::current().unwrap().fencing_token().get();
                    let before = std::mem::replace(&mut *inside.lock().unwrap(), token);
                    assert!(before < token);
                    tokio::task::yield_now().await;
                    assert_eq!(*inside.lock().unwrap(), token, "two bodies at once");
                };
                locks.lock("boleto:direct-turns").run(body).await.unwrap();
            }
        });
    }
    timing::soon("all had their turns", callers.join_all()).await;
    let threads = threads.list().clone();
    let direct = threads.iter().filter(|name| *name != "lockruntime").count();
    assert!(
        direct > 0,
        "{direct} of {} releases were the callers' own",
        threads.len()
    );
    tidy::end(&server, "boleto:direct-turns", timing::lease(), 0).await;
}

/// A manager that notifies when one of its callers has joined a queue.
fn joining(url: &str) -> (LockManager, Arc<Notify>) {
    let joined = Arc::new(Notify::new());
    let seen = Arc::clone(&joined);
    let builder = tests::server::manager_builder(url)
        .direct(true)
        .on_event(move |event| {
            if let Event::Waiting { joined: true, .. } = event {
                seen.notify_one();
            }
        });
    (builder.build().unwrap(), joined)
}

/// Work that was left to the watchdog runs before the same caller's next request: a call in reject mode isn't refused because of an
/// earlier one of its own process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_never_overtakes_an_earlier_release() {
    let server = RedisServer::start();
    let threads = Threads::default();
    let locks = threads.manager(&server.url(), true);
    warm(&locks, &threads).await;
    let key = "boleto:direct-order";
    let lock = || locks.lock(key).lease(timing::long_lease());
    for nth in 0..timing::times(200, 1_000) {
        let guard = lock().try_acquire().await;
        drop(guard.unwrap_or_else(|error| panic!("dropped, at {nth}: {error}")));
    }
    // until callers use their own connections again
    warm(&locks, &threads).await;
    for nth in 0..timing::times(100, 300) {
        // dropped before its first request, between two, or with the lock
        let cancel_after = timing::micros(rand::rng().random_range(0..500));
        drop(tokio::time::timeout(cancel_after, lock().run(tokio::task::yield_now)).await);
        let guard = lock().try_acquire().await;
        drop(guard.unwrap_or_else(|error| panic!("dropped midway, at {nth}: {error}")));
    }
    warm(&locks, &threads).await;
    for nth in 0..timing::times(100, 300) {
        let guard = lock().try_acquire().await;
        let guard = guard.unwrap_or_else(|error| panic!("cancelled, at {nth}: {error}"));
        // polled once, so the release is sent
        drop(tokio::time::timeout(Duration::ZERO, guard.release()).await);
        if nth % 10 == 0 {
            warm(&locks, &threads).await;
        }
    }
    for nth in 0..timing::times(100, 300) {
        let inside = Arc::new(Notify::new());
        let body = {
            let (locks, inside) = (locks.clone(), Arc::clone(&inside));
            tokio::spawn(async move {
                let body = async || {
                    inside.notify_one();
                    std::future::pending::<()>().await;
                };
                let call = locks.lock(key).lease(timing::long_lease());
                call.run(body).await
            })
        };
        timing::soon("the body runs", inside.notified()).await;
        body.abort();
        assert!(body.await.unwrap_err().is_cancelled());
        let guard = lock().try_acquire().await;
        let guard = guard.unwrap_or_else(|error| panic!("aborted, at {nth}: {error}"));
        guard.release().await.unwrap();
    }
    tidy::end(&server, key, timing::lease(), 0).await;
}

/// The same for waiters that got the lock meanwhile, and for waiters that timed out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acquire_never_overtakes_a_waiter_that_gave_up() {
    let server = RedisServer::start();
    let (locks, joined) = joining(&server.url());
    let key = "boleto:direct-gave-up";
    let lock = || locks.lock(key).lease(timing::long_lease());
    for nth in 0..timing::times(100, 300) {
        let guard = lock().try_acquire().await;
        let guard = guard.unwrap_or_else(|error| panic!("at {nth}: {error}"));
        {
            let mut waiter = std::pin::pin!(lock().acquire());
            tokio::select! {
                _ = &mut waiter => panic!("it is taken"),
                () = timing::soon("the waiter queues", joined.notified()) => {}
            }
            drop(guard);
        }
        let again = if nth == 0 {
            // the first call of each script is sent twice, because the server doesn't know it yet; later requests could overtake it
            lock().acquire().await
        } else {
            lock().try_acquire().await
        };
        let guard = again.unwrap_or_else(|error| panic!("cancelled, at {nth}: {error}"));
        guard.release().await.unwrap();
    }
    tidy::end(&server, key, timing::lease(), 0).await;
}

/// A lock is held for so long that the watchdog's thread renews it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acquire_never_overtakes_the_release_of_a_long_held_lock() {
    let server = RedisServer::start();
    let threads = Threads::default();
    let locks = threads.manager(&server.url(), true);
    warm(&locks, &threads).await;
    let mut guards = Vec::new();
    let keys: Vec<_> = (0..200)
        .map(|nth| format!("boleto:direct-long-{nth}"))
        .collect();
    for key in &keys {
        guards.push(locks.lock(lockruntime::raw(key)).acquire().await.unwrap());
    }
    timing::pass(timing::lease() / 2).await;
    for (key, guard) in keys.iter().zip(guards) {
        drop(guard);
        let guard = locks
            .lock(lockruntime::raw(key))
            .try_acquire()
            .await
            .unwrap();
        guard.release().await.unwrap();
    }
    tidy::end(&server, "boleto:direct-long", timing::lease(), 0).await;
}

/// Callers give up again and again, before their requests time out. Their connection is replaced too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_stalls_is_noticed_by_callers_with_short_timeouts() {
    let server = RedisServer::start();
    let managers = Proxy::before(&server.address());
    let callers = Proxy::before(&server.address());
    let threads = Threads::default();
    let locks = threads.manager(&server.url_at(&managers.address()), true);
    locks
        .lock("boleto:direct-silent")
        .run(async || {})
        .await
        .unwrap();
    managers.lead_to(&callers.address());
    warm(&locks, &threads).await;
    callers.black_hole();
    let (start, mut failed) = (Instant::now(), 0);
    loop {
        let key = format!("boleto:direct-silent-{failed}");
        let lock = locks
            .lock(lockruntime::raw(&key))
            .lease(timing::long_lease());
        let called = tokio::time::timeout(timing::millis(50), lock.run(async || {})).await;
        if called.is_ok_and(|called| called.is_ok()) {
            break;
        }
        failed += 1;
        assert!(start.elapsed() < timing::timeout(), "{failed} calls failed");
    }
    assert!(failed > 0, "it stood still");
    tidy::end(&server, "boleto:direct-silent", timing::lease(), 0).await;
}

/// Readers have taken a lock that its holder has lost. The release needs a second script then, which isn't a repetition of the first.
#[tokio::test]
async fn a_release_reports_a_loss_to_readers() {
    let (server, threads) = (RedisServer::start(), Threads::default());
    let (locks, key) = (
        threads.manager(&server.url(), true),
        "boleto:direct-readers",
    );
    warm(&locks, &threads).await;
    let guard = locks
        .lock(key)
        .lease(timing::long_lease())
        .acquire()
        .await
        .unwrap();
    server.raw().run::<()>(&["DEL", &wire::record(key)]);
    let reader = locks.lock(key).read().acquire().await.unwrap();
    assert!(guard.release().await.unwrap_err().is_lost());
    reader.release().await.unwrap();
    tidy::end(&server, key, timing::lease(), 1).await;
}

/// A cancelled call couldn't withdraw its ticket, and the heartbeats for another call keep it alive. It must not keep the lock.
#[tokio::test]
async fn an_abandoned_ticket_passes_its_lock_on() {
    for direct in [false, true] {
        let (server, threads) = (RedisServer::start(), Threads::default());
        let (proxy, raw) = (Proxy::before(&server.address()), server.raw());
        let locks = threads.manager(&server.url_at(&proxy.address()), direct);
        let (key, lease) = ("boleto:direct-abandoned", timing::millis(1_000));
        let holder = locks.lock(key).acquire().await.unwrap();
        let mut calls = Vec::new();
        for length in [1, 2] {
            let locks = locks.clone();
            calls.push(tokio::spawn(async move {
                locks.lock(key).lease(lease).run(async || {}).await
            }));
            let queued = || raw.run::<u32>(&["ZCARD", &wire::queue(key)]) == length;
            timing::until("it waits", timing::timeout(), queued).await;
        }
        let _trap =
            proxy.refuse_requests(|request| wire::Verb::of(request) == Some(wire::Verb::Withdraw));
        calls.remove(0).abort();
        // the watchdog gives up after a lease and one request
        timing::pass(lease.max(timing::presence()) * 2).await;
        proxy.heal();
        if direct {
            warm(&locks, &threads).await;
        }
        assert_eq!(raw.run::<u32>(&["ZCARD", &wire::queue(key)]), 2);

        let monitor = server.monitor();
        let start = monitor.mark();
        holder.release().await.unwrap();
        calls.remove(0).await.unwrap().unwrap();
        let withdrawals = wire::executed(&monitor.since(start), wire::Verb::Withdraw);
        assert!(withdrawals > 0, "the lock was unused until its lease ended");
        tidy::end(&server, key, lease, 0).await;
    }
}

/// The network was slow while the manager connected. Later, runtimes get their connections, and dead waiters cost the usual time.
#[tokio::test]
async fn timeouts_recover_with_the_network() {
    let (server, threads) = (RedisServer::start(), Threads::default());
    let (proxy, raw) = (Proxy::before(&server.address()), server.raw());
    let (key, round_trip) = ("boleto:direct-recovers", timing::presence() / 2);
    proxy.delay(round_trip / 2);
    let locks = threads.manager(&server.url_at(&proxy.address()), true);
    let lock = || {
        locks
            .lock(key)
            .lease(timing::long_lease())
            .wait(timing::timeout())
    };
    let holder = lock().acquire().await.unwrap();
    proxy.heal();
    warm(&locks, &threads).await;
    let check = async {
        let queue = wire::queue(key);
        timing::until("it waits", timing::timeout(), || raw.has(&queue)).await;
        // a queue lasts for two presences, and a presence for at least five round trips
        assert!(raw.left(&queue).unwrap() < round_trip * 10);
        holder.release().await.unwrap();
    };
    tokio::join!(lock().run(async || {}), check).0.unwrap();
    tidy::end(&server, key, timing::lease(), 0).await;
}
