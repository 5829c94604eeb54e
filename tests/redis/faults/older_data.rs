//! A server restarts from a snapshot that lacks the latest releases, like a replica that lagged.
//!
//! A manager only repeats its last second of releases, so each has just one that matters.

use std::time::{Duration, Instant};

use lockruntime::backend::{AcquireRequest, Notification, Notifier, ProcessId, ReleaseRequest};
use lockruntime::{LockManager, LockRequest, OwnerToken};
use tests::calls::{connect, patient};
use tests::fault::{Close, Proxy};
use tests::server::{Raw, Settings, manager_builder};
use tests::wire::Verb;
use tests::{RedisServer, timing, wire};

use super::until_queued;

const ID: &str = "older-data";
const KEY: &str = "boleto:older-data";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn manager(server: &RedisServer, address: &str) -> LockManager {
    let builder = manager_builder(&server.url_at(address));
    patient(builder).build().unwrap()
}

fn restart(server: &mut RedisServer) -> Raw {
    server.kill();
    server.restart();
    server.raw()
}

fn result_of(key: &str) -> String {
    wire::queue(key) + ":d"
}

async fn pay(locks: &LockManager, key: &str) {
    let paid = locks
        .lock(lockruntime::raw(key))
        .once(DAY)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(async || Ok::<_, ()>(1));
    paid.await.unwrap().unwrap();
}

/// A server that refuses writes after each restart.
fn server_that_needs_a_replica() -> RedisServer {
    let server = RedisServer::with(Settings::default().line("min-replicas-to-write 1"));
    accept_writes(&server.raw());
    server
}

