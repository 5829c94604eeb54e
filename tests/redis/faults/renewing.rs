//! Renewals during faults, of many locks, and at the moment in which a function ends.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use lockruntime::LockGuard;
use rand::RngExt;
use tests::calls::{patient, variant};
use tests::fault::{Close, Proxy};
use tests::server::manager_builder;
use tests::wire::Verb;
use tests::{RedisServer, tidy, timing, wire};
use tokio::task::JoinSet;

/// The connection breaks for half a lease. The lock is kept under its token, and later locks are still renewed, at most after each third of their
/// lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewals_go_on_after_a_broken_connection() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let lease = timing::millis(1_500);
    let (first_leases, second_leases) = if timing::is_long() { (6, 4) } else { (2, 1) };
    let (manager, monitor) = (server.manager_at(&proxy.address()), server.monitor());
    let first = manager.lock("boleto:broken-once-first").lease(lease);
    let start = Instant::now();
    let body = async || {
        let held_lock = lockruntime::current().unwrap();
        timing::pass(lease / 6).await;
        proxy.refuse();
        timing::pass(lease / 2).await;
        proxy.heal();
        timing::pass((lease * first_leases).saturating_sub(start.elapsed())).await;
        assert!(held_lock.is_held());
        held_lock
    };
    let held_lock = first.run(body).await.unwrap();
    let (begun, mark) = (Instant::now(), monitor.mark());
    let second = manager.lock("boleto:broken-once-second").lease(lease);
    second
        .run(|| timing::pass(lease * second_leases))
        .await
        .unwrap();
    let renewals = wire::renewals(&monitor.since(mark), "boleto:broken-once-second");
    let due = begun.elapsed().as_millis() / (lease / 3).as_millis();
    assert!(
        (1..=due + 1).contains(&(renewals as u128)),
        "{renewals} in {second_leases} leases"
    );
    let next = manager
        .lock("boleto:broken-once-first")
        .acquire()
        .await
        .unwrap();
    assert!(next.fencing_token() > held_lock.fencing_token());
    next.release().await.unwrap();
    tidy::end(&server, "boleto:broken-once", lease, 0).await;
}

/// One process holds many locks. All are kept, and there are no more renewals than necessary.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_process_keeps_a_thousand_locks() {
    let (holds, lease, leases) = if timing::is_long() {
        (20_000, timing::millis(6_000), 10)
    } else {
        (1_000, timing::millis(2_000), 2)
    };
    let server = RedisServer::start();
    // the default timings, so that a busy machine doesn't cause timeouts
    let (_, heartbeat, presence) = timing::DEFAULTS;
    let builder = server
        .manager_builder()
        .heartbeat(heartbeat)
        .presence_timeout(presence)
        .claim_timeout(presence);
    let (manager, raw) = (builder.build().unwrap(), server.raw());
    let mut guards: Vec<LockGuard> = Vec::with_capacity(holds);
    while guards.len() < holds {
        let mut batch = JoinSet::new();
        for number in guards.len()..(guards.len() + 500).min(holds) {
            let manager = manager.clone();
            batch.spawn(async move {
                let key = format!("boleto:a-thousand-{number}");
                manager
                    .lock(lockruntime::raw(&key))
                    .lease(lease)
                    .acquire()
                    .await
                    .unwrap()
            });
        }
        guards.extend(timing::soon("they are taken", batch.join_all()).await);
    }
    let before = raw.calls("pexpire");
    let start = Instant::now();
    timing::pass(lease * leases).await;
    let periods = start.elapsed().as_secs_f64() / lease.as_secs_f64();
    let lost = guards.iter().filter(|guard| !guard.is_held()).count();
    assert_eq!(lost, 0, "of {holds}");
    #[expect(clippy::cast_precision_loss, reason = "a count of renewals")]
    let renewals = (raw.calls("pexpire") - before) as f64 / holds as f64 / periods;
    assert!(renewals <= 4.0, "{renewals} a lease");
    for guard in guards {
        drop(guard);
    }
    timing::until("all are released", timing::timeout(), || {
        tidy::left_behind(&raw).is_empty()
    })
    .await;
    tidy::end(&server, "boleto:a-thousand-", lease, 0).await;
}

