//! A slow master of a quorum is not a dead one, and a dead one doesn't slow a queue.

use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::{FencingToken, LockError, LockManager};
use tests::calls::patient;
use tests::fault::{Close, Flow, Proxy};
use tests::masters::{Masters, redlock};
use tests::server::{Monitor, manager_builder};
use tests::wire::Verb;
use tests::{RedisServer, timing, wire};

/// Far above the timeout of a request, and below its validity. Neither is scaled.
const STALL: Duration = Duration::from_secs(2);

/// The default timeouts, with a lease that outlasts the test.
async fn default_manager(masters: &Masters) -> LockManager {
    let builder = LockManager::builder().url(&masters.proxied_url());
    let builder = builder.lease(timing::long_lease()).wait(timing::timeout());
    let locks = builder.release_timeout(timing::timeout()).build().unwrap();
    masters.connect(&locks).await;
    locks
}

async fn stall(masters: &Masters) {
    for proxy in masters.proxies.iter() {
        proxy.flow(Flow::Hold, Flow::Hold);
    }
    timing::pass(STALL).await;
    masters.proxies.iter().for_each(Proxy::heal);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stall_repeats_no_vote_and_no_release() {
    const KEY: &str = "boleto:quorum-stalled";
    let masters = Masters::start(3);
    let locks = default_manager(&masters).await;
    let monitors: Vec<_> = masters.servers.iter().map(RedisServer::monitor).collect();
    let marks: Vec<_> = monitors.iter().map(Monitor::mark).collect();

    let ((), guard) = tokio::join!(biased; stall(&masters), locks.lock(KEY).acquire());
    let ((), released) = tokio::join!(biased; stall(&masters), guard.unwrap().release());
    released.unwrap();

    // The third master may have been too late, and then it is cleaned.
    let was_asked_once = monitors.iter().zip(marks).filter(|(monitor, mark)| {
        let seen = monitor.since(*mark);
        let about_key = seen.iter().filter(|seen| seen.has(&wire::record(KEY)));
        let verbs = about_key.filter_map(Verb::of_seen);
        let verbs: Vec<_> = verbs.filter(|verb| *verb != Verb::Renew).collect();
        verbs == [Verb::Acquire, Verb::Release]
    });
    assert!(was_asked_once.count() >= 2);
}

/// With the longer delay, the short votes expire before their replies arrive.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_waits_for_a_slow_master_that_its_majority_needs() {
    let calls = [500, 1_250].map(async |each_way| {
        let masters = Masters::start(3);
        let locks = default_manager(&masters).await;
        masters.fail(0, &locks).await;
        masters.proxies[1].delay(Duration::from_millis(each_way));
        let guard = locks.lock("boleto:needs-slow").acquire().await.unwrap();
        for server in &masters.servers[1..] {
            let left = server.raw().left(&wire::record("boleto:needs-slow"));
            assert!(left >= Some(guard.remaining()), "{each_way}: {left:?}");
        }
        assert!(guard.remaining() > timing::long_lease() / 2);
    });
    join_all(calls).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reject_call_ends_and_names_the_silent_majority() {
    let masters = Masters::start(3);
    let builder = LockManager::builder().url(&masters.proxied_url());
    let locks = builder.lease(timing::long_lease()).build().unwrap();
    masters.connect(&locks).await;
    masters.proxies[1..].iter().for_each(Proxy::black_hole);
    let call = locks.lock("boleto:silent-majority").try_acquire();
    let error = timing::soon("it ends before its lease", call).await;
    assert!(
        matches!(&error, Err(LockError::Backend { source, .. }) if source.kind() == lockruntime::BackendErrorKind::NoQuorum),
        "{error:?}"
    );
}

/// The first round is still open, because it waits for a silent master.
#[tokio::test(flavor = "multi_thread")]
async fn an_open_round_uses_a_master_that_has_recovered() {
    const KEY: &str = "boleto:recovered";
    let masters = Masters::start(3);
    let locks = default_manager(&masters).await;
    masters.proxies[0].swallow_request(
        |request| request.has(&wire::record(KEY)),
        Some(Close::Reset),
    );
    masters.proxies[1].black_hole();
    let monitor = masters.servers[2].monitor();
    let mark = monitor.mark();
    let guard = locks.lock(KEY).acquire().await.unwrap();
    let seen = monitor.since(mark);
    let votes = seen.iter().filter_map(Verb::of_seen);
    assert_eq!(votes.filter(|verb| *verb == Verb::Acquire).count(), 1);
    guard.release().await.unwrap();
}

fn take_turn(locks: &LockManager, key: &str) -> tokio::task::JoinHandle<FencingToken> {
    let (locks, key) = (locks.clone(), key.to_owned());
    let token = async || lockruntime::current().unwrap().fencing_token();
    tokio::spawn(async move { locks.lock(lockruntime::raw(&key)).run(token).await.unwrap() })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_split_needs_no_heartbeat_and_keeps_the_order() {
    split_votes(RedisServer::kill).await;
    split_votes(|server| server.raw().run(&["FLUSHALL"])).await;
}

/// Each caller reaches another of the two working masters first.
async fn split_votes(fail: impl FnOnce(&mut RedisServer)) {
    let mut masters = Masters::start(3);
    let before = |server: &RedisServer| Proxy::before(&server.address());
    let proxies: Vec<_> = masters.servers.iter().map(before).collect();
    let hosts: Vec<_> = proxies.iter().map(Proxy::address).collect();
    let [older, younger] = [masters.proxied_url(), redlock("", &hosts)]
        .map(|url| patient(manager_builder(&url)).build().unwrap());
    masters.connect(&older).await;
    masters.connect(&younger).await;
    fail(&mut masters.servers[2]);
    let splits = async {
        for round in 0..4 {
            let key = format!("boleto:split-{round}");
            let has_vote = |master: usize| masters.servers[master].raw().has(&wire::record(&key));
            masters.proxies[1].flow(Flow::Hold, Flow::Pass);
            proxies[0].flow(Flow::Hold, Flow::Pass);
            let first = take_turn(&older, &key);
            timing::until("the first has a vote", timing::timeout(), || has_vote(0)).await;
            // The managers' estimates of the masters' clocks differ.
            timing::pass(timing::moment()).await;
            let second = take_turn(&younger, &key);
            timing::until("the second has one", timing::timeout(), || has_vote(1)).await;
            // Otherwise one could return its vote before the other has asked for it.
            masters.proxies[1].flow(Flow::Pass, Flow::Hold);
            proxies[0].flow(Flow::Pass, Flow::Hold);
            let has_queue = |server: &RedisServer| server.raw().has(&wire::queue(&key));
            let is_split = || masters.servers[..2].iter().all(has_queue);
            timing::until("both are refused", timing::timeout(), is_split).await;
            masters.proxies[1].heal();
            proxies[0].heal();
            assert!(first.await.unwrap() < second.await.unwrap());
        }
    };
    timing::soon("all calls have run", splits).await;
}

/// The waiters aren't in the queue of the master that has returned, so it sends them no message.
#[tokio::test(flavor = "multi_thread")]
async fn handoffs_need_no_heartbeat_after_one_master_returns_as_another_dies() {
    const KEY: &str = "boleto:swapped";
    let masters = Masters::start(3);
    let locks = patient(manager_builder(&masters.proxied_url()));
    let locks = locks.build().unwrap();
    masters.connect(&locks).await;
    masters.fail(0, &locks).await;
    let guard = locks.lock(KEY).acquire().await.unwrap();
    let mut waiters = Vec::new();
    for count in 1..=6 {
        waiters.push(take_turn(&locks, KEY));
        let waits = async || locks.snapshot(KEY).await.unwrap().waiting.len() == count;
        timing::until_async("it waits", waits).await;
    }
    masters.proxies[0].heal();
    masters.connect(&locks).await;
    masters.fail(1, &locks).await;

    guard.release().await.unwrap();
    let tokens = timing::soon("all have run", join_all(waiters)).await;
    assert!(tokens.into_iter().map(Result::unwrap).is_sorted());
}
