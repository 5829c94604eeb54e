//! A slow server is not a dead one: late replies cause no extra work, and replace no connection.

use std::time::{Duration, Instant};

use futures_util::FutureExt;
use lockruntime::{LockError, LockManager, LockManagerBuilder};
use tests::fault::{Flow, Proxy};
use tests::server::{Raw, Seen};
use tests::wire::{Verb, executed};
use tests::{RedisServer, logs, tidy, timing, wire};

/// Far above the timeout of a request, which isn't scaled either.
const STALL: Duration = Duration::from_secs(3);

/// The default timeouts, with a lease that outlasts the test.
fn builder(url: &str) -> LockManagerBuilder {
    logs::listen();
    LockManager::builder().url(url).lease(timing::long_lease())
}

fn statistic(raw: &Raw, name: &str) -> u64 {
    let info: String = raw.run(&["INFO"]);
    let mut values = info.lines().filter_map(|line| line.strip_prefix(name));
    values.next().unwrap()[1..].parse().unwrap()
}

fn was_granted(seen: &[Seen], key: &str) -> bool {
    let record = wire::record(key);
    seen.iter()
        .any(|seen| wire::is_grant(seen) && seen.has(&record))
}

async fn call(
    locks: &LockManager,
    key: &str,
    has_once: bool,
    work: impl Future<Output = ()>,
) -> Result<(), LockError> {
    if !has_once {
        return locks.lock(lockruntime::raw(key)).run(|| work).await;
    }
    let once = locks
        .lock(lockruntime::raw(key))
        .once(timing::long_lease())
        .on_interrupted(lockruntime::OnInterrupted::Run);
    once.run(|| work.map(Ok::<(), ()>)).await.map(drop)
}

