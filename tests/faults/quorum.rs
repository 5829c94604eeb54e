//! Masters of a quorum that are slow, dead or empty, and callers that don't wait for their turn.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use lockruntime::LockManager;
use tests::fault::Proxy;
use tests::masters::Masters;
use tests::server::manager_builder;
use tests::{RedisServer, stall, timing};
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
        let start = Instant::now();
        let guard = locks.lock(KEY).acquire().await.unwrap();
        let took = start.elapsed();
        assert!(
            took < timing::millis(1_000) + timing::moment(),
            "{fault}: {took:?}"
        );
        guard.release().await.unwrap();
        let guard = locks.lock(KEY).try_acquire().await.unwrap();
        guard.release().await.unwrap();
    }
}

/// One turn: how long its caller had waited, and how long the lock was free while it did.
#[derive(Clone, Copy, Debug)]
struct Turn {
    waited: Duration,
    idle: Duration,
}

/// Callers that want the same lock again and again, a moment after they had it, until it was had `turns` times.
async fn take_turns(
    managers: &[LockManager],
    key: &'static str,
    callers: usize,
    turns: usize,
) -> Vec<Turn> {
    let seen = Arc::new(Mutex::new((Instant::now(), Vec::new())));
    let mut calls = JoinSet::new();
    for caller in 0..callers {
        let (locks, seen) = (managers[caller % managers.len()].clone(), Arc::clone(&seen));
        calls.spawn(async move {
            while seen.lock().unwrap().1.len() < turns {
                let called = Instant::now();
                let body = async {
                    let waited = called.elapsed();
                    {
                        let (left, turns) = &mut *seen.lock().unwrap();
                        let idle = waited.min(left.elapsed());
                        turns.push(Turn { waited, idle });
                    }
                    timing::pass(timing::millis(2)).await;
                    seen.lock().unwrap().0 = Instant::now();
                };
                locks.lock(key).run(body).await.unwrap();
                timing::pass(timing::millis(3)).await;
            }
        });
    }
    timing::soon("all had their turns", calls.join_all()).await;
    Arc::into_inner(seen).unwrap().into_inner().unwrap().1
}

/// The value that so many of a hundred don't exceed.
fn percentile(values: impl Iterator<Item = Duration>, percent: usize) -> Duration {
    let mut values: Vec<_> = values.collect();
    values.sort_unstable();
    values[values.len() * percent / 100]
}

/// Managers as users have them: what is only noticed by a heartbeat takes long.
fn managers(url: &str) -> [LockManager; 3] {
    let (lease, heartbeat, timeout) = timing::DEFAULTS;
    [(); 3].map(|()| {
        let builder = manager_builder(url).lease(lease).heartbeat(heartbeat);
        let builder = builder.presence_timeout(timeout).claim_timeout(timeout);
        builder.build().unwrap()
    })
}

/// Half of the time the lock was free for less than a moment, and nobody waited much longer than the others.
#[track_caller]
fn assert_fair(what: &str, turns: &[Turn]) {
    let idle = percentile(turns.iter().map(|turn| turn.idle), 50);
    let waited = |percent| percentile(turns.iter().map(|turn| turn.waited), percent);
    assert!(idle < timing::moment(), "{what}: free for {idle:?}");
    let (usual, long) = (waited(50), waited(98));
    assert!(
        long < usual * 5 + timing::moment(),
        "{what}: waited {long:?}, usually {usual:?}"
    );
}

/// The first master of the URL becomes slow, and then loses its data. The queue used to depend on it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_queue_does_not_depend_on_the_first_master() {
    const KEY: &str = "boleto:first-master";
    let mut masters = Masters::start(5);
    let managers = managers(&masters.proxied_url());
    masters.proxies[0].delay(timing::millis(50));
    assert_fair("slow", &take_turns(&managers, KEY, 12, 60).await);
    masters.proxies[0].heal();
    masters.servers[0].kill();
    masters.servers[0].restart();
    assert_fair("empty", &take_turns(&managers, KEY, 12, 60).await);
}

/// Callers come just when the lock is released: they notice that, and not with their next heartbeat.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_that_is_free_is_taken_soon() {
    const KEY: &str = "boleto:just-freed";
    let masters = Masters::start(5);
    let turns = take_turns(&managers(&masters.url()), KEY, 3, 200).await;
    let idle = percentile(turns.iter().map(|turn| turn.idle), 98);
    let bound = timing::DEFAULTS.1 / 2 + stall::lately();
    assert!(idle < bound, "free for {idle:?}, allowed are {bound:?}");
}

/// Callers that are refused and try again at once take no votes from those who wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_callers_do_not_slow_the_queue() {
    const KEY: &str = "boleto:refused-callers";
    let masters = Masters::start(5);
    let managers = managers(&masters.url());
    let over = Arc::new(AtomicBool::new(false));
    let mut refused = JoinSet::new();
    for caller in 0..10 {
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
    let turns = take_turns(&managers, KEY, 12, 60).await;
    let notified = (notified() - before) / turns.len() as u64;
    over.store(true, Ordering::Relaxed);
    refused.join_all().await;
    assert_fair("with refused callers", &turns);
    // each master notifies the next waiter once, and sometimes again
    assert!(
        notified <= 15,
        "waiters were notified {notified} times per turn"
    );
}