/// A thousand functions end in the millisecond of a renewal, whose reply is late or lost with the connection. Each call returns its value
/// or `Lost`, never both, and nothing panics.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_function_that_ends_during_a_renewal_returns_its_value_or_a_loss() {
    const TASKS: usize = 200;
    let rounds = timing::times(5, 50);
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let manager = server.manager_at(&proxy.address());
    let lease = timing::millis(300);
    let (values, losses) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let mut tasks = JoinSet::new();
    for task in 0..TASKS {
        let (manager, values, losses) = (manager.clone(), Arc::clone(&values), Arc::clone(&losses));
        tasks.spawn(async move {
            let key = format!("boleto:during-renewal-{task}");
            for _ in 0..rounds {
                let off = rand::rng().random_range(0..2_000);
                let length =
                    (lease / 3).saturating_sub(timing::micros(1_000)) + timing::micros(off);
                let ended = Arc::new(AtomicU64::new(0));
                let body = async || {
                    timing::pass(length).await;
                    ended.fetch_add(1, Ordering::SeqCst);
                    7
                };
                match manager
                    .lock(lockruntime::raw(&key))
                    .lease(lease)
                    .run(body)
                    .await
                {
                    Ok(value) => {
                        assert_eq!((value, ended.load(Ordering::SeqCst)), (7, 1));
                        values.fetch_add(1, Ordering::SeqCst);
                    }
                    Err(error) => {
                        // a call that couldn't acquire its lock while the connection was cut has not run
                        let ran = ended.load(Ordering::SeqCst);
                        assert!(
                            ["Lost", "Backend"].contains(&variant(&error).as_str()),
                            "{error}"
                        );
                        assert_eq!(ran, 0, "a value and {error}");
                        losses.fetch_add(1, Ordering::SeqCst);
                    }
                }
            }
        });
    }
    // the replies to renewals are lost together with their connection
    let cuts = async {
        // they have to end: on a slow machine, calls get no lock between two cuts
        for _ in 0..rounds * 4 {
            let mut lost = proxy.swallow_reply(
                |request| Verb::of(request) == Some(Verb::Renew),
                Some(Close::Reset),
            );
            lost.sprung().await;
            timing::pass(timing::millis(50)).await;
        }
        std::future::pending().await
    };
    tokio::select! {
        () = cuts => unreachable!("it never ends"),
        _ = timing::soon("all end", tasks.join_all()) => {}
    }
    let (values, losses) = (values.load(Ordering::SeqCst), losses.load(Ordering::SeqCst));
    assert!(values > 0, "{values} values, {losses} losses");
    proxy.heal();
    tidy::gone(&server).await;
    assert_eq!(tests::logs::panics(), Vec::<String>::new());
}

/// Ten locks are held. One key is deleted, then one renewal times out, then the server is down for longer than a lease. Each time only the
/// affected calls return an error, and the process continues.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loss_ends_only_the_call_that_it_concerns() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let (manager, raw) = (server.manager_at(&proxy.address()), server.raw());
    let lease = timing::lease();
    let mut calls = JoinSet::new();
    for number in 0..10 {
        let manager = manager.clone();
        calls.spawn(async move {
            let key = format!("boleto:one-of-ten-{number}");
            let call = manager.lock(lockruntime::raw(&key)).run(pending::<()>);
            (number, call.await.unwrap_err())
        });
    }
    timing::until("all are held", timing::timeout(), || {
        let held = |number| raw.has(&wire::record(&format!("boleto:one-of-ten-{number}")));
        (0..10).all(held)
    })
    .await;
    raw.run::<()>(&["DEL", &wire::record("boleto:one-of-ten-3")]);
    let joined = timing::soon("one call fails", calls.join_next()).await;
    let (number, error) = joined.unwrap().expect("no task ends by a panic");
    assert_eq!(number, 3);
    assert!(error.is_lost(), "{error:?}");

    let mut lost = proxy.swallow_reply(
        |request| Verb::of(request) == Some(Verb::Renew),
        Some(Close::Reset),
    );
    timing::soon("a renewal times out", lost.sprung()).await;
    timing::pass(lease * 3 / 2).await;
    assert!(calls.try_join_next().is_none(), "a lost reply ended a lock");

    proxy.refuse();
    let mut left = 0;
    while let Some(joined) = timing::soon("all calls fail", calls.join_next()).await {
        let (_, error) = joined.expect("no task ends by a panic");
        assert!(error.is_lost(), "{error:?}");
        left += 1;
    }
    assert_eq!(left, 9);
    proxy.heal();
    let again = manager
        .lock("boleto:one-of-ten-3")
        .wait(timing::timeout())
        .acquire();
    let again = timing::soon("the process goes on", again).await.unwrap();
    again.release().await.unwrap();
    tidy::end(&server, "boleto:one-of-ten", lease, 10).await;
}

