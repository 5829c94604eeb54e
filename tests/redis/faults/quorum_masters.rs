//! Masters of a quorum that fail, forget or reply late, and requests that reach only some of them.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use lockruntime::{Event, LockError, LockGuard, LockManager};
use tests::calls::patient;
use tests::fault::{Close, Flow, Request};
use tests::masters::Masters;
use tests::server::{Raw, Settings, manager_builder};
use tests::wire::Verb;
use tests::{RedisServer, logs, tidy, timing, wire};

fn failure_warnings(address: &str) -> Vec<String> {
    let mut warnings = logs::warnings_about(&[&format!("address={address:?}")]);
    warnings.retain(|line| line.contains("quorum master is failing"));
    warnings
}

/// Whether the manager makes calls, only renews a lock, or is idle.
#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_fails_or_does_not_count_gets_one_warning() {
    for (fault, usage) in [("flush", "calls"), ("hang", "holds"), ("refuse", "idle")] {
        let masters = Masters::start(3);
        let locks = masters.fragile_manager();
        masters.connect(&locks).await;
        let _guard = match usage {
            "holds" => Some(locks.lock("boleto:warns").acquire().await.unwrap()),
            _ => None,
        };
        let address = masters.proxies[2].address();
        let before = failure_warnings(&address).len();
        match fault {
            "flush" => masters.servers[2].raw().run(&["FLUSHALL"]),
            "hang" => masters.proxies[2].black_hole(),
            _ => masters.proxies[2].refuse(),
        }
        if usage == "calls" {
            for _ in 0..20 {
                locks.lock("boleto:warns").run(async || {}).await.unwrap();
            }
        }
        let is_logged = || failure_warnings(&address).len() > before;
        timing::until(fault, timing::timeout(), is_logged).await;
        timing::pass(timing::moment()).await;
        let warnings = failure_warnings(&address);
        assert_eq!(warnings.len() - before, 1, "{fault}: {warnings:?}");
    }
}

