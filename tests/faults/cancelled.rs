//! Calls that are cancelled, time out, or end before they get their reply.

use std::time::Instant;

use rand::RngExt;
use tests::calls::variant;
use tests::fault::{Flow, Proxy};
use tests::server::manager_builder;
use tests::wire::Verb;
use tests::{RedisServer, stall, tidy, timing, wire};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;

/// 1,000 calls with ten keys, most of them dropped at a random moment: while they acquire, wait, hold or release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_cancelled_callers_leave_nothing() {
    let server = RedisServer::start();
    let managers = [server.manager(), server.manager()];
    let mut callers = JoinSet::new();
    for caller in 0..1_000 {
        let manager = managers[caller % 2].clone();
        callers.spawn(async move {
            let key = format!("boleto:cancelled-{}", caller % 10);
            let (start, stage, cancel_after) = {
                let mut random = rand::rng();
                (
                    random.random_range(0..500_000),
                    random.random_range(0..10),
                    random.random_range(0..4_000),
                )
            };
            timing::pass(timing::micros(start)).await;
            let (holds, releases) = (Notify::new(), Notify::new());
            let body = async {
                holds.notify_one();
                timing::pass(timing::micros(500)).await;
                releases.notify_one();
            };
            let cancel = async {
                // On a slow machine, the random time ends before most calls get the lock. So a tenth of the calls is dropped while it
                // holds the lock, a tenth while it releases, and a tenth never.
                match stage {
                    0 => holds.notified().await,
                    1 => releases.notified().await,
                    2 => std::future::pending().await,
                    _ => timing::pass(timing::micros(cancel_after)).await,
                }
            };
            // long leases, so that leftover locks would still be there at the end
            let call = manager.lock(&key).lease(timing::long_lease()).run(body);
            tokio::select! {
                result = call => result.is_ok(),
                () = cancel => false,
            }
        });
    }
    let done = timing::soon("all callers are gone", callers.join_all()).await;
    let through = done.iter().filter(|through| **through).count();
    assert!(
        (10..990).contains(&through),
        "{through} of 1000 got through; a tenth must get through, and some must be dropped"
    );
    tidy::gone_within(&server, timing::millis(500)).await;
    tidy::end(&server, "boleto:cancelled-", timing::lease(), 0).await;
}

/// A hundred waiters are cancelled. No ticket is left, even if the network loses all their withdrawals.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_that_times_out_leaves_no_ticket() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let (near, far, raw) = (
        server.manager(),
        // if a single request is lost, all later replies on its connection belong to the wrong requests; only the watchdog's thread can
        // handle that
        manager_builder(&server.url_at(&proxy.address()))
            .direct(false)
            .build()
            .unwrap(),
        server.raw(),
    );
    let guard = near.lock("boleto:gives-up").acquire().await.unwrap();
    let give_up = async || {
        let mut waiters = JoinSet::new();
        for _ in 0..100 {
            let far = far.clone();
            waiters.spawn(async move {
                far.lock("boleto:gives-up")
                    .wait(timing::millis(400))
                    .acquire()
                    .await
                    .unwrap_err()
            });
        }
        for error in timing::soon("all give up", waiters.join_all()).await {
            assert_eq!(variant(&error), "WaitTimedOut", "{error}");
        }
    };
    give_up().await;
    timing::until("no ticket is left", timing::moment(), || {
        !raw.has(&wire::queue("boleto:gives-up"))
    })
    .await;

    let lost = proxy.swallow_requests(|request| Verb::of(request) == Some(Verb::Withdraw));
    give_up().await;
    let start = Instant::now();
    let newcomer = tokio::spawn({
        let near = near.clone();
        async move {
            near.lock("boleto:gives-up")
                .acquire()
                .await
                .unwrap()
                .release()
                .await
                .unwrap()
        }
    });
    loop {
        let waiting = near.snapshot("boleto:gives-up").await.unwrap().waiting;
        let mut alive = waiting.iter().filter(|ticket| ticket.alive_for.is_some());
        // only the new caller's ticket is left
        if waiting.len() == 1 && alive.next().is_some() {
            break;
        }
        let bound = timing::presence() * 2;
        assert!(
            start.elapsed() < bound,
            "not first after {bound:?}: {} tickets",
            waiting.len()
        );
        timing::pass(timing::tick()).await;
    }
    assert!(lost.is_sprung());
    proxy.heal();
    guard.release().await.unwrap();
    timing::soon("the newcomer is through", newcomer)
        .await
        .unwrap();
    tidy::end(&server, "boleto:gives-up", timing::lease(), 0).await;
}

