//! Calls with `once` over a direct connection, whose requests and replies have no order in common
//! with the watchdog's.
//!
//! Most tests run on one thread, where a call that isn't awaited isn't polled, and where the
//! connection's driver only runs while the test awaits something.

use std::cell::Cell;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join_all, maybe_done};
use lockruntime::{LockError, LockManager, LockManagerBuilder, OnInterrupted};
use tests::calls::{connect, patient};
use tests::direct::{is_direct_store, is_store, warm};
use tests::fault::{Close, Proxy};
use tests::lookups::Lookups;
use tests::server::{Raw, Seen, manager_builder};
use tests::wire::Verb;
use tests::{RedisServer, timing, wire};
use tokio::sync::oneshot;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const KEY: &str = "boleto:direct-once";

/// A manager with a direct connection, behind a proxy.
struct Site {
    locks: LockManager,
    raw: Raw,
    proxy: Proxy,
    server: RedisServer,
}

impl Site {
    async fn start() -> Self {
        Self::with(|builder| builder).await
    }

    async fn with(settings: fn(LockManagerBuilder) -> LockManagerBuilder) -> Self {
        let server = RedisServer::start();
        let proxy = Proxy::before(&server.address());
        let builder = patient(manager_builder(&server.url_at(&proxy.address())));
        let locks = settings(builder).build().unwrap();
        let raw = server.raw();
        warm(&locks, &raw).await;
        // This loads the scripts, which can take further requests.
        pay(&locks, "first", async { 0 }).await.unwrap();
        Self {
            locks,
            raw,
            proxy,
            server,
        }
    }

    fn has(&self, suffix: &str) -> bool {
        self.raw.has(&(wire::queue(KEY) + suffix))
    }

    /// Makes the manager reconnect, and waits until it has repeated the store of `KEY`.
    async fn repeat_store(&self) {
        let monitor = self.server.monitor();
        let start = monitor.mark();
        self.proxy.cut(Close::Reset);
        let is_repeated = || {
            let mut seen = monitor.since(start);
            seen.retain(|seen| seen.has(&(wire::queue(KEY) + ":m")));
            has_general_store(&seen)
        };
        timing::until("the store is repeated", timing::timeout(), is_repeated).await;
    }

    /// Returns when the watchdog has a reply to all that it was told to send.
    async fn await_watchdog(&self) {
        let replies = async || self.locks.snapshot("other").await.is_ok();
        timing::until_async("the watchdog gets a reply", replies).await;
    }
}

async fn pay(
    locks: &LockManager,
    key: &str,
    function: impl Future<Output = u32>,
) -> Result<u32, LockError> {
    let once = locks.lock(lockruntime::raw(key)).once(DAY);
    let once = once.on_interrupted(OnInterrupted::Run);
    let paid = once.run(|| function.map(Ok::<_, ()>)).await?;
    Ok(paid.unwrap().value)
}

/// Starts a payment of 1, whose function returns when it is polled after the sender is dropped.
async fn start_payment(
    locks: &LockManager,
) -> (
    impl Future<Output = Result<u32, LockError>> + Unpin,
    oneshot::Sender<()>,
) {
    let (enter, entered) = oneshot::channel();
    let (finish, finished) = oneshot::channel();
    let mut payment = Box::pin(pay(locks, KEY, async {
        enter.send(()).unwrap();
        finished.await.unwrap_err();
        1
    }));
    tokio::select! {
        _ = entered => {}
        outcome = &mut payment => panic!("it didn't start: {outcome:?}"),
    }
    (payment, finish)
}

/// Whether `store.lua` has run. Its request alone proves nothing, because the server may lack the script.
fn has_general_store(seen: &[Seen]) -> bool {
    seen.iter().any(|it| it.name() == "zscore")
}

/// The number of keys of each script call.
fn count_keys(seen: &[Seen]) -> Vec<&str> {
    let mut calls: Vec<_> = (seen.iter())
        .filter(|it| Verb::of_seen(it).is_some())
        .collect();
    // If the server lacks a script, the same arguments follow with its text.
    calls.dedup_by_key(|call| &call.words[2..]);
    calls.iter().map(|call| call.words[2].as_str()).collect()
}