/// The manager redacts nothing, and each request is the first one that fails on its master.
#[tokio::test(flavor = "multi_thread")]
async fn the_warning_and_the_event_about_a_master_quote_no_key() {
    const KEY: &str = "cpf:master-report";
    for request in ["acquire", "snapshot"] {
        let masters = Masters::start(3);
        let events = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&events);
        let builder = patient(manager_builder(&masters.url())).on_event(move |event| {
            if let Event::Node {
                failure: Some(error),
                ..
            } = event
            {
                seen.lock().unwrap().push(format!("{error:?}"));
            }
        });
        let locks = builder.build().unwrap();
        masters.connect(&locks).await;
        let server = &masters.servers[0];
        let raw = server.raw();
        raw.run::<()>(&["SET", &wire::record(KEY), "x", "EX", "3600"]);
        timing::until_async("the master is reported", async || {
            // Only a master that has worked since its last failure gets a new event.
            locks.lock("cpf:readable").run(async || {}).await.unwrap();
            if request == "acquire" {
                locks.lock(KEY).run(async || {}).await.unwrap();
            } else {
                locks.snapshot(KEY).await.unwrap();
            }
            events.lock().unwrap().concat().contains("isn't a lock")
        })
        .await;
        let warnings = failure_warnings(&server.address());
        assert!(!warnings.is_empty(), "{request}");
        let reports = warnings.concat() + &events.lock().unwrap().concat();
        assert!(!reports.contains(KEY), "{request}: {reports}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_warning_about_all_failing_calls_quotes_no_key() {
    const KEY: &str = "cpf:outage-report";
    let masters = Masters::start(3);
    let locks = masters.manager();
    masters.connect(&locks).await;
    let foreign = masters.servers[0].raw();
    foreign.run::<()>(&["SET", &wire::record(KEY), "x"]);
    // The error is only temporary if the masters fail for different reasons.
    let full = &masters.servers[1];
    full.raw().run::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    let error = locks.lock(KEY).try_acquire().await.unwrap_err();
    assert!(format!("{error:#}").contains(&wire::record(KEY)), "{error}");
    let lines = logs::failures_about(&full.address()).concat();
    assert!(lines.contains("isn't a lock"), "{lines}");
    assert!(!lines.contains(KEY), "{lines}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_masters_of_a_new_quorum_are_not_reported_as_having_lost_their_data() {
    let masters = Masters::start(3);
    let list_reported = || {
        let addresses = masters.servers.iter().map(RedisServer::address);
        let lines = addresses.flat_map(|address| failure_warnings(&address));
        // A master that a busy machine leaves without data for longer is rightly reported.
        let reported = lines.filter(|line| line.contains("rejoins the quorum in 62 s"));
        reported.collect::<Vec<_>>()
    };
    // An earlier test may have used the same ports.
    let before = list_reported();
    let locks = masters.manager();
    let first_calls = (0..20).map(async |number| {
        let key = format!("boleto:new-quorum:{number}");
        locks
            .lock(lockruntime::raw(&key))
            .run(async || {})
            .await
            .unwrap();
    });
    futures_util::future::join_all(first_calls).await;
    assert_eq!(list_reported(), before);
}

/// One of three masters fails in every possible way. Callers don't notice, and there is one warning.
#[tokio::test(flavor = "multi_thread")]
async fn one_failed_master_of_three_fails_no_call() {
    for fault in ["refused", "black hole", "read-only", "full", "password"] {
        let masters = Masters::start(3);
        let (bad, proxy) = (&masters.servers[2], &masters.proxies[2]);
        let raw = bad.raw();
        let locks = masters.fragile_manager();
        let key = format!("boleto:one-failed:{}", fault.replace(' ', "-"));
        masters.connect(&locks).await;
        let before = failure_warnings(&proxy.address()).len();
        match fault {
            "refused" => proxy.refuse(),
            "black hole" => proxy.black_hole(),
            "read-only" => raw.run(&["REPLICAOF", "127.0.0.1", "1"]),
            "full" => raw.run(&["CONFIG", "SET", "maxmemory", "1"]),
            _ => {
                raw.run::<()>(&["CONFIG", "SET", "requirepass", "another"]);
                proxy.cut(Close::Reset);
            }
        }
        let guard = locks.lock(lockruntime::raw(&key)).acquire().await.unwrap();
        let token = guard.fencing_token();
        timing::pass(timing::lease() * 3 / 2).await;
        assert!(guard.is_held(), "{fault}: renewed");
        guard.release().await.unwrap();
        let guard = locks
            .lock(lockruntime::raw(&key))
            .try_acquire()
            .await
            .unwrap();
        assert!(guard.fencing_token() > token, "{fault}");
        guard.release().await.unwrap();
        // calls don't wait for the failed node, so the warning may come later
        timing::until("the failure is logged", timing::timeout(), || {
            failure_warnings(&proxy.address()).len() > before
        })
        .await;
        let warnings = failure_warnings(&proxy.address());
        assert_eq!(warnings.len() - before, 1, "{fault}: {warnings:?}");
        assert_eq!(logs::warnings_about(&[&key]), Vec::<String>::new());
        drop(locks);
        for good in &masters.servers[..2] {
            tidy::end(good, &key, timing::lease(), 0).await;
        }
    }
}

/// One of three nodes replies half a second late. Calls don't wait for it, and their locks are released there too.
#[tokio::test(flavor = "multi_thread")]
async fn calls_do_not_wait_for_the_slowest_master() {
    const KEY: &str = "boleto:one-slow";
    let masters = Masters::start(3);
    let locks = masters.fragile_manager();
    masters.connect(&locks).await;
    masters.proxies[0].delay(timing::millis(250));
    // two hundred replies of that master would take longer than the test waits
    let calls = async {
        for _ in 0..100 {
            let guard = locks.lock(KEY).acquire().await.unwrap();
            guard.release().await.unwrap();
        }
    };
    timing::soon("all calls have returned", calls).await;
    tidy::gone(&masters.servers[0]).await;
    drop(locks);
    for server in &masters.servers {
        tidy::end(server, KEY, timing::lease(), 0).await;
    }
}

/// Another caller holds three of five nodes. The other two grant the lock, but their replies are lost. The call is refused, and
/// nothing of it is left on these nodes.
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_call_leaves_nothing_on_a_minority() {
    const KEY: &str = "boleto:left-on-minority";
    let masters = Masters::start(5);
    let rival = masters.manager();
    let locks = patient(manager_builder(&masters.proxied_url()))
        .build()
        .unwrap();
    masters.connect(&rival).await;
    masters.connect(&locks).await;
    let long = timing::long_lease();
    let held = rival.lock(KEY).lease(long).acquire().await.unwrap();
    timing::until("the rival holds all five", timing::timeout(), || {
        let has = |server: &tests::RedisServer| server.raw().has(&wire::record(KEY));
        masters.servers.iter().all(has)
    })
    .await;
    for server in &masters.servers[3..] {
        server.raw().run::<u64>(&["DEL", &wire::record(KEY)]);
    }
    let traps: Vec<_> = (masters.proxies[3..].iter())
        .map(|proxy| proxy.swallow_reply(Request::is_script, None))
        .collect();
    let refused = locks.lock(KEY).lease(long).try_acquire().await;
    assert!(
        matches!(refused, Err(LockError::Busy { .. })),
        "{refused:?}"
    );
    // three refusals decide, whatever the other two nodes reply later
    timing::until("both replies are lost", timing::timeout(), || {
        traps.iter().all(tests::fault::Trap::is_sprung)
    })
    .await;
    for server in &masters.servers[3..] {
        until_nothing_is_left(&server.raw(), &held).await;
    }
    assert!(held.is_held());
    held.release().await.unwrap();
    drop((locks, rival));
    for server in &masters.servers {
        tidy::end(server, KEY, timing::lease(), 0).await;
    }
}

/// A node that lost its data doesn't count for the time of the longest lease, so longer leases are refused.
#[tokio::test]
async fn leases_are_bounded_by_what_a_forgetful_node_waits() {
    const KEY: &str = "boleto:quorum:long";
    let masters = Masters::start(3);
    let locks = masters.manager();
    let error = locks.lock(KEY).lease(Duration::from_secs(61)).acquire();
    let error = error.await.unwrap_err();
    assert!(matches!(error, LockError::InvalidLease { .. }), "{error:?}");
    assert!(
        error.to_string().contains("between 100 ms and 1m"),
        "{error}"
    );
    let guard = locks.lock(KEY).acquire().await.unwrap();
    let error = guard.extend(Duration::from_secs(61)).await.unwrap_err();
    assert!(matches!(error, LockError::InvalidLease { .. }), "{error:?}");
    guard.release().await.unwrap();
    drop(locks);
    for server in &masters.servers {
        tidy::end(server, KEY, timing::lease(), 0).await;
    }
}

/// If one master is dead and somebody holds the lock, the call waits for the refusals, and returns "busy" instead of an error.
#[tokio::test(flavor = "multi_thread")]
async fn a_held_lock_is_busy_with_a_master_down() {
    const KEY: &str = "boleto:quorum:busy";
    let mut masters = Masters::start(5);
    let (first, second) = (masters.manager(), masters.manager());
    masters.connect(&first).await;
    masters.connect(&second).await;
    let guard = first.lock(KEY).acquire().await.unwrap();
    let busy = second.lock(KEY).try_acquire().await.unwrap_err();
    assert!(busy.is_busy(), "{busy:?}");
    masters.servers[2].kill();
    for _ in 0..timing::times(50, 200) {
        let busy = second.lock(KEY).try_acquire().await.unwrap_err();
        assert!(busy.is_busy(), "{busy:?}");
    }
    guard.release().await.unwrap();
    drop(second.lock(KEY).try_acquire().await.unwrap());
}

/// A ticket that has only reached a minority of the masters can't keep others out, so it doesn't count as waiting yet.
#[tokio::test(flavor = "multi_thread")]
async fn a_ticket_waits_when_a_majority_has_it() {
    const KEY: &str = "boleto:quorum:minority";
    let masters = Masters::start(3);
    let (near, cut_off) = (masters.manager(), masters.fragile_manager());
    masters.connect(&cut_off).await;
    masters.connect(&near).await;
    let guard = near
        .lock(KEY)
        .lease(timing::long_lease())
        .acquire()
        .await
        .unwrap();
    let is_held = |server: &RedisServer| server.raw().has(&wire::record(KEY));
    let reached = masters.servers.iter().position(is_held).unwrap();
    let raw = masters.servers[reached].raw();
    for other in [1, 2] {
        masters.proxies[(reached + other) % 3].black_hole();
    }
    tokio::select! {
        ended = cut_off.lock(KEY).wait(timing::timeout()).acquire() => panic!("{ended:?}"),
        snapshot = async {
            timing::until("one has it", timing::timeout(), || raw.has(&wire::queue(KEY))).await;
            near.snapshot(KEY).await.unwrap()
        } => assert_eq!(snapshot.waiting, []),
    }
    guard.release().await.unwrap();
}

/// A master that restarts without its data grants nothing for the time of the longest lease. Otherwise three of five masters could form a
/// second majority.
#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_forgot_is_left_out() {
    for loads_old_data in [false, true] {
        let mut masters = Masters::start(5);
        let (first, second) = (masters.fragile_manager(), masters.manager());
        let key = format!("boleto:quorum:forgot:{loads_old_data}");
        masters.connect(&first).await;
        masters.connect(&second).await;
        if loads_old_data {
            masters.servers[0].raw().run::<()>(&["SAVE"]);
        }
        // the holder has the lock on three masters, and then can't reach any, so that it doesn't notice the loss
        let black_hole = tests::fault::Proxy::black_hole;
        masters.proxies[3..].iter().for_each(black_hole);
        let guard = first
            .lock(lockruntime::raw(&key))
            .lease(timing::long_lease())
            .acquire();
        let guard = guard.await.unwrap();
        let is_renewed = || guard.remaining() > timing::long_lease() / 2;
        timing::until("it is renewed", timing::timeout(), is_renewed).await;
        masters.proxies.iter().for_each(black_hole);
        masters.servers[0].kill();
        masters.servers[0].restart();
        let has_data = !masters.servers[0].raw().keys("lib_*").is_empty();
        assert_eq!(has_data, loads_old_data);
        let start = Instant::now();
        while start.elapsed() < timing::lease() {
            timing::pass(timing::tick()).await;
            let error = second
                .lock(lockruntime::raw(&key))
                .try_acquire()
                .await
                .unwrap_err();
            assert!(
                error.is_busy()
                    || matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::NoQuorum),
                "{error:?}"
            );
        }
        assert!(guard.is_held());
    }
}