/// The server grants the lock, but the reply is lost and the call fails. The lock is released before its lease ends.
#[tokio::test]
async fn a_lock_whose_grant_never_arrived_is_released() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let (manager, monitor, raw) = (
        server.manager_at(&proxy.address()),
        server.monitor(),
        server.raw(),
    );
    let record = wire::record("boleto:grant-lost");
    // connect and load the scripts first
    manager
        .lock("boleto:grant-lost-before")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    let start = monitor.mark();
    proxy.flow(Flow::Pass, Flow::Swallow);
    let limit = timing::millis(1_000);
    let call = manager
        .lock("boleto:grant-lost")
        .lease(timing::long_lease())
        .wait(limit);
    let error = timing::soon("the call returns", call.acquire())
        .await
        .unwrap_err();
    assert!(!error.is_lost(), "{error:?}");
    assert!(
        raw.has(&record),
        "the lock was never granted, so nothing was tested"
    );
    proxy.heal();
    timing::until("the lock is released", timing::millis(1_000), || {
        !raw.has(&record)
    })
    .await;
    let renewals = monitor
        .since(start)
        .iter()
        .filter(|seen| Verb::of_seen(seen) == Some(Verb::Renew))
        .count();
    assert_eq!(renewals, 0);
    tidy::end(&server, "boleto:grant-lost", timing::lease(), 0).await;
}

/// Calls in both modes, with and without a holder, are dropped 0 to 5 ms after they began. They leave neither a lock nor a ticket.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_is_cancelled_while_it_acquires_leaves_nothing() {
    let server = RedisServer::start();
    // long presence timeouts, so that leftover tickets would still be there at the end
    let (heartbeat, presence) = (timing::millis(1_000), timing::millis(2_500));
    let manager = server
        .manager_builder()
        .heartbeat(heartbeat)
        .presence_timeout(presence)
        .claim_timeout(presence)
        .build()
        .unwrap();
    for held in [false, true] {
        let holder = match held {
            true => Some(
                server
                    .manager()
                    .lock("boleto:while-acquiring")
                    .lease(timing::long_lease())
                    .acquire()
                    .await
                    .unwrap(),
            ),
            false => None,
        };
        for reject in [false, true] {
            for _ in 0..250 {
                let micros = rand::rng().random_range(0..5_000);
                let call = manager
                    .lock("boleto:while-acquiring")
                    .lease(timing::long_lease());
                tokio::select! {
                    () = timing::pass(timing::micros(micros)) => {}
                    guard = async { if reject { call.try_acquire().await } else { call.acquire().await } } => match guard {
                        Ok(guard) => drop(guard),
                        Err(error) => assert!(reject && error.is_busy(), "{error}"),
                    },
                }
            }
        }
        let raw = server.raw();
        timing::until("no ticket is left", timing::millis(1_000), || {
            !raw.has(&wire::queue("boleto:while-acquiring"))
        })
        .await;
        if let Some(holder) = holder {
            assert!(holder.is_held());
            holder.release().await.unwrap();
        }
        tidy::gone_within(&server, timing::millis(1_000)).await;
        manager
            .lock("boleto:while-acquiring")
            .try_acquire()
            .await
            .unwrap()
            .release()
            .await
            .unwrap();
    }
    tidy::end(&server, "boleto:while-acquiring", timing::lease(), 0).await;
}

/// A thousand calls are dropped 0 to 60 ms after their function ended, with a round trip of 50 ms. The lock is released within 200 ms.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_is_cancelled_while_it_releases_still_releases() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let manager = server.manager_at(&proxy.address());
    // connect before the network is slow
    manager
        .lock("boleto:while-releasing")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    proxy.delay(timing::millis(25));
    let mut tasks = JoinSet::new();
    for task in 0..100 {
        let (manager, raw, key) = (
            manager.clone(),
            server.raw(),
            format!("boleto:while-releasing-{task}"),
        );
        tasks.spawn(async move {
            let mut dropped = 0;
            for _ in 0..10 {
                let micros = rand::rng().random_range(0..60_000);
                let (end, ended) = oneshot::channel();
                let call = manager
                    .lock(&key)
                    .lease(timing::long_lease())
                    .run(async move { end.send(()).unwrap() });
                tokio::select! {
                    done = call => done.unwrap(),
                    () = async {
                        ended.await.unwrap();
                        timing::pass(timing::micros(micros)).await;
                    } => dropped += 1,
                }
                timing::pass(timing::millis(200)).await;
                // allow for recent pauses of the machine
                timing::until("it is released", stall::lately(), || {
                    !raw.has(&wire::record(&key))
                })
                .await;
            }
            dropped
        });
    }
    let dropped: usize = timing::soon("all rounds are over", tasks.join_all())
        .await
        .iter()
        .sum();
    assert!(
        (300..1_000).contains(&dropped),
        "{dropped} of 1000 were dropped before the release was confirmed"
    );
    tidy::end(&server, "boleto:while-releasing", timing::lease(), 0).await;
}