#[tokio::test]
async fn a_new_key_its_store_and_a_replay_are_direct_but_a_large_result_is_not() {
    let site = Site::start().await;
    let monitor = site.server.monitor();
    for (size, expected) in [
        (8_000, &["2", "2"][..]),
        (8_000, &["2"]),
        (9_000, &["2", "9"]),
        // After a large result, the next call begins on the watchdog's connection.
        (9_000, &["9", "9"]),
        (8_000, &["9"]),
        (9_000, &["2", "9"]),
    ] {
        let start = monitor.mark();
        let key = format!("size:{size}");
        let once = site.locks.lock(lockruntime::raw(&key)).once(DAY);
        let once = once.on_interrupted(OnInterrupted::Run);
        let paid = once.run(async || Ok::<_, ()>("x".repeat(size))).await;
        assert_eq!(paid.unwrap().unwrap().value.len(), size);
        assert_eq!(count_keys(&monitor.since(start)), expected, "{size}");
    }
}

#[tokio::test]
async fn calls_share_script_calls_and_each_has_its_own_outcome() {
    const CALLS: u32 = 40;
    let site = Site::start().await;
    let locks = &site.locks;
    pay(locks, "boleto:7", async { 1_000 }).await.unwrap();
    let foreign = wire::queue("boleto:8") + ":d";
    site.raw.run::<()>(&["RPUSH", &foreign, "foreign"]);
    let monitor = site.server.monitor();
    for is_replay in [false, true] {
        let start = monitor.mark();
        // The last call is a duplicate of the first.
        let ids = (0..=CALLS).map(|id| id % CALLS);
        let calls = ids.map(|id| async move {
            let function = async { if is_replay { 0 } else { id + 1 } };
            (id, pay(locks, &format!("boleto:{id}"), function).await)
        });
        for (id, paid) in join_all(calls).await {
            match id {
                7 => assert_eq!(paid.unwrap(), 1_000),
                8 => assert!(!paid.unwrap_err().is_safe_to_retry()),
                _ => assert_eq!(paid.unwrap(), id + 1),
            }
        }
        assert!(wire::executed(&monitor.since(start), Verb::Group) > 0);
    }
    assert_eq!(site.raw.keys("lib_*:m"), Vec::<String>::new());
}

#[tokio::test]
async fn each_mark_of_a_group_lasts_for_its_own_time() {
    let site = Site::start().await;
    let monitor = site.server.monitor();
    let start = monitor.mark();
    let calls = (0..30).map(async |id| {
        let (key, life) = (format!("boleto:{id}"), DAY * (1 + id % 3));
        let left = async || Ok::<_, ()>(site.raw.left(&(wire::queue(&key) + ":m")));
        let once = site.locks.lock(lockruntime::raw(&key)).once(life);
        let paid = once.on_interrupted(OnInterrupted::Run).run(left).await;
        let left = paid.unwrap().unwrap().value.unwrap();
        assert!(left.abs_diff(life) < DAY / 2, "{left:?} of {life:?}");
    });
    join_all(calls).await;
    assert!(wire::executed(&monitor.since(start), Verb::Group) > 0);
}

#[tokio::test]
async fn a_delayed_direct_store_does_not_undo_a_forget() {
    let site = Site::start().await;
    let delayed = Arc::new(Mutex::new(Vec::new()));
    let mut trap = site.proxy.swallow_request(
        {
            let delayed = Arc::clone(&delayed);
            move |request| {
                *delayed.lock().unwrap() = request.arguments();
                is_direct_store(request)
            }
        },
        Some(Close::Reset),
    );
    pay(&site.locks, KEY, async { 1 }).await.unwrap();
    trap.sprung().await;
    assert!(site.has(":d"), "the watchdog has stored it");
    assert_eq!(
        site.locks.forget_result(KEY).await.unwrap(),
        lockruntime::Forgotten::Deleted
    );

    let delayed = delayed.lock().unwrap().clone();
    let command = std::iter::once("EVALSHA").chain(delayed.iter().map(String::as_str));
    site.raw.run::<()>(&command.collect::<Vec<_>>());
    assert!(!site.has(":d"));
}

#[tokio::test]
async fn the_repetition_of_a_store_does_not_undo_a_forget_but_a_first_store_follows_one() {
    for (was_stored, is_evicted) in [(true, false), (false, false), (false, true)] {
        let site = Site::start().await;
        let other = patient(site.server.manager_builder()).build().unwrap();
        connect(&other).await;
        let (payment, finish) = start_payment(&site.locks).await;
        let watchdogs = |request: &_| is_store(request) && !is_direct_store(request);
        drop(site.proxy.refuse_requests(watchdogs));
        let monitor = site.server.monitor();
        let mut trap = if was_stored {
            (site.proxy).swallow_reply(is_direct_store, Some(Close::Reset))
        } else {
            (site.proxy).swallow_request(is_direct_store, Some(Close::Reset))
        };
        drop(finish);
        let forget = async {
            trap.sprung().await;
            // In the milliseconds after a result's date, the script keeps it.
            tokio::time::sleep(timing::millis(100)).await;
            assert_eq!(
                other.forget_result(KEY).await.unwrap() == lockruntime::Forgotten::Deleted,
                was_stored
            );
            if is_evicted {
                site.raw.run::<()>(&["DEL", &wire::record(KEY)]);
            }
            let start = monitor.mark();
            site.proxy.heal();
            start
        };
        let (paid, start) = tokio::join!(payment, forget);
        assert_eq!(paid.unwrap(), 1);
        let is_repeated = || has_general_store(&monitor.since(start));
        timing::until("the watchdog repeats it", timing::timeout(), is_repeated).await;
        assert_eq!(site.has(":d"), !was_stored);
    }
}