/// What a dead master may still have ends by itself, so a shutdown doesn't wait for it.
#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_waits_for_no_dead_master() {
    let mut masters = Masters::start(3);
    let locks = patient(manager_builder(&masters.url())).build().unwrap();
    masters.connect(&locks).await;
    let guard = locks.lock("boleto:quorum:end").acquire().await.unwrap();
    masters.servers[0].kill();
    guard.release().await.unwrap();
    timing::soon("it ends", locks.shutdown(timing::timeout() * 2)).await;
}

/// A ticket gets its lock while its process can't reach a master for longer than the lease, so it can't leave the queue there. When the
/// master can be reached again, later waiters of the same process must not wait for this ticket.
#[tokio::test(flavor = "multi_thread")]
async fn nobody_stays_in_the_queue_of_an_unreachable_master() {
    const KEY: &str = "boleto:quorum:stays";
    let mut masters = Masters::start(3);
    let (holder, waiters) = (masters.manager(), masters.fragile_manager());
    masters.connect(&holder).await;
    masters.connect(&waiters).await;
    let guard = holder.lock(KEY).acquire().await.unwrap();
    let mut waiting = Vec::new();
    for count in 1..=2 {
        let locks = waiters.clone();
        let lease = timing::short_lease();
        let call = async move { locks.lock(KEY).lease(lease).acquire().await };
        waiting.push(tokio::spawn(call));
        timing::until_async("it waits", || async {
            holder.snapshot(KEY).await.unwrap().waiting.len() == count
        })
        .await;
    }
    let second = waiting.pop().unwrap();
    masters.proxies[0].black_hole();
    guard.release().await.unwrap();
    let first = timing::soon("the first gets it", waiting.remove(0)).await;
    let first = first.unwrap().unwrap();
    timing::pass(timing::presence() * 5 / 4).await;
    masters.proxies[0].heal();
    timing::pass(timing::presence()).await;
    // now each lock needs the master that was unreachable
    masters.servers[1].kill();
    first.release().await.unwrap();
    let second = timing::soon("the second gets it", second).await;
    second.unwrap().unwrap().release().await.unwrap();
}

