//! A connection without replies: when a spare replaces it, and what happens to its requests.

use std::sync::Arc;
use std::time::{Duration, Instant};

use lockruntime::backend::{Notification, Notifier};
use lockruntime::{LockManager, OnInterrupted};
use tests::calls::{connect, patient};
use tests::fault::{Flow, Proxy, Request};
use tests::masters::Masters;
use tests::server::manager_builder;
use tests::wire::Verb;
use tests::{RedisServer, silence, timing, wire};
use tokio::sync::{mpsc, watch};

/// A manager whose first connection takes a path of its own, so that only that one can be delayed.
struct TwoPaths {
    locks: LockManager,
    front: Proxy,
    old_path: Arc<Proxy>,
}

impl TwoPaths {
    async fn to(server: &RedisServer) -> Self {
        let front = Proxy::before(&server.address());
        let old_path = Arc::new(Proxy::before(&server.address()));
        front.lead_to(&old_path.address());
        let builder = patient(manager_builder(&server.url_at(&front.address())));
        let locks = builder.direct(false).build().unwrap();
        connect(&locks).await;
        front.heal();
        Self {
            locks,
            front,
            old_path,
        }
    }

    /// Holds back the old connection from the first request that `matches`, which then arrives here.
    fn delay_from(&self, matches: fn(&Request) -> bool) -> mpsc::UnboundedReceiver<()> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut old_path = Some(Arc::clone(&self.old_path));
        self.front.swallow_requests(move |request| {
            if let Some(old_path) = old_path.take_if(|_| matches(request)) {
                old_path.flow(Flow::Hold, Flow::Hold);
                let _ = sender.send(());
            }
            false
        });
        receiver
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stall_is_only_an_outage_after_five_seconds() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let builder = manager_builder(&server.url_at(&proxy.address()));
    let took = silence::time_to_report_a_stall(patient(builder), &proxy, connect).await;
    assert!(took >= Duration::from_secs(5), "{took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_renewal_is_reported() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let (backend, renewal) = silence::hold(&server.url_at(&proxy.address())).await;
    silence::report_a_late_renewal(&*backend, &renewal, &[proxy]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_renewals_complete_the_majority_of_a_quorum() {
    let masters = Masters::start(3);
    let (backend, renewal) = silence::hold(&masters.proxied_url()).await;
    silence::report_a_late_renewal(&*backend, &renewal, &masters.proxies).await;
}

/// The former master wakes up with a renewal in its backlog, and no longer has the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_master_behind_a_proxy_ends_no_lock() {
    let (mut former, master) = (RedisServer::start(), RedisServer::start());
    let key = "boleto:former-master";
    let record = wire::record(key);
    let proxy = Proxy::before(&former.address());
    let builder = patient(manager_builder(&former.url_at(&proxy.address())));
    let locks = builder.direct(false).build().unwrap();
    let guard = locks.lock(key).acquire().await.unwrap();
    let owner: String = former.raw().run(&["GETDEL", &record]);
    let set = ["SET", &record, &owner, "EX", "600"];
    master.raw().run::<()>(&set);

    former.pause();
    proxy.lead_to(&master.address());
    let renewed = guard.extend(timing::long_lease());
    timing::soon("the new master renews it", renewed)
        .await
        .unwrap();
    former.resume();

    let raw = former.raw();
    let subscribers = || raw.run::<String>(&["CLIENT", "LIST", "TYPE", "pubsub"]);
    let is_closed = || subscribers().is_empty();
    timing::until("the old connection ends", timing::timeout(), is_closed).await;
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_arrives_after_a_shutdown_leaves_no_mark() {
    let server = RedisServer::start();
    let monitor = server.monitor();
    let paths = TwoPaths::to(&server).await;
    let pay = async |locks: &LockManager| {
        let once = locks
            .lock("boleto:deployed")
            .once(timing::long_lease())
            .on_interrupted(OnInterrupted::Run);
        let once = once.on_interrupted(OnInterrupted::RefuseAfter(
            lockruntime::EffectStart::AtStartEffect,
        ));
        once.run(async || Ok::<_, ()>(())).await
    };
    // A call without a result loads the scripts, so that the delayed request can run.
    let warm_up = paths
        .locks
        .lock("boleto:warm")
        .once(timing::long_lease())
        .on_interrupted(OnInterrupted::Run);
    let failed = warm_up.run(async || Err::<(), _>(())).await;
    assert!(failed.unwrap().is_err());

    let mut sent = paths.delay_from(|request| Verb::of(request) == Some(Verb::Acquire));
    tokio::select! {
        paid = pay(&paths.locks) => panic!("{paid:?}"),
        _ = sent.recv() => {}
    }
    paths.locks.shutdown(timing::timeout()).await;
    let mark = monitor.mark();
    paths.old_path.heal();

    let has_arrived = || wire::executed(&monitor.since(mark), Verb::Acquire) > 0;
    timing::until("the request arrives", timing::timeout(), has_arrived).await;
    assert!(!server.raw().has(&wire::record("boleto:deployed")));
    pay(&server.manager()).await.unwrap().unwrap();
}

/// The connection dies as the payment ends, and so does the first spare.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_stores_a_result_although_a_spare_hangs() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let builder = patient(manager_builder(&server.url_at(&proxy.address())));
    let locks = builder.build().unwrap();
    let once = locks
        .lock("boleto:last")
        .once(timing::long_lease())
        .on_interrupted(OnInterrupted::Run);
    let mut first_spare = None;
    let pay = async || {
        proxy.forget(None);
        first_spare = Some(proxy.swallow_request(|request| request.is("HELLO"), None));
        Ok::<_, ()>(1)
    };
    once.run(pay).await.unwrap().unwrap();
    locks.shutdown(timing::timeout()).await;
    assert!(first_spare.unwrap().is_sprung());
    proxy.refuse();

    let other = server.manager();
    let retry = other
        .lock("boleto:last")
        .once(timing::long_lease())
        .on_interrupted(OnInterrupted::Run);
    let done = retry.run(async || Ok::<_, ()>(2)).await;
    assert_eq!(done.unwrap().unwrap().value, 1);
}

/// Delays the connection from a request with a large result on, and makes another call behind it.
/// Returns how long that call took from the start of `delayed`, which is until a spare took over.
async fn time_behind(
    paths: &TwoPaths,
    is_large: fn(&Request) -> bool,
    delayed: impl Future<Output = ()>,
) -> Duration {
    let mut sent = paths.delay_from(is_large);
    let start = Instant::now();
    let behind = async {
        sent.recv().await;
        let call = paths.locks.lock("boleto:behind").run(async || {});
        call.await.unwrap();
        start.elapsed()
    };
    let both = async { tokio::join!(behind, delayed) };
    timing::soon("both calls end", both).await.0
}

/// At 250 kB/s, the result takes 1 s to the server, and as long back. The limit adds 500 ms.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_behind_a_large_result_leave_it_time_for_a_slow_network() {
    let server = RedisServer::start();
    let pay = async |locks: &LockManager, is_replay| {
        let once = locks
            .lock("boleto:large")
            .once(timing::long_lease() * 2)
            .on_interrupted(OnInterrupted::Run);
        let done = once.run(async || Ok::<_, ()>("x".repeat(250_000))).await;
        assert_eq!(done.unwrap().unwrap().replayed, is_replay);
    };
    let stores: fn(&Request) -> bool = tests::direct::is_store;
    let fetches: fn(&Request) -> bool = |request| request.has("large");
    for (is_large, is_replay) in [(stores, false), (fetches, true)] {
        let paths = TwoPaths::to(&server).await;
        let took = time_behind(&paths, is_large, pay(&paths.locks, is_replay)).await;
        assert!(took >= Duration::from_millis(1_500), "{took:?} {is_replay}");
        paths.locks.shutdown(timing::timeout()).await;
    }
}

/// Otherwise a dead connection would be found late until the next measurement, up to a minute later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fast_reply_shortens_the_round_trip_without_a_measurement() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let slow = Duration::from_millis(400);
    proxy.delay(slow / 2);
    let backend = lockruntime::backend_from_url(&server.url_at(&proxy.address())).unwrap();
    let (round_trip, latest) = watch::channel(Duration::ZERO);
    let notifier = Notifier::new(move |notification| {
        if let Notification::RoundTrip(time) = notification {
            round_trip.send_replace(time);
        }
    });
    tokio::spawn(backend.run("channel", notifier));
    // The second request is sent after `INFO`, which is the first measurement.
    for _ in 0..2 {
        let is_answered = || async { backend.snapshot("lib_lock:a").await.is_ok() };
        timing::until_async("it is answered", is_answered).await;
    }
    proxy.refuse_requests(|request| {
        request.is("EVALSHA") && Verb::of(request) != Some(Verb::Snapshot)
    });
    assert!(*latest.borrow() >= slow);

    proxy.delay(Duration::ZERO);
    timing::until_async("the round trip is short", || async {
        backend.snapshot("lib_lock:a").await.unwrap();
        *latest.borrow() < slow / 2
    })
    .await;
}