#[tokio::test]
async fn a_result_that_is_forgotten_while_its_runtime_is_blocked_stays_forgotten() {
    let site = Site::start().await;
    let other = patient(site.server.manager_builder()).build().unwrap();
    connect(&other).await;
    let (payment, finish) = start_payment(&site.locks).await;
    drop(finish);
    let mut payment = pin!(maybe_done(payment));
    payment.as_mut().now_or_never();
    timing::block_until("it is stored", timing::timeout(), || site.has(":d"));
    timing::block(timing::millis(10));
    assert_eq!(
        futures_executor::block_on(other.forget_result(KEY)).unwrap(),
        lockruntime::Forgotten::Deleted
    );
    timing::block(timing::millis(10));
    payment.await;
    site.repeat_store().await;
    assert!(!site.has(":d"));
}

#[tokio::test]
async fn a_slow_repetition_does_not_undo_a_forget_even_while_min_hold_keeps_the_lock() {
    for min_hold in [Duration::ZERO, timing::long_lease()] {
        let site = Site::start().await;
        let other = patient(site.server.manager_builder()).build().unwrap();
        connect(&other).await;
        let once = site.locks.lock(KEY).min_hold(min_hold).once(DAY);
        let once = once.on_interrupted(OnInterrupted::Run);
        once.run(async || Ok::<_, ()>(1)).await.unwrap().unwrap();
        timing::pass(timing::millis(10)).await;
        assert_eq!(
            other.forget_result(KEY).await.unwrap(),
            lockruntime::Forgotten::Deleted
        );
        site.proxy.delay(timing::millis(50));
        site.repeat_store().await;
        assert!(!site.has(":d"), "{min_hold:?}");
    }
}

#[tokio::test]
async fn a_direct_request_that_arrives_after_its_withdrawal_sets_no_mark() {
    let site = Site::start().await;
    let delayed = Arc::new(Mutex::new(Vec::new()));
    let is_first = {
        let delayed = Arc::clone(&delayed);
        move |request: &tests::fault::Request| {
            *delayed.lock().unwrap() = request.arguments();
            request.has(&wire::record(KEY))
        }
    };
    let mut trap = site.proxy.swallow_request(is_first, None);
    let mut payment = Box::pin(pay(&site.locks, KEY, async { 1 }));
    assert!((&mut payment).now_or_never().is_none());
    trap.sprung().await;
    drop(payment);
    timing::until("it is withdrawn", timing::timeout(), || site.has(":n")).await;

    let delayed = delayed.lock().unwrap().clone();
    let command = std::iter::once("EVALSHA").chain(delayed.iter().map(String::as_str));
    let reply: Vec<String> = site.raw.run(&command.collect::<Vec<_>>());
    assert_eq!(reply[0], "UNTOUCHED");
}

#[tokio::test]
async fn calls_that_the_server_refuses_leave_nothing_to_withdraw() {
    for (rule, has_once) in [
        ("-set", true),
        ("-set", false),
        ("-@write", true),
        ("-@write", false),
    ] {
        let site = Site::start().await;
        (site.raw).run::<()>(&["ACL", "SETUSER", "default", rule]);
        let monitor = site.server.monitor();
        let start = monitor.mark();
        // The first ones go alone, and the others in groups.
        let calls = (0..40).map(async |id| {
            let key = format!("boleto:{id}");
            if has_once {
                pay(&site.locks, &key, async { 1 }).await
            } else {
                site.locks
                    .lock(lockruntime::raw(&key))
                    .run(async || 1)
                    .await
            }
        });
        assert!(join_all(calls).await.iter().all(Result::is_err));
        site.await_watchdog().await;
        let seen = monitor.since(start);
        assert!(wire::executed(&seen, Verb::Group) > 0);
        assert_eq!(
            wire::executed(&seen, Verb::Withdraw),
            0,
            "{rule} {has_once}"
        );
    }
}