/// Masters that lose their data one after the other don't count as a new quorum, because somebody may still hold a lock.
#[tokio::test(flavor = "multi_thread")]
async fn masters_that_forget_in_turn_are_no_new_quorum() {
    const KEY: &str = "boleto:quorum:in-turn";
    let mut masters = Masters::start(3);
    let (first, second) = (masters.fragile_manager(), masters.manager());
    masters.connect(&first).await;
    masters.connect(&second).await;
    let guard = first.lock(KEY).lease(timing::long_lease()).acquire();
    let guard = guard.await.unwrap();
    // cut the holder off, so that it doesn't notice
    masters
        .proxies
        .iter()
        .for_each(tests::fault::Proxy::black_hole);
    for server in &mut masters.servers {
        server.kill();
        server.restart();
        // with pauses, so that they don't look like a new quorum
        let start = Instant::now();
        while start.elapsed() < timing::millis(1_100) {
            timing::pass(timing::tick()).await;
            let error = second.lock(KEY).try_acquire().await.unwrap_err();
            assert!(
                error.is_busy()
                    || matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::NoQuorum),
                "{error:?}"
            );
        }
    }
    assert!(guard.is_held());
    let error = second.lock(KEY).try_acquire().await.unwrap_err();
    assert!(format!("{error:#}").contains("without its data"), "{error}");
}

