//! Renewals copy a held lock to the masters that lack it.

use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::{LockGuard, LockManager};
use tests::calls::patient;
use tests::fault::{Flow, Proxy, Request};
use tests::masters::Masters;
use tests::server::{Raw, manager_builder};
use tests::wire::Verb;
use tests::{tidy, timing, wire};

/// Unlike a vote, a copy has its token before the rest of its record.
fn is_copy(arguments: &[String]) -> bool {
    let rest = arguments.get(2 + 6 + 2);
    arguments.get(1).is_some_and(|keys| keys == "6")
        && rest.is_some_and(|rest| rest.starts_with(",\""))
}

fn has_lock_of(raw: &Raw, guard: &LockGuard) -> bool {
    let record = raw.run::<Option<String>>(&["GET", &wire::record(guard.key().as_str())]);
    record.is_some_and(|record| wire::owner_of(&record).0 == guard.owner_token().to_string())
}

/// Its locks are only renewed by `extend`.
async fn patient_manager(masters: &Masters) -> LockManager {
    let locks = patient(manager_builder(&masters.proxied_url()));
    let locks = locks.build().unwrap();
    masters.connect(&locks).await;
    locks
}

/// Acquires a lock, and deletes it on the last of three masters.
async fn hold_two_of_three(masters: &Masters, locks: &LockManager, key: &str) -> LockGuard {
    let guard = locks.lock(lockruntime::raw(key)).acquire().await.unwrap();
    let raws: Vec<_> = masters.servers.iter().map(|server| server.raw()).collect();
    let has_all = || raws.iter().all(|raw| has_lock_of(raw, &guard));
    timing::until("all have the lock", timing::timeout(), has_all).await;
    raws[2].run::<()>(&["DEL", &wire::record(key)]);
    guard
}

async fn renew_until_copied(raw: &Raw, guard: &LockGuard) {
    timing::until_async("the master has the whole lease", async || {
        guard.extend(timing::long_lease()).await.unwrap();
        timing::pass(timing::moment()).await;
        let left = raw.left(&wire::record(guard.key().as_str()));
        has_lock_of(raw, guard) && left > Some(timing::long_lease() / 2)
    })
    .await;
}

fn read_counter(raw: &Raw, key: &str) -> u64 {
    let counters = raw.keys(&format!("*{key}*:n"));
    raw.run(&["GET", &counters[0]])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_is_copied_over_a_returned_vote_without_lowering_the_counter() {
    const KEY: &str = "boleto:over-returned-vote";
    let mut masters = Masters::start(3);
    let locks = patient_manager(&masters).await;
    let rival = masters.manager();
    masters.connect(&rival).await;
    let guard = hold_two_of_three(&masters, &locks, KEY).await;
    let raw = masters.servers[2].raw();
    let token = guard.fencing_token().get();
    timing::until_async("the rival has raised the counter", async || {
        assert!(rival.lock(KEY).try_acquire().await.unwrap_err().is_busy());
        read_counter(&raw, KEY) > token
    })
    .await;
    let counter = read_counter(&raw, KEY);

    renew_until_copied(&raw, &guard).await;
    assert!(read_counter(&raw, KEY) >= counter);
    masters.servers[0].kill();
    guard.extend(timing::long_lease()).await.unwrap();
    guard.release().await.unwrap();
    let next = rival.lock(KEY).acquire().await.unwrap();
    assert!(next.fencing_token().get() > counter);
}

/// The test stores the copy and the rival's counter by hand, just before the vote arrives.
#[tokio::test(flavor = "multi_thread")]
async fn a_vote_that_finds_a_copy_of_its_own_ticket_does_not_lower_the_counter() {
    const KEY: &str = "boleto:vote-after-copy";
    let mut masters = Masters::start(3);
    let locks = patient_manager(&masters).await;
    let raw = masters.servers[2].raw();
    let rivals_token = Arc::new(OnceLock::new());
    let stored = Arc::clone(&rivals_token);
    masters.proxies[2].swallow_requests(move |request: &Request| {
        let arguments = request.arguments();
        if Verb::of(request) == Some(Verb::Acquire) && arguments[2] == wire::record(KEY) {
            let (keys, values) = arguments[2..].split_at(6);
            let (ticket, rest) = (&values[0], &values[1]);
            let token: u64 = values[4].parse().unwrap();
            let counter = keys.iter().find(|key| key.ends_with(":n")).unwrap();
            let copy = format!(r#"{{"owner":"{ticket}","fencingToken":{}{rest}"#, token - 1);
            stored.get_or_init(|| {
                raw.run::<()>(&["SET", &keys[0], &copy, "EX", "60"]);
                raw.run::<()>(&["SET", counter, &(token + 1).to_string(), "EX", "60"]);
                token + 1
            });
        }
        false
    });
    // Now the call needs that master's vote.
    masters.servers[0].kill();
    let guard = locks.lock(KEY).acquire().await.unwrap();
    assert!(guard.fencing_token().get() > *rivals_token.get().unwrap());
}

/// On a busy key, a vote could be in the way at each renewal.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_meets_a_vote_tries_again_before_the_next_renewal() {
    const KEY: &str = "boleto:vote-in-the-way";
    let masters = Masters::start(3);
    let locks = patient_manager(&masters).await;
    let guard = hold_two_of_three(&masters, &locks, KEY).await;
    let raw = masters.servers[2].raw();
    let record: String = masters.servers[0].raw().run(&["GET", &wire::record(KEY)]);
    let vote = record.replace(&guard.owner_token().to_string(), &"a".repeat(32));
    raw.run::<()>(&["SET", &wire::record(KEY), &vote]);
    let copies = count_copies(&masters);
    timing::until_async("one renewal has led to several copies", async || {
        copies.store(0, Ordering::Relaxed);
        guard.extend(timing::long_lease()).await.unwrap();
        timing::pass(timing::moment()).await;
        copies.load(Ordering::Relaxed) >= 4
    })
    .await;
    assert_eq!(raw.run::<String>(&["GET", &wire::record(KEY)]), vote);
}

/// Counts the copies that are sent to the last master.
fn count_copies(masters: &Masters) -> Arc<AtomicUsize> {
    let copies = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&copies);
    masters.proxies[2].swallow_requests(move |request: &Request| {
        counted.fetch_add(
            usize::from(is_copy(&request.arguments())),
            Ordering::Relaxed,
        );
        false
    });
    copies
}