#[tokio::test]
async fn a_script_that_fails_halfway_leaves_neither_a_mark_nor_a_lock() {
    for rule in ["-hset", "-zadd", "-pexpireat"] {
        let site = Site::start().await;
        let indirect = patient(site.server.manager_builder()).direct(false);
        let indirect = indirect.build().unwrap();
        // A key that has been used takes the general script.
        for key in ["boleto:0", "boleto:1"] {
            indirect
                .lock(lockruntime::raw(key))
                .run(async || {})
                .await
                .unwrap();
        }
        (site.raw).run::<()>(&["ACL", "SETUSER", "default", rule]);
        let calls = (0..32).map(async |id| {
            let locks = [&site.locks, &indirect][id % 2];
            pay(locks, &format!("boleto:{id}"), async { 1 }).await
        });
        for refusal in join_all(calls).await {
            let refusal = refusal.unwrap_err().to_string();
            assert!(refusal.contains("permission denied"), "{rule}: {refusal}");
        }
        (site.raw).run::<()>(&["ACL", "SETUSER", "default", "+@all"]);
        let is_clean = || {
            site.raw
                .keys("*boleto:*")
                .iter()
                .all(|key| key.ends_with(":n"))
        };
        timing::until("only counters are left", timing::timeout(), is_clean).await;
    }
}

#[tokio::test]
async fn a_failed_script_leaves_the_mark_of_an_interrupted_attempt() {
    let site = Site::start().await;
    drop(start_payment(&site.locks).await);
    let is_free = || !site.raw.has(&wire::record(KEY));
    timing::until("it is released", timing::timeout(), is_free).await;
    let list_marks = || -> Vec<String> {
        site.raw
            .run(&["ZRANGE", &(wire::queue(KEY) + ":m"), "0", "-1"])
    };
    let marks = list_marks();
    assert_eq!(marks.len(), 1);
    (site.raw).run::<()>(&["ACL", "SETUSER", "default", "-hset"]);
    pay(&site.locks, KEY, async { 2 }).await.unwrap_err();
    timing::until("it is withdrawn", timing::timeout(), is_free).await;
    assert_eq!(list_marks(), marks);
}

#[tokio::test]
async fn a_retry_is_not_sent_past_a_result_that_is_on_its_way() {
    let site = Site::start().await;
    let (payment, finish) = start_payment(&site.locks).await;
    site.raw.run::<()>(&["FLUSHALL"]);
    drop(site.proxy.refuse_requests(is_store));
    drop(finish);
    assert_eq!(payment.await.unwrap(), 1);

    // The retry is only polled again when the manager no longer has the result. The watchdog's
    // thread has it in memory, so its answer can also arrive during the first poll.
    let mut retry = pin!(maybe_done(pay(&site.locks, KEY, async { 2 })));
    retry.as_mut().now_or_never();
    site.await_watchdog().await;
    let monitor = site.server.monitor();
    let start = monitor.mark();
    site.proxy.heal();
    let is_sent = || has_general_store(&monitor.since(start));
    timing::until("the store arrives", timing::timeout(), is_sent).await;
    site.await_watchdog().await;
    retry.as_mut().await;
    assert_eq!(retry.take_output().unwrap().unwrap(), 1);
}

#[tokio::test]
async fn a_grant_gives_way_to_a_result_that_came_while_it_was_under_way() {
    let site = Site::start().await;
    let (mut payment, finish) = start_payment(&site.locks).await;
    site.raw.run::<()>(&["FLUSHALL"]);
    drop(site.proxy.refuse_requests(is_store));
    let mut retry = Box::pin(pay(&site.locks, KEY, async { 2 }));
    assert!((&mut retry).now_or_never().is_none());
    drop(finish);
    assert!((&mut payment).now_or_never().is_none());
    assert_eq!(retry.await.unwrap(), 1);
}

#[tokio::test]
async fn a_pass_does_not_cover_a_direct_grant_of_the_server_before() {
    assert_old_grant_is_repeated(OnInterrupted::RefuseAfter(
        lockruntime::EffectStart::AtStartEffect,
    ))
    .await;
    // This call doesn't look for its mark, so only the connection can notice the change.
    assert_old_grant_is_repeated(OnInterrupted::Run).await;
}