/// A manager that knows of a failing master. It acquires locks on the others, but gets no replies
/// and can't release them.
async fn without_replies(masters: &Masters) -> LockManager {
    let locks = masters.fragile_manager();
    masters.connect(&locks).await;
    masters.fail(0, &locks).await;
    for proxy in masters.proxies.iter() {
        proxy.flow(Flow::Pass, Flow::Swallow);
        proxy.swallow_requests(|request| {
            request.is_script() && Verb::of(request) != Some(Verb::Acquire)
        });
    }
    locks
}

/// A caller disappears during its request, while a master fails. Its locks on the masters end after the presence timeout, not after the lease.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_nobody_ends_is_over_before_its_lease() {
    const KEY: &str = "boleto:quorum:half";
    let masters = Masters::start(5);
    let (dead, locks) = (without_replies(&masters).await, masters.manager());
    let request = dead.lock(KEY).lease(timing::long_lease()).try_acquire();
    request.await.unwrap_err();
    let guard = timing::soon("its votes end", locks.lock(KEY).acquire());
    guard.await.unwrap().release().await.unwrap();
}

/// A request without a majority leaves locks on some masters. When they end, the next waiter gets the lock at once, not a heartbeat later.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_in_passing_sends_nobody_to_sleep() {
    const KEYS: [&str; 4] = ["passing:1", "passing:2", "passing:3", "passing:4"];
    let masters = Masters::start(5);
    let passing = without_replies(&masters).await;
    let locks = patient(manager_builder(&masters.url())).build().unwrap();
    masters.connect(&locks).await;
    let raws: Vec<_> = masters.servers.iter().map(RedisServer::raw).collect();
    // four heartbeats would take longer than the test waits
    let rounds = async {
        // A manager holds a key's next call back until its withdrawal has a reply, so the keys differ.
        for key in KEYS {
            let has = |raw: &Raw| raw.has(&wire::record(key));
            let passing = passing.clone();
            let request = tokio::spawn(async move {
                let request = passing.lock(key).lease(timing::short_lease());
                request.try_acquire().await.map(drop)
            });
            timing::until("it has the votes", timing::timeout(), || {
                raws.iter().filter(|raw| has(raw)).count() > 2
            })
            .await;
            // no request reaches the masters any more, so its locks there end after the presence timeout
            let (waiter, request) = tokio::join!(locks.lock(key).run(async || {}), request);
            waiter.unwrap();
            request.unwrap().unwrap_err();
        }
    };
    timing::soon("each waiter has run", rounds).await;
}

