//! How long a quorum's votes last, when they count, and who removes them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lockruntime::{LockError, LockManager};
use tests::calls::patient;
use tests::fault::{Close, Flow, Proxy, Request};
use tests::masters::Masters;
use tests::server::{Monitor, manager_builder};
use tests::wire::Verb;
use tests::{RedisServer, timing, wire};

fn is_vote(request: &Request) -> bool {
    Verb::of(request) == Some(Verb::Acquire)
}

async fn patient_manager(masters: &Masters) -> LockManager {
    let locks = patient(manager_builder(&masters.proxied_url()));
    let locks = locks.build().unwrap();
    masters.connect(&locks).await;
    locks
}

async fn until_locked(server: &RedisServer, key: &str, is_locked: bool) {
    let raw = server.raw();
    let what = format!("{key} is locked on this master: {is_locked}");
    timing::until(&what, timing::timeout(), || {
        raw.has(&wire::record(key)) == is_locked
    })
    .await;
}

/// Locks a key. Returns how many of these masters have had a second round for it.
async fn count_second_rounds(locks: &LockManager, monitors: &[Monitor], key: &str) -> usize {
    let marks: Vec<_> = monitors.iter().map(Monitor::mark).collect();
    let guard = locks
        .lock(lockruntime::raw(key))
        .lease(timing::long_lease())
        .acquire();
    let guard = guard.await.unwrap();
    assert!(guard.remaining() > timing::long_lease() / 2);
    let masters = monitors.iter().zip(marks).filter(|(monitor, mark)| {
        let seen = monitor.since(*mark);
        seen.iter()
            .any(|seen| Verb::of_seen(seen) == Some(Verb::Renew) && seen.has(&wire::record(key)))
    });
    let count = masters.count();
    guard.release().await.unwrap();
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn a_free_key_only_takes_a_second_round_while_a_master_fails() {
    let masters = Masters::start(3);
    let locks = masters.fragile_manager();
    let monitors: Vec<_> = masters.servers.iter().map(RedisServer::monitor).collect();
    let takes_one_round = async || count_second_rounds(&locks, &monitors, "boleto:one").await == 0;
    masters.connect(&locks).await;
    timing::until_async("a call takes one round", takes_one_round).await;

    masters.fail(2, &locks).await;
    let second_rounds = count_second_rounds(&locks, &monitors, "boleto:two").await;
    assert_eq!(second_rounds, 2);

    // Its replies come last, so no call waits for them.
    masters.proxies[2].heal();
    masters.proxies[2].delay(timing::millis(5));
    timing::until_async("a call takes one round again", takes_one_round).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn votes_are_short_while_a_master_does_not_count() {
    let masters = Masters::start(3);
    let locks = masters.manager();
    masters.connect(&locks).await;
    let monitors: Vec<_> = masters.servers.iter().map(RedisServer::monitor).collect();
    masters.servers[2].raw().run::<()>(&["FLUSHALL"]);
    assert!(!locks.health().await.unwrap().is_sound());
    assert!(count_second_rounds(&locks, &monitors, "boleto:left-out").await >= 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_round_counts_its_lease_from_before_the_votes() {
    const KEY: &str = "boleto:counted-from-before";
    let masters = Masters::start(3);
    let locks = patient_manager(&masters).await;
    for proxy in masters.proxies.iter() {
        proxy.flow(Flow::Pass, Flow::Hold);
    }
    let stall = async {
        for server in &masters.servers {
            until_locked(server, KEY, true).await;
        }
        // This is more than the margin for clock drift.
        timing::pass(timing::millis(700)).await;
        masters.proxies.iter().for_each(Proxy::heal);
    };
    let guard = tokio::join!(locks.lock(KEY).acquire(), stall).0.unwrap();

    let left = |server: &RedisServer| server.raw().left(&wire::record(KEY));
    let left: Vec<_> = masters.servers.iter().map(left).collect();
    let remaining = guard.remaining();
    assert!(remaining > timing::long_lease() / 2, "{remaining:?}");
    let outlasts = left.iter().filter(|left| **left >= Some(remaining));
    assert!(outlasts.count() >= 2, "{left:?}, {remaining:?}");
}

/// The caller returns one master's vote while it waits for another's, and a rival takes it.
#[tokio::test(flavor = "multi_thread")]
async fn a_returned_vote_does_not_count() {
    const KEY: &str = "boleto:returned-vote";
    let masters = Masters::start(3);
    let (locks, rival) = (masters.fragile_manager(), masters.manager());
    masters.connect(&locks).await;
    masters.connect(&rival).await;
    masters.proxies[0].hang_up_at(is_vote);
    masters.proxies[1].flow(Flow::Pass, Flow::Hold);
    let call = locks.lock(KEY).lease(timing::long_lease());
    let mut call = Box::pin(call.acquire());
    let held = async {
        until_locked(&masters.servers[2], KEY, true).await;
        let held = rival.lock(KEY).lease(timing::long_lease()).acquire().await;
        masters.proxies[1].heal();
        let waits = async || !rival.snapshot(KEY).await.unwrap().waiting.is_empty();
        masters.proxies[0].heal();
        timing::until_async("the caller waits behind the rival", waits).await;
        held.unwrap()
    };
    let held = tokio::select! {
        guard = &mut call => panic!("the call has overlapped with its rival: {guard:?}"),
        held = held => held,
    };
    let token = held.fencing_token();
    held.release().await.unwrap();
    let guard = timing::soon("the caller has its turn", call).await.unwrap();
    assert!(guard.fencing_token() > token);
}

/// The first attempt's vote is lost with its connection, so the cleaner keeps looking for it.
#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_cleanup_spares_the_vote_of_a_later_attempt() {
    const KEY: &str = "boleto:later-attempt";
    let masters = Masters::start(3);
    let locks = patient_manager(&masters).await;
    masters.fail(0, &locks).await;
    let monitor = masters.servers[1].monitor();
    let lost = masters.proxies[1].swallow_request(is_vote, Some(Close::Reset));
    let guard = locks.lock(KEY).acquire().await.unwrap();
    assert!(lost.is_sprung());

    let mark = monitor.mark();
    let is_cleaned = || {
        let seen = monitor.since(mark);
        let mut releases = seen.iter().filter(|seen| seen.has(&wire::record(KEY)));
        releases.any(|seen| Verb::of_seen(seen) == Some(Verb::Release))
    };
    timing::until("the cleanup is repeated", timing::timeout(), is_cleaned).await;
    assert!(masters.servers[1].raw().has(&wire::record(KEY)));
    guard.release().await.unwrap();
}

/// A vote that was taken out of its connection, which was then reset.
struct StuckVote(Arc<Mutex<Vec<String>>>);

impl StuckVote {
    fn catch(proxy: &Proxy) -> Self {
        let arguments = Arc::new(Mutex::new(Vec::new()));
        let caught = Arc::clone(&arguments);
        let catch = move |request: &Request| {
            *caught.lock().unwrap() = request.arguments();
            is_vote(request)
        };
        proxy.swallow_request(catch, Some(Close::Reset));
        Self(arguments)
    }

    /// Returns the first word of the master's reply.
    fn deliver(&self, server: &RedisServer) -> String {
        let arguments = self.0.lock().unwrap().clone();
        let mut command = vec!["EVALSHA"];
        command.extend(arguments.iter().map(String::as_str));
        server.raw().run::<Vec<String>>(&command).remove(0)
    }

    /// Delivers the vote after a release of `key`, and waits until the manager has removed it.
    async fn deliver_late(self, server: &RedisServer, monitor: &Monitor, key: &str) {
        let mark = monitor.mark();
        let is_cleaned = || {
            let seen = monitor.since(mark);
            seen.iter().any(|seen| seen.has(&wire::record(key)))
        };
        timing::until("the manager cleans again", timing::timeout(), is_cleaned).await;
        assert_eq!(self.deliver(server), "HELD");
        until_locked(server, key, false).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vote_that_arrives_after_the_release_is_removed() {
    const KEY: &str = "boleto:after-release";
    let masters = Masters::start(3);
    let locks = patient_manager(&masters).await;
    let monitor = masters.servers[2].monitor();
    let vote = StuckVote::catch(&masters.proxies[2]);
    let guard = locks.lock(KEY).acquire().await.unwrap();
    masters.connect(&locks).await;
    guard.release().await.unwrap();
    timing::pass(timing::moment()).await;
    vote.deliver_late(&masters.servers[2], &monitor, KEY).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vote_that_arrives_after_its_call_has_timed_out_is_removed() {
    const KEY: &str = "boleto:after-timeout";
    let masters = Masters::start(3);
    let (locks, rival) = (patient_manager(&masters).await, masters.manager());
    let held = rival.lock(KEY).lease(timing::long_lease());
    let held = held.acquire().await.unwrap();
    // Each manager takes its tokens from its own estimate of the masters' clocks. The master would
    // refuse the late vote as old, unless this one's tokens have passed the rival's.
    let has_passed = async || {
        let other = locks.lock("tokens").acquire().await.unwrap();
        until_locked(&masters.servers[2], "tokens", true).await;
        let token = other.fencing_token();
        other.release().await.unwrap();
        token > held.fencing_token()
    };
    timing::until_async("its tokens have passed the rival's", has_passed).await;
    let monitor = masters.servers[2].monitor();
    let vote = StuckVote::catch(&masters.proxies[2]);
    let error = locks.lock(KEY).wait(timing::lease()).acquire().await;
    assert!(
        matches!(error, Err(LockError::WaitTimedOut { .. })),
        "{error:?}"
    );
    held.release().await.unwrap();
    until_locked(&masters.servers[2], KEY, false).await;
    vote.deliver_late(&masters.servers[2], &monitor, KEY).await;
}

/// The masters have granted the whole lease, but their replies never arrive.
#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_call_returns_its_votes_without_their_replies() {
    const KEY: &str = "boleto:dropped-in-round";
    let masters = Masters::start(3);
    let locks = masters.fragile_manager();
    masters.connect(&locks).await;
    for proxy in masters.proxies.iter() {
        proxy.flow(Flow::Pass, Flow::Swallow);
    }
    tokio::select! {
        ended = locks.lock(KEY).lease(timing::long_lease()).acquire() => panic!("{ended:?}"),
        () = until_locked(&masters.servers[0], KEY, true) => {}
    }
    for server in &masters.servers {
        until_locked(server, KEY, false).await;
    }
}

/// One master is down, so the others need the only one that this process still reaches.
#[tokio::test(flavor = "multi_thread")]
async fn callers_that_only_reach_a_minority_starve_nobody() {
    const KEY: &str = "boleto:half-connected";
    let mut masters = Masters::start(3);
    let (cut_off, locks) = (masters.fragile_manager(), masters.manager());
    masters.connect(&cut_off).await;
    masters.connect(&locks).await;
    masters.servers[0].kill();
    masters.proxies[1].black_hole();
    let attempts = (0..3).map(|_| cut_off.lock(KEY).lease(timing::long_lease()).acquire());
    let others = async {
        until_locked(&masters.servers[2], KEY, true).await;
        for _ in 0..20 {
            locks.lock(KEY).run(async || {}).await.unwrap();
            timing::pass(Duration::from_millis(300)).await;
        }
    };
    tokio::select! {
        ended = futures_util::future::join_all(attempts) => panic!("{ended:?}"),
        () = timing::soon("the others are served", others) => {}
    }
}

/// A rolling restart would otherwise cancel a leader at its second master.
#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_gives_the_whole_lease_to_a_master_that_lacks_the_lock() {
    const KEY: &str = "boleto:taken-along";
    let masters = Masters::start(3);
    let locks = patient_manager(&masters).await;
    let guard = locks.lock(KEY).acquire().await.unwrap();
    until_locked(&masters.servers[2], KEY, true).await;
    // It replies after the majority.
    masters.proxies[2].delay(timing::millis(5));
    let raw = masters.servers[2].raw();
    raw.run::<()>(&["DEL", &wire::record(KEY)]);
    timing::until_async("it has the whole lease", async || {
        guard.extend(timing::long_lease()).await.unwrap();
        timing::pass(timing::moment()).await;
        raw.left(&wire::record(KEY)) > Some(timing::long_lease() / 2)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_reply_to_a_renewal_stores_no_lock_that_was_released() {
    const KEY: &str = "boleto:not-taken-along";
    let masters = Masters::start(3);
    let locks = patient_manager(&masters).await;
    let guard = locks.lock(KEY).acquire().await.unwrap();
    until_locked(&masters.servers[2], KEY, true).await;
    let raw = masters.servers[2].raw();
    raw.run::<()>(&["DEL", &wire::record(KEY)]);
    masters.proxies[2].flow(Flow::Pass, Flow::Hold);
    guard.extend(timing::long_lease()).await.unwrap();
    guard.release().await.unwrap();
    masters.proxies[2].heal();
    // This waits for the manager's work in the background.
    locks.shutdown(timing::timeout()).await;
    assert!(!raw.has(&wire::record(KEY)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_copy_of_a_vote_leaves_no_ticket_in_the_queue() {
    const KEY: &str = "boleto:late-copy";
    let masters = Masters::start(3);
    let locks = patient_manager(&masters).await;
    masters.fail(0, &locks).await;
    let vote = StuckVote::catch(&masters.proxies[1]);
    locks.lock(KEY).run(async || {}).await.unwrap();
    assert_eq!(vote.deliver(&masters.servers[1]), "OLD");
    assert!(!masters.servers[1].raw().has(&wire::queue(KEY)));
}