fn accept_writes(raw: &Raw) {
    raw.run::<()>(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
}

/// Waits for `count` more releases, which a server without a replica refuses.
async fn until_refused(server: &RedisServer, count: usize) {
    let monitor = server.monitor();
    let start = monitor.mark();
    let were_sent = || wire::executed(&monitor.since(start), Verb::Release) >= count;
    timing::until("releases are repeated", timing::timeout(), were_sent).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ticket_that_was_served_does_not_get_the_lock_again() {
    type Sharing = fn(LockRequest<'_>) -> LockRequest<'_>;
    let kinds: [Sharing; 3] = [|lock| lock, |lock| lock.permits(2), |lock| lock.read()];
    for (number, sharing) in kinds.into_iter().enumerate() {
        let mut server = RedisServer::start();
        let proxy = Proxy::before(&server.address());
        let holders = [(); 2].map(|()| manager(&server, &proxy.address()));
        let mut held = Vec::new();
        if number == 1 {
            for locks in &holders {
                held.push(locks.lock(KEY).permits(2).acquire().await.unwrap());
            }
        } else {
            held.push(holders[0].lock(KEY).acquire().await.unwrap());
        }
        let locks = manager(&server, &server.address());
        let waiter = tokio::spawn({
            let locks = locks.clone();
            async move {
                // With these calls, an exclusive lock uses a direct connection.
                for _ in 0..3 {
                    let other = locks.lock("boleto:other").acquire().await.unwrap();
                    other.release().await.unwrap();
                }
                let guard = sharing(locks.lock(KEY)).acquire().await.unwrap();
                guard.release().await.unwrap();
            }
        });
        until_queued(&server.raw(), ID, 1);
        server.raw().run::<()>(&["SAVE"]);
        for guard in held {
            guard.release().await.unwrap();
        }
        waiter.await.unwrap();

        // The waiter's release must come first, while the old holders still have the lock.
        proxy.refuse();
        let raw = restart(&mut server);
        until_queued(&raw, ID, 0);
        assert!(raw.has(&wire::record(KEY)));
        proxy.heal();
        let is_free = || !raw.has(&wire::record(KEY));
        timing::until("the lock is free", timing::timeout(), is_free).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_release_wakes_the_next_waiter_of_its_own_process() {
    let server = RedisServer::start();
    let raw = server.raw();
    // Without a manager, no heartbeat can find the handoff.
    let backend = lockruntime::backend_from_url(&server.url()).unwrap();
    let (handoff, mut handoffs) = tokio::sync::mpsc::unbounded_channel();
    let notifier = Notifier::new(move |notification| {
        if let Notification::Handoff(next) = notification {
            handoff.send(next.ticket).unwrap();
        }
    });
    tokio::spawn(backend.run("wake", notifier));
    let record = wire::record(KEY);
    let is_connected = async || backend.snapshot(&record).await.is_ok();
    timing::until_async("the server replies", is_connected).await;
    let process = ProcessId::random();
    let [holder, waiter] = [(); 2].map(|()| {
        let mut request = AcquireRequest::new(&record, OwnerToken::new(process), "wake");
        request.lease = timing::long_lease();
        request.presence_timeout = timing::long_lease();
        request.valid = timing::timeout();
        request
    });
    backend.acquire(holder.clone()).await.outcome.unwrap();
    raw.run::<()>(&["COPY", &record, "replica"]);
    _ = backend.release(ReleaseRequest::of(&holder)).await.unwrap();
    raw.run::<()>(&["RENAME", "replica", &record]);
    backend.acquire(waiter.clone()).await.outcome.unwrap();

    raw.run::<u64>(&["CLIENT", "KILL", "SKIPME", "yes"]);
    let next = timing::soon("the waiter is told", handoffs.recv()).await;
    assert_eq!(next, Some(waiter.ticket));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_release_of_a_waiter_keeps_its_min_hold() {
    let mut server = RedisServer::start();
    let holder = manager(&server, &server.address());
    let locks = manager(&server, &server.address());
    let held = holder.lock(KEY).acquire().await.unwrap();
    let waiter = tokio::spawn({
        let locks = locks.clone();
        async move { locks.lock(KEY).min_hold(DAY).acquire().await.unwrap() }
    });
    until_queued(&server.raw(), ID, 1);
    held.release().await.unwrap();
    let guard = waiter.await.unwrap();
    server.raw().run::<()>(&["SAVE"]);
    guard.release().await.unwrap();

    let raw = restart(&mut server);
    let is_kept = || raw.left(&wire::record(KEY)) > Some(DAY / 2);
    timing::until("the lock is kept", timing::timeout(), is_kept).await;
    // A withdrawal would be sent before the second of these.
    for _ in 0..2 {
        locks.snapshot(KEY).await.unwrap();
    }
    assert!(is_kept());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_release_of_a_waiter_keeps_its_mark() {
    let mut server = RedisServer::start();
    let raw = server.raw();
    let proxy = Proxy::before(&server.address());
    let holder = manager(&server, &server.address());
    let locks = manager(&server, &proxy.address());
    let held = holder.lock(KEY).acquire().await.unwrap();
    let (started, has_started) = tokio::sync::oneshot::channel();
    let attempt = tokio::spawn({
        let locks = locks.clone();
        async move {
            let function = async || {
                started.send(()).unwrap();
                std::future::pending::<Result<(), ()>>().await
            };
            let lock = locks.lock(KEY).max_hold(timing::lease());
            lock.once(DAY)
                .on_interrupted(lockruntime::OnInterrupted::Run)
                .run(function)
                .await
                .unwrap_err();
        }
    });
    until_queued(&raw, ID, 1);
    held.release().await.unwrap();
    has_started.await.unwrap();
    let marks = wire::queue(KEY) + ":m";
    raw.run::<()>(&["COPY", &marks, "replica"]);
    attempt.await.unwrap();
    locks.snapshot(KEY).await.unwrap();
    let is_free = || !raw.has(&wire::record(KEY));
    timing::until("the lock is free", timing::timeout(), is_free).await;
    // The snapshot has the mark of a running attempt whose lease has ended.
    raw.run::<()>(&["RENAME", "replica", &marks]);
    raw.run::<()>(&["SAVE"]);

    proxy.refuse();
    let raw = restart(&mut server);
    let monitor = server.monitor();
    let start = monitor.mark();
    proxy.heal();
    let has_left = || wire::executed(&monitor.since(start), Verb::Withdraw) > 0;
    timing::until("the ticket is withdrawn", timing::timeout(), has_left).await;
    assert!(raw.has(&marks));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_outlasts_refusals_and_another_restart_but_not_its_ttl() {
    let mut server = server_that_needs_a_replica();
    let locks = manager(&server, &server.address());
    pay(&locks, KEY).await;
    let paid = Instant::now();
    for _ in 0..2 {
        restart(&mut server);
        until_refused(&server, 3).await;
    }
    let raw = server.raw();
    let passed = paid.elapsed();
    accept_writes(&raw);
    let is_stored = || raw.has(&result_of(KEY));
    timing::until("the result is stored", timing::timeout(), is_stored).await;
    // One pause may lie between the last attempt and that moment, but not all of them.
    assert!(raw.left(&result_of(KEY)).unwrap() <= DAY - passed / 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_is_stored_after_the_server_has_loaded_its_data() {
    let settings = Settings::default()
        .line("key-load-delay 20000")
        .line("rdbcompression no")
        .line("loading-process-events-interval-bytes 1024");
    let mut server = RedisServer::with(settings);
    let raw = server.raw();
    for number in 0..100 {
        raw.run::<()>(&["SET", &format!("other:{number}"), &"x".repeat(1_024)]);
    }
    raw.run::<()>(&["SAVE"]);
    let locks = manager(&server, &server.address());
    pay(&locks, KEY).await;
    server.kill();
    server.restart_loading();
    let is_stored = || {
        let raw = Raw::try_connect(&server.address());
        raw.is_some_and(|raw| raw.attempt(&["EXISTS", &result_of(KEY)]).unwrap_or(false))
    };
    timing::until("the result is stored", timing::timeout(), is_stored).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusing_server_gets_one_request_at_a_time_and_delays_no_shutdown() {
    const KEYS: usize = 4;
    let mut server = server_that_needs_a_replica();
    let proxy = Proxy::before(&server.address());
    let locks = manager(&server, &proxy.address());
    for number in 0..KEYS {
        pay(&locks, &format!("{KEY}:{number}")).await;
    }
    proxy.refuse();
    restart(&mut server);
    let monitor = server.monitor();
    let start = monitor.mark();
    proxy.heal();
    until_refused(&server, KEYS * 2).await;

    let seen = monitor.since(start);
    let releases = seen
        .iter()
        .filter(|seen| Verb::of_seen(seen) == Some(Verb::Release));
    // The first ones go together, because nothing has been refused yet.
    let times: Vec<_> = releases.skip(KEYS).map(|seen| seen.micros).collect();
    assert!(times.len() >= KEYS);
    assert!(
        times.windows(2).all(|two| two[1] - two[0] >= 90_000),
        "{times:?}"
    );
    timing::soon("it shuts down", locks.shutdown(timing::long_wait())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_large_result_is_repeated_after_a_longer_pause() {
    let mut server = server_that_needs_a_replica();
    let locks = manager(&server, &server.address());
    let large = async || Ok::<_, ()>("x".repeat(200_000));
    locks
        .lock(KEY)
        .once(DAY)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(large)
        .await
        .unwrap()
        .unwrap();
    restart(&mut server);
    let monitor = server.monitor();
    let start = monitor.mark();
    let list_times = || -> Vec<_> {
        let mut seen = monitor.since(start);
        seen.retain(|seen| Verb::of_seen(seen) == Some(Verb::Release));
        seen.iter().map(|seen| seen.micros).collect()
    };
    let is_repeated = || list_times().len() >= 3;
    timing::until("it is repeated", timing::timeout(), is_repeated).await;
    let times = list_times();
    assert!(times[2] - times[1] >= 700_000, "{times:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_that_its_manager_has_forgotten_does_not_return() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let locks = manager(&server, &proxy.address());
    connect(&locks).await;
    pay(&locks, KEY).await;
    assert_eq!(
        locks.forget_result(KEY).await.unwrap(),
        lockruntime::Forgotten::Deleted
    );
    repeat_release(&server, &proxy).await;
    assert!(!server.raw().has(&result_of(KEY)));
}

/// Closes the proxy's connections, and waits until their manager has repeated its release.
async fn repeat_release(server: &RedisServer, proxy: &Proxy) {
    let monitor = server.monitor();
    let start = monitor.mark();
    proxy.cut(Close::Reset);
    let is_repeated = || {
        let mut seen = monitor.since(start);
        seen.retain(|seen| seen.has(&wire::record(KEY)));
        wire::executed(&seen, Verb::Release) > 0
    };
    timing::until("the release is repeated", timing::timeout(), is_repeated).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_that_an_operator_has_forgotten_does_not_return() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let locks = manager(&server, &proxy.address());
    connect(&locks).await;
    pay(&locks, KEY).await;
    // In the milliseconds after a result's date, the script keeps it.
    timing::pass(timing::millis(10)).await;
    let operator = manager(&server, &server.address());
    assert_eq!(
        operator.forget_result(KEY).await.unwrap(),
        lockruntime::Forgotten::Deleted
    );
    repeat_release(&server, &proxy).await;
    assert!(!server.raw().has(&result_of(KEY)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_payment_after_forget_is_stored_again_if_a_failover_has_lost_it() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let operator = manager(&server, &server.address());
    pay(&operator, KEY).await;
    assert_eq!(
        operator.forget_result(KEY).await.unwrap(),
        lockruntime::Forgotten::Deleted
    );
    let locks = manager(&server, &proxy.address());
    pay(&locks, KEY).await;
    server.raw().run::<()>(&["DEL", &result_of(KEY)]);
    repeat_release(&server, &proxy).await;
    assert!(server.raw().has(&result_of(KEY)));
}