/// A caller is refused before all masters have replied. It releases its locks on the other masters at once, so that they don't block its
/// next attempt.
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_request_does_not_block_the_next() {
    const KEY: &str = "boleto:quorum:lost";
    let masters = Masters::start(5);
    let rival = masters.manager();
    let locks = patient(manager_builder(&masters.proxied_url()))
        .build()
        .unwrap();
    masters.connect(&rival).await;
    masters.connect(&locks).await;
    let long = timing::long_lease();
    let held = rival.lock(KEY).lease(long).acquire().await.unwrap();
    let raws: Vec<_> = masters.servers.iter().map(RedisServer::raw).collect();
    let has = |raw: &Raw| raw.has(&wire::record(KEY));
    timing::until("the rival holds all", timing::timeout(), || {
        raws.iter().all(has)
    })
    .await;
    for (raw, proxy) in raws.iter().zip(masters.proxies.iter()).skip(3) {
        raw.run::<u64>(&["DEL", &wire::record(KEY)]);
        proxy.delay(timing::millis(2));
    }
    // if each took a second, that would be longer than the test waits
    let attempts = async {
        for _ in 0..60 {
            let refused = locks.lock(KEY).try_acquire().await;
            assert!(refused.unwrap_err().is_busy());
            timing::pass(timing::millis(10)).await;
            for raw in &raws[3..] {
                until_nothing_is_left(raw, &held).await;
            }
        }
    };
    timing::soon("all attempts are over", attempts).await;
    held.release().await.unwrap();
}

/// A minority can't grant a lock, whatever its clocks say. Without a majority nobody gets a lock, and held locks end with their leases.
#[tokio::test(flavor = "multi_thread")]
async fn a_majority_decides_alone() {
    const KEY: &str = "boleto:quorum:majority";
    let own_clock = |_| Settings::default().own_clock();
    let mut masters = Masters::with((0..3).map(own_clock));
    let (first, second) = (masters.manager(), masters.manager());
    masters.connect(&first).await;
    masters.connect(&second).await;
    let guard = first.lock(KEY).acquire().await.unwrap();
    masters.servers[2].set_clock_ahead(timing::lease() * 10);
    let start = Instant::now();
    while start.elapsed() < timing::lease() {
        timing::pass(timing::tick()).await;
        let busy = second.lock(KEY).try_acquire().await.unwrap_err();
        assert!(busy.is_busy(), "{busy:?}");
    }
    assert!(guard.is_held());
    for server in &mut masters.servers[..2] {
        server.kill();
    }
    let error = second.lock(KEY).try_acquire().await.unwrap_err();
    // the second kind of error occurs if both nodes refuse before the third one replies
    let named = matches!(error, LockError::Backend { .. });
    assert!(
        named && format!("{error:#}").contains("2 are required"),
        "{error:?}"
    );
    timing::soon("the lock is lost", guard.lost()).await;
}

/// Waits until a master has no lock but that of `holder`, whose renewals store it again on masters that lost it.
async fn until_nothing_is_left(raw: &Raw, holder: &LockGuard) {
    let (record, owner) = (
        wire::record(holder.key().as_str()),
        holder.owner_token().to_string(),
    );
    timing::until(
        "nothing of the refused call is left",
        timing::timeout(),
        || {
            let record = raw.run::<Option<String>>(&["GET", &record]);
            record.is_none_or(|record| wire::owner_of(&record).0 == owner)
        },
    )
    .await;
}