/// Stalls the server during a call's acquire request, and again during its release.
async fn outlast_stalls(protocol: u32, is_direct: bool, has_once: bool) {
    let mut server = RedisServer::start();
    let raw = server.raw();
    let monitor = server.monitor();
    let others = statistic(&raw, "connected_clients");
    let url = format!("{}&protocol={protocol}", server.url());
    let builder = builder(&url).direct(is_direct);
    let locks = builder.release_timeout(timing::timeout()).build().unwrap();
    // These calls load the scripts, and open the runtime's own connection.
    let connections = u64::from(is_direct) + if protocol == 2 { 2 } else { 1 };
    let warm_up = async {
        for number in 0.. {
            let key = format!("boleto:slow-warm-{number}");
            call(&locks, &key, has_once, async {}).await.unwrap();
            if number >= 200 && statistic(&raw, "connected_clients") - others >= connections {
                break;
            }
            timing::pass(timing::tick()).await;
        }
    };
    timing::soon("the manager has all its connections", warm_up).await;
    let key = "boleto:slow-stalled";
    let mark = monitor.mark();
    let opened = statistic(&raw, "total_connections_received");

    let start = Instant::now();
    let (started, has_started) = tokio::sync::oneshot::channel();
    let (finish, finishes) = tokio::sync::oneshot::channel();
    server.pause();
    let work = async {
        started.send(()).unwrap();
        finishes.await.unwrap();
    };
    let stalls = async {
        timing::pass(STALL).await;
        server.resume();
        has_started.await.unwrap();
        server.pause();
        finish.send(()).unwrap();
        timing::pass(STALL).await;
        server.resume();
    };
    let (outcome, ()) = tokio::join!(call(&locks, key, has_once, work), stalls);
    outcome.unwrap();

    locks.shutdown(timing::timeout()).await;
    let mut seen = monitor.since(mark);
    seen.retain(|seen| seen.has(&wire::record(key)));
    let counts = [Verb::Acquire, Verb::Release, Verb::Withdraw].map(|verb| executed(&seen, verb));
    assert_eq!(counts, [1, 1, 0]);
    let opened = statistic(&raw, "total_connections_received") - opened;
    // Each stall opens a spare, and then another attempt each second.
    let most = (start.elapsed().as_secs() + 2) * connections;
    assert!((2..=most).contains(&opened), "{opened} in two stalls");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stall_repeats_nothing_on_the_managers_connection() {
    outlast_stalls(3, false, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stall_repeats_nothing_on_a_runtimes_connection() {
    outlast_stalls(3, true, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stall_repeats_nothing_with_once_and_resp2() {
    outlast_stalls(2, false, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stall_opens_spares_and_keeps_the_old_connection() {
    let (mut server, key) = (RedisServer::start(), "boleto:slow-spare");
    let raw = server.raw();
    let locks = builder(&server.url()).direct(false).build().unwrap();
    let holder = locks
        .lock(lockruntime::raw(key))
        .wait(timing::timeout())
        .acquire();
    let holder = holder.await.unwrap();
    let subscribers = || {
        let list: String = raw.run(&["CLIENT", "LIST", "TYPE", "pubsub"]);
        let ids = list.lines().filter_map(|line| line.split(' ').next());
        ids.map(str::to_owned).collect::<Vec<_>>()
    };
    let stall = async {
        timing::until("it waits", timing::timeout(), || raw.has(&wire::queue(key))).await;
        let old = subscribers();
        let opened = statistic(&raw, "total_connections_received");
        server.pause();
        timing::pass(STALL).await;
        server.resume();
        holder.release().await.unwrap();
        (old, opened)
    };
    let (outcome, (old, opened)) =
        tokio::join!(locks.lock(lockruntime::raw(key)).run(async || {}), stall);
    outcome.unwrap();
    assert!(statistic(&raw, "total_connections_received") > opened);
    timing::until("only the old one is left", timing::timeout(), || {
        subscribers() == old
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_connection_is_replaced_even_if_nothing_is_at_stake() {
    let (server, key) = (RedisServer::start(), "boleto:slow-dead");
    let proxy = Proxy::before(&server.address());
    let builder = builder(&server.url_at(&proxy.address()));
    let locks = builder.lease(Duration::from_secs(3_600)).build().unwrap();
    let guard = locks
        .lock(lockruntime::raw(key))
        .wait(timing::timeout())
        .acquire()
        .await;
    guard.unwrap().release().await.unwrap();
    proxy.forget(None);
    let call = locks.lock(lockruntime::raw(key)).run(async || {});
    timing::soon("the call gets its lock", call).await.unwrap();
}

/// The second call waits behind the withdrawal of the first, which has no reply either.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_end_with_their_limits_in_a_stall_and_get_no_lock_afterwards() {
    let (mut server, key) = (RedisServer::start(), "boleto:slow-limits");
    let monitor = server.monitor();
    let builder = builder(&server.url()).lease(Duration::from_secs(3_600));
    let locks = builder.build().unwrap();
    let guard = locks
        .lock(lockruntime::raw(key))
        .wait(timing::timeout())
        .acquire()
        .await;
    guard.unwrap().release().await.unwrap();
    let mark = monitor.mark();
    server.pause();

    let waits = locks
        .lock(lockruntime::raw(key))
        .wait(Duration::from_secs(2))
        .acquire();
    let first = timing::soon("its wait ends", waits).await;
    let second = timing::soon(
        "its second ends",
        locks.lock(lockruntime::raw(key)).try_acquire(),
    )
    .await;
    server.resume();

    for error in [first.unwrap_err(), second.unwrap_err()] {
        assert!(matches!(error, LockError::Backend { .. }), "{error}");
    }
    locks.snapshot(lockruntime::raw(key)).await.unwrap();
    assert_eq!(executed(&monitor.since(mark), Verb::Acquire), 1);
    assert!(!was_granted(&monitor.since(mark), key));
}

/// The network holds the request back on the old connection, while new connections work.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lock_of_a_dropped_call_is_withdrawn_however_late_its_request_arrives() {
    let (server, key) = (RedisServer::start(), "boleto:slow-dropped");
    let monitor = server.monitor();
    let front = Proxy::before(&server.address());
    let old_path = Proxy::before(&server.address());
    front.lead_to(&old_path.address());
    let builder = builder(&server.url_at(&front.address())).direct(false);
    let locks = builder.lease(Duration::from_secs(3_600)).build().unwrap();
    let guard = locks
        .lock(lockruntime::raw(key))
        .wait(timing::timeout())
        .acquire()
        .await;
    guard.unwrap().release().await.unwrap();
    front.heal();
    old_path.flow(Flow::Hold, Flow::Pass);
    let mark = monitor.mark();

    let (sent, mut is_sent) = tokio::sync::mpsc::unbounded_channel();
    front.swallow_requests(move |request| {
        if Verb::of(request) == Some(Verb::Acquire) {
            let _ = sent.send(());
        }
        false
    });
    tokio::select! {
        acquired = locks.lock(lockruntime::raw(key)).acquire() => panic!("{acquired:?}"),
        _ = is_sent.recv() => {}
    }
    let withdrawals = || executed(&monitor.since(mark), Verb::Withdraw);
    timing::until("it stays in doubt", timing::timeout(), || withdrawals() > 3).await;
    old_path.heal();

    let is_granted = || was_granted(&monitor.since(mark), key);
    timing::until("the request arrives", timing::timeout(), is_granted).await;
    tidy::gone(&server).await;
}

/// A debug build keeps about ten copies of this future on the watchdog's stack of 2 MiB.
#[tokio::test]
async fn the_future_that_keeps_the_connections_is_small() {
    let server = RedisServer::start();
    let backend = lockruntime::backend_from_url(&server.url()).unwrap();
    let connections = backend.run("wake", lockruntime::backend::Notifier::new(|_| {}));
    let size = size_of_val(&*connections);
    assert!(size < 32 * 1024, "{size}");
}