/// The key is deleted, and every reply takes 400 ms. The release is repeated until the lease would have ended.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_release_of_a_lost_lock_is_given_up_with_its_lease() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let (manager, raw, monitor) = (
        server.manager_at(&proxy.address()),
        server.raw(),
        server.monitor(),
    );
    let lease = timing::lease();
    let (begin, begun) = tokio::sync::oneshot::channel();
    let call = tokio::spawn(async move {
        let body = async || {
            begin.send(()).unwrap();
            pending::<()>().await;
        };
        manager
            .lock("boleto:known-loss")
            .run(body)
            .await
            .unwrap_err()
    });
    begun.await.unwrap();
    raw.run::<()>(&["DEL", &wire::record("boleto:known-loss")]);
    proxy.delay(timing::millis(200));
    let error = timing::soon("the call returns", call).await.unwrap();
    let detected = monitor.mark();
    assert!(error.is_lost(), "{error:?}");
    timing::pass(lease * 2).await;
    let late = monitor.mark();
    let releases = monitor.between(detected, late);
    let releases = releases
        .iter()
        .filter(|seen| Verb::of_seen(seen) == Some(Verb::Release));
    // one attempt after the other, each with its timeout, until the lease has ended
    let tries = lease.as_millis() / (lease.as_millis() / 3).min(500);
    assert!(releases.count() <= 1 + usize::try_from(tries).unwrap());
    timing::pass(lease).await;
    let verbs = monitor.since(late);
    let more = verbs.iter().filter(|seen| Verb::of_seen(seen).is_some());
    assert_eq!(more.count(), 0, "it goes on after the lease");
    proxy.heal();
    tidy::end(&server, "boleto:known-loss", lease, 1).await;
}

/// Thousands of locks are held for 0 to 5 ms, and a third of the calls is cancelled at a random moment. No key is left,
/// and at the end the watchdog sends nothing more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watchdog_sends_nothing_after_the_last_release() {
    const TASKS: usize = 40;
    let rounds = timing::times(2_000, 10_000);
    let server = RedisServer::start();
    let monitor = server.monitor();
    let start = monitor.mark();
    let lease = timing::lease();
    let managers = [0, 1].map(|_| server.manager_builder().lease(lease).build().unwrap());
    let mut tasks = JoinSet::new();
    for task in 0..TASKS {
        let manager = managers[task % 2].clone();
        // half of the tasks use the same keys in both managers, so that there are also handoffs
        let key = if task < TASKS / 2 {
            format!("boleto:after-release-{}", task % 5)
        } else {
            format!("boleto:after-release-own-{task}")
        };
        tasks.spawn(async move {
            for _ in 0..rounds / TASKS {
                let (body, cancelled, moment) = {
                    let mut random = rand::rng();
                    (
                        random.random_range(0..5_000),
                        random.random_ratio(1, 3),
                        random.random_range(0..6_000),
                    )
                };
                let call = manager
                    .lock(lockruntime::raw(&key))
                    .run(|| timing::pass(timing::micros(body)));
                if cancelled {
                    drop(tokio::time::timeout(timing::micros(moment), call).await);
                } else {
                    call.await.unwrap();
                }
            }
        });
    }
    timing::soon("all rounds are over", tasks.join_all()).await;
    tidy::gone(&server).await;
    // the last heartbeat may still be on its way; a snapshot follows it on the same connection
    for manager in &managers {
        manager.snapshot("boleto:after-release-0").await.unwrap();
    }
    let over = monitor.mark();
    let calls = wire::arrivals(&monitor.between(start, over)).len();
    assert!(calls > rounds / 3, "{calls} calls");
    timing::pass(lease).await;
    let late: Vec<_> = monitor
        .since(over)
        .into_iter()
        .filter(|seen| Verb::of_seen(seen).is_some())
        .collect();
    assert!(late.is_empty(), "{late:?}");
    tidy::end(&server, "boleto:after-release", lease, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_lost_its_lock_does_not_wait_for_the_release() {
    let (server, key) = (RedisServer::start(), "boleto:lost-and-gone");
    let (proxy, raw) = (Proxy::before(&server.address()), server.raw());
    let locks = patient(manager_builder(&server.url_at(&proxy.address())));
    let locks = locks
        .release_timeout(timing::timeout() * 2)
        .build()
        .unwrap();
    let body = async || {
        proxy.swallow_requests(|request| Verb::of(request) == Some(Verb::Release));
        raw.run::<()>(&["DEL", &wire::record(key)]);
        // a renewal now, which finds the loss
        drop(
            lockruntime::current()
                .unwrap()
                .extend(timing::long_lease())
                .await,
        );
        pending::<()>().await;
    };
    let error = timing::soon("the call returns", locks.lock(key).run(body))
        .await
        .unwrap_err();
    assert!(error.is_lost(), "{error:?}");
    proxy.heal();
    tidy::end(&server, key, timing::lease(), 1).await;
}