/// Makes a master look as if it had lost its data so long ago that it counts after `left`.
fn leave_out(raw: &Raw, left: Duration) {
    let marker = raw.keys(&format!("*{}", tidy::MARKER)).remove(0);
    let old: String = raw.run(&["GET", &marker]);
    let since = raw.time() + left - Duration::from_secs(62);
    let run_id = old.split_once(' ').unwrap().1;
    raw.run::<()>(&["SET", &marker, &format!("{} {run_id}", since.as_millis())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_does_not_count_is_not_asked_at_each_renewal() {
    const KEY: &str = "boleto:not-asked";
    let masters = Masters::start(3);
    let locks = patient_manager(&masters).await;
    let guard = hold_two_of_three(&masters, &locks, KEY).await;
    let raw = masters.servers[2].raw();
    raw.run::<()>(&["FLUSHALL"]);
    let copies = count_copies(&masters);
    timing::until_async("it is asked", async || {
        guard.extend(timing::long_lease()).await.unwrap();
        timing::pass(timing::moment()).await;
        copies.load(Ordering::Relaxed) > 0
    })
    .await;
    timing::until_async("ten renewals send no copy", async || {
        copies.store(0, Ordering::Relaxed);
        for _ in 0..10 {
            guard.extend(timing::long_lease()).await.unwrap();
            timing::pass(timing::tick()).await;
        }
        copies.load(Ordering::Relaxed) == 0
    })
    .await;
    assert!(!raw.has(&wire::record(KEY)));
}

/// The process makes no further call, so no vote tells it that the master counts again.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_returns_to_a_master_once_that_counts() {
    const KEY: &str = "leader:returns";
    let masters = Masters::start(3);
    let locks = patient_manager(&masters).await;
    let guard = hold_two_of_three(&masters, &locks, KEY).await;
    let raw = masters.servers[2].raw();
    let left = timing::lease();
    let counts_at = raw.time() + left;
    leave_out(&raw, left);
    renew_until_copied(&raw, &guard).await;
    assert!(raw.time() >= counts_at);
}

async fn renew_all(guards: &[LockGuard]) {
    let renewals = guards.iter().map(|it| it.extend(timing::long_lease()));
    join_all(renewals)
        .await
        .into_iter()
        .for_each(Result::unwrap);
}

/// Deletes these locks on the last master, and returns how many copies start together.
///
/// The renewals win before that master says that it lacks their locks. Each copy then asks another
/// master whether its lock is still held, and keeps its turn while that reply is held.
async fn count_concurrent_copies(masters: &Masters, guards: &[LockGuard]) -> usize {
    let record = |guard: &LockGuard| wire::record(guard.key().as_str());
    let records: Vec<_> = guards.iter().map(record).collect();
    let mut delete = vec!["DEL"];
    delete.extend(records.iter().map(String::as_str));
    masters.servers[2].raw().run::<()>(&delete);
    masters.proxies[2].flow(Flow::Pass, Flow::Hold);
    renew_all(guards).await;
    let asked = Arc::new(Mutex::new(HashSet::new()));
    for witness in &masters.proxies[..2] {
        let (asked, records) = (Arc::clone(&asked), records.clone());
        witness.flow(Flow::Pass, Flow::Hold);
        witness.swallow_requests(move |request: &Request| {
            let arguments = request.arguments().into_iter();
            let named = arguments.filter(|argument| records.contains(argument));
            asked.lock().unwrap().extend(named);
            false
        });
    }
    masters.proxies[2].heal();
    let count = || asked.lock().unwrap().len();
    timing::until_async("no further copy starts", async || {
        let before = count();
        timing::pass(timing::moment()).await;
        count() == before
    })
    .await;
    let started = count();
    masters.proxies.iter().for_each(Proxy::heal);
    started
}

#[tokio::test(flavor = "multi_thread")]
async fn many_locks_are_copied_a_few_at_a_time_until_all_are_back() {
    let masters = Masters::start(3);
    let locks = patient_manager(&masters).await;
    let acquire = async |number: usize| {
        let key = format!("session:copied:{number}");
        locks.lock(lockruntime::raw(&key)).acquire().await.unwrap()
    };
    let guards = join_all((0..600).map(acquire)).await;
    let raws: Vec<_> = masters.servers.iter().map(|server| server.raw()).collect();
    let has_all = |raw: &Raw| raw.keys(&wire::record("session:copied:*")).len() == guards.len();
    let restore = async || {
        renew_all(&guards).await;
        timing::pass(timing::moment()).await;
        raws.iter().all(has_all)
    };
    timing::until_async("all masters have all locks", &restore).await;

    // With fewer, a distant master would get too few locks back. A pause of the machine can use up
    // the second in which copies may start.
    timing::until_async("hundreds of copies start together", async || {
        let started = count_concurrent_copies(&masters, &guards).await;
        assert!(started <= 512, "{started}");
        started >= 200
    })
    .await;
    timing::until_async("all are back", &restore).await;
}