async fn assert_old_grant_is_repeated(on_interrupted: OnInterrupted<lockruntime::EffectStart>) {
    let durable = RedisServer::start_durable();
    let site = Site::with(|builder| builder.durability(lockruntime::Durability::Checked)).await;
    let once = site.locks.lock(KEY).once(DAY);
    let mut payment = Box::pin(once.on_interrupted(on_interrupted).run(async || {
        let is_marked = durable.raw().has(&(wire::queue(KEY) + ":m"));
        Ok::<_, ()>(is_marked)
    }));
    assert!((&mut payment).now_or_never().is_none());
    // Replies keep their order, so the grant has arrived after this call.
    connect(&site.locks).await;
    // Without renewals, nothing else finds out that the new server lacks the lock.
    site.proxy.lead_to(&durable.address());
    site.proxy.cut(Close::Reset);
    let other = async || {
        let once = site.locks.lock("other").once(DAY);
        let once = once.on_interrupted(OnInterrupted::RefuseAfter(
            lockruntime::EffectStart::AtStartEffect,
        ));
        once.run(async || Ok::<_, ()>(())).await.is_ok()
    };
    timing::until_async("the new server has a pass", other).await;
    assert!(payment.await.unwrap().unwrap().value);
}

#[tokio::test]
async fn a_blocked_runtime_does_not_keep_its_result_from_the_waiters() {
    let site = Site::start().await;
    let other = patient(site.server.manager_builder()).build().unwrap();
    connect(&other).await;
    let (mut payment, finish) = start_payment(&site.locks).await;
    let waiter = std::thread::spawn(move || {
        futures_executor::block_on(pay(&other, KEY, async { 2 })).unwrap()
    });
    let waits = || site.has("");
    timing::block_until("it waits", timing::timeout(), waits);
    // So only the direct store can serve it.
    let watchdogs = |request: &_| is_store(request) && !is_direct_store(request);
    drop(site.proxy.refuse_requests(watchdogs));
    drop(finish);
    assert!((&mut payment).now_or_never().is_none());
    timing::block_until("it is served", timing::timeout(), || waiter.is_finished());
    assert_eq!(waiter.join().unwrap(), 1);
}

#[tokio::test]
async fn a_dropped_callers_result_does_not_wait_for_its_runtime() {
    let site = Site::start().await;
    let (mut payment, finish) = start_payment(&site.locks).await;
    // Behind two other requests, the store joins a group, which the driver would have to send.
    let mut others =
        ["a", "b"].map(|key| Box::pin(site.locks.lock(lockruntime::raw(key)).acquire()));
    assert!(others.iter_mut().all(|it| it.now_or_never().is_none()));
    drop(finish);
    assert!((&mut payment).now_or_never().is_none());
    assert!(!site.has(":d"));
    drop(payment);
    // The watchdog sends this after the store.
    let stored = futures_executor::block_on(site.locks.result_ttl(KEY));
    assert!(stored.unwrap().is_some());
}

#[tokio::test]
async fn a_confirmed_direct_store_is_repeated_after_a_failover() {
    let site = Site::start().await;
    let monitor = site.server.monitor();
    let start = monitor.mark();
    pay(&site.locks, KEY, async { 1 }).await.unwrap();
    assert_eq!(count_keys(&monitor.since(start)), ["2", "2"]);
    site.raw.run::<()>(&["FLUSHALL"]);
    site.proxy.cut(Close::Reset);
    timing::until("it is stored again", timing::timeout(), || site.has(":d")).await;
}

#[tokio::test]
async fn a_grant_that_is_never_polled_loses_its_mark_although_other_calls_get_replies() {
    let site = Site::with(|builder| builder.claim_timeout(timing::millis(100))).await;
    let runs = Cell::new(0);
    let mut payment = Box::pin(pay(&site.locks, KEY, async { runs.replace(1) }));
    assert!((&mut payment).now_or_never().is_none());
    connect(&site.locks).await;
    let is_free = async || {
        connect(&site.locks).await;
        !site.has(":m") && !site.raw.has(&wire::record(KEY))
    };
    timing::until_async("the lock and its mark are gone", is_free).await;
    assert_eq!(runs.get(), 0);
}

#[tokio::test]
async fn a_lost_grant_or_confirmation_runs_the_function_once() {
    for loses_store in [false, true] {
        let site = Site::start().await;
        let is_lost = move |request: &tests::fault::Request| {
            request.has(&wire::record(KEY)) && is_store(request) == loses_store
        };
        let mut trap = site.proxy.swallow_reply(is_lost, Some(Close::Reset));
        let runs = Cell::new(0);
        for _ in 0..2 {
            let function = async { runs.replace(runs.get() + 1) };
            assert_eq!(pay(&site.locks, KEY, function).await.unwrap(), 0);
        }
        trap.sprung().await;
        assert_eq!(runs.get(), 1);
        assert!(!site.has(":m"));
    }
}
