//! Masters of a quorum that are slow, dead or empty, and callers that don't wait for their turn.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use lockruntime::backend::{AcquireRequest, Notifier, ProcessId};
use lockruntime::{LockManager, OwnerToken};
use tests::calls::{outlast_a_silent_drop_after_a_slow_period, outlast_a_slower_network, patient};
use tests::fault::Proxy;
use tests::masters::Masters;
use tests::server::manager_builder;
use tests::{RedisServer, timing, wire};
use tokio::task::JoinSet;

/// A minority fails before the very first call, when a new master can't be distinguished from one that lost its data.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_quorum_needs_a_majority_only() {
    const KEY: &str = "boleto:new-quorum";
    let slow = |proxy: &Proxy| proxy.delay(timing::millis(300));
    for (fault, fail) in [
        ("slow", &slow as &dyn Fn(&Proxy)),
        ("refused", &Proxy::refuse),
        ("silent", &Proxy::black_hole),
    ] {
        let masters = Masters::start(5);
        masters.proxies[..2].iter().for_each(fail);
        let locks = masters.fragile_manager();
        let guard = locks.lock(KEY).wait(timing::timeout()).acquire().await;
        let guard = guard.unwrap_or_else(|error| panic!("{fault}: {error}"));
        guard.release().await.unwrap();
        let guard = locks.lock(KEY).try_acquire().await.unwrap();
        guard.release().await.unwrap();
    }
}

#[tokio::test]
async fn timeouts_follow_a_network_that_becomes_slower() {
    let masters = Masters::start(3);
    let locks = masters.fragile_manager();
    masters.connect(&locks).await;
    outlast_a_slower_network(&locks, &masters.proxies).await;
}

#[tokio::test]
async fn a_lock_survives_a_silent_drop_after_a_slow_period() {
    let masters = Masters::start(3);
    let locks = masters.fragile_manager();
    masters.connect(&locks).await;
    outlast_a_silent_drop_after_a_slow_period(&locks, &masters.proxies).await;
}

/// The manager stops withdrawing once the first request has expired. So a later repetition would leave a lock that nobody releases.
#[tokio::test]
async fn a_request_that_is_repeated_on_a_master_gets_no_more_time() {
    let masters = Masters::start(3);
    masters.connect(&masters.manager()).await;
    let backend = lockruntime::backend_from_url(&masters.proxied_url()).unwrap();
    let _connections = tokio::spawn(backend.run("wake", Notifier::new(|_| {})));
    let request = |key| {
        let ticket = OwnerToken::new(ProcessId::random());
        AcquireRequest::new(&wire::record(key), ticket, "wake")
    };
    let first = request("boleto:in-time");
    let is_acquired = async || backend.acquire(first.clone()).await.outcome.is_ok();
    timing::until_async("the masters reply", is_acquired).await;
    // a slower master would otherwise get the script again after the flush
    timing::soon("all masters have replied", backend.finish()).await;

    // Each master replies that it lacks the script. The request with the script's text arrives after 270 ms or later.
    for (server, proxy) in masters.servers.iter().zip(&*masters.proxies) {
        server.raw().run::<()>(&["SCRIPT", "FLUSH"]);
        proxy.delay(Duration::from_millis(90));
    }
    let mut late = request("boleto:late");
    late.valid = Duration::from_millis(250);
    backend.acquire(late).await.outcome.unwrap_err();
    timing::soon("the masters have cleaned up", backend.finish()).await;
    for server in &masters.servers {
        // a grant would have left the key's counter
        assert_eq!(server.raw().keys("*boleto:late*"), [""; 0]);
    }
}

/// The heartbeat of [`managers`]: far longer than a handoff takes on any machine.
const HEARTBEAT: Duration = Duration::from_secs(4);

/// Callers that want the same lock again and again, a moment after they had it, until it was had `turns` times. Hardly any of them needs a
/// heartbeat to notice its turn.
async fn take_turns(managers: &[LockManager], key: &'static str, callers: usize, turns: usize) {
    let (begun, missed) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let left = Mutex::new(Instant::now());
    let turn = async || {
        let was_missed = left.lock().unwrap().elapsed() > HEARTBEAT / 2;
        missed.fetch_add(was_missed.into(), Ordering::Relaxed);
        timing::pass(timing::millis(2)).await;
        *left.lock().unwrap() = Instant::now();
    };
    let caller = async |locks: &LockManager| {
        while begun.fetch_add(1, Ordering::Relaxed) < turns {
            timing::soon("its turn", locks.lock(key).run(&turn))
                .await
                .unwrap();
            timing::pass(timing::millis(3)).await;
        }
    };
    join_all(managers.iter().cycle().take(callers).map(caller)).await;
    let missed = missed.into_inner();
    assert!(
        missed <= turns / 10,
        "{missed} of {turns} turns needed a heartbeat"
    );
}

/// Callers that begin to wait one after the other get the lock in that order.
async fn assert_in_order(managers: &[LockManager], key: &'static str) {
    let guard = managers[0].lock(key).acquire().await.unwrap();
    let mut waiters = Vec::new();
    for locks in managers.iter().rev().cycle().take(4) {
        let locks = locks.clone();
        let token = async || lockruntime::current().unwrap().fencing_token();
        waiters.push(tokio::spawn(
            async move { locks.lock(key).run(token).await },
        ));
        let waits =
            async || managers[0].snapshot(key).await.unwrap().waiting.len() == waiters.len();
        timing::until_async("it waits", waits).await;
        // the managers' estimates of the masters' clocks differ
        timing::pass(timing::moment()).await;
    }
    guard.release().await.unwrap();
    let tokens = timing::soon("all have run", join_all(waiters)).await;
    let tokens: Vec<_> = tokens
        .into_iter()
        .map(|token| token.unwrap().unwrap())
        .collect();
    assert!(tokens.is_sorted(), "{tokens:?}");
}

/// Managers for which what is only noticed by a heartbeat takes long.
async fn managers(masters: &Masters, url: &str) -> [LockManager; 3] {
    let managers = [(); 3].map(|()| {
        let builder = patient(manager_builder(url)).heartbeat(HEARTBEAT);
        builder
            .presence_timeout(timing::presence())
            .build()
            .unwrap()
    });
    for locks in &managers {
        masters.connect(locks).await;
    }
    managers
}

/// The first master of the URL becomes slow, and then loses its data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_queue_does_not_depend_on_the_first_master() {
    const KEY: &str = "boleto:first-master";
    let mut masters = Masters::start(5);
    let managers = managers(&masters, &masters.proxied_url()).await;
    masters.proxies[0].delay(timing::millis(50));
    take_turns(&managers, KEY, 6, 40).await;
    assert_in_order(&managers, KEY).await;
    masters.proxies[0].heal();
    masters.servers[0].kill();
    masters.servers[0].restart();
    take_turns(&managers, KEY, 6, 40).await;
    assert_in_order(&managers, KEY).await;
}

/// Callers come just when the lock is released: they notice that, and not with their next heartbeat.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_that_is_free_is_taken_without_a_heartbeat() {
    const KEY: &str = "boleto:just-freed";
    let masters = Masters::start(5);
    take_turns(
        &managers(&masters, &masters.url()).await,
        KEY,
        3,
        timing::times(100, 200),
    )
    .await;
}

/// Callers that are refused and try again at once take no votes from those who wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_callers_do_not_slow_the_queue() {
    const KEY: &str = "boleto:refused-callers";
    let masters = Masters::start(5);
    let managers = managers(&masters, &masters.url()).await;
    let over = Arc::new(AtomicBool::new(false));
    let mut refused = JoinSet::new();
    for caller in 0..6 {
        let (locks, over) = (managers[caller % 3].clone(), Arc::clone(&over));
        refused.spawn(async move {
            while !over.load(Ordering::Relaxed) {
                drop(locks.lock(KEY).try_acquire().await);
                timing::pass(timing::millis(5)).await;
            }
        });
    }
    let notified = || -> u64 {
        let raws = masters.servers.iter().map(RedisServer::raw);
        raws.map(|raw| raw.calls("publish")).sum()
    };
    let before = notified();
    take_turns(&managers, KEY, 6, 40).await;
    let notified = (notified() - before) / 40;
    assert_in_order(&managers, KEY).await;
    over.store(true, Ordering::Relaxed);
    refused.join_all().await;
    // each master notifies the next waiter once, and sometimes again
    assert!(
        notified <= 15,
        "waiters were notified {notified} times per turn"
    );
}
