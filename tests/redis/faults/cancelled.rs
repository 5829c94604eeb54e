//! Calls that are cancelled, time out, or end before they get their reply.

use futures_util::future::join_all;
use lockruntime::LockManager;
use rand::RngExt;
use tests::calls::{connect, patient};
use tests::fault::{Flow, Proxy};
use tests::server::manager_builder;
use tests::wire::Verb;
use tests::{RedisServer, tidy, timing, wire};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;

/// 1,000 calls with ten keys, most of them dropped at a random moment: while they acquire, wait, hold or release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_cancelled_callers_leave_nothing() {
    let server = RedisServer::start();
    let managers = [(); 2].map(|()| {
        patient(server.manager_builder())
            .heartbeat(timing::heartbeat())
            .build()
            .unwrap()
    });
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
            let body = async || {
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
            let call = manager
                .lock(lockruntime::raw(&key))
                .lease(timing::long_lease())
                .run(body);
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
    tidy::gone(&server).await;
    tidy::end(&server, "boleto:cancelled-", timing::lease(), 0).await;
}

/// A hundred waiters time out. They withdraw their tickets; if the network loses the withdrawals, the tickets expire.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_that_times_out_leaves_no_ticket() {
    const KEY: &str = "boleto:gives-up";
    let server = RedisServer::start();
    let (proxy, raw, near) = (
        Proxy::before(&server.address()),
        server.raw(),
        server.manager(),
    );
    let guard = near
        .lock(KEY)
        .lease(timing::long_lease())
        .acquire()
        .await
        .unwrap();
    let give_up = async |locks: &LockManager| {
        connect(locks).await;
        let calls = (0..100).map(|_| locks.lock(KEY).wait(timing::millis(400)).acquire());
        for ended in timing::soon("all give up", join_all(calls)).await {
            let error = ended.unwrap_err();
            // on a busy machine, a call may get no reply within its wait
            assert!(error.is_safe_to_retry(), "{error}");
        }
    };
    let withdraws = patient(server.manager_builder()).build().unwrap();
    give_up(&withdraws).await;
    timing::until("no ticket is left", timing::timeout(), || {
        !raw.has(&wire::queue(KEY))
    })
    .await;

    // if a single request is lost, all later replies on its connection belong to the wrong requests; only the watchdog's thread can
    // handle that
    let far = manager_builder(&server.url_at(&proxy.address()));
    let far = far.direct(false).build().unwrap();
    let mut lost = proxy.swallow_requests(|request| Verb::of(request) == Some(Verb::Withdraw));
    give_up(&far).await;
    timing::soon("a withdrawal is lost", lost.sprung()).await;
    // first, because a late request could put a ticket behind the next call, where nobody removes a dead one
    timing::until_async("the tickets are dead", async || {
        let seen = near.snapshot(KEY).await;
        seen.is_ok_and(|seen| seen.waiting.iter().all(|it| it.alive_for.is_none()))
    })
    .await;
    let is_first = timing::until_async("only the next call waits", async || {
        let waiting = near.snapshot(KEY).await.unwrap_or_default().waiting;
        matches!(&waiting[..], [only] if only.alive_for.is_some())
    });
    let release = async {
        is_first.await;
        proxy.heal();
        guard.release().await.unwrap();
    };
    let next = timing::soon("the next call runs", near.lock(KEY).run(async || {}));
    tokio::join!(next, release).0.unwrap();
    tidy::end(&server, KEY, timing::lease(), 0).await;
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
    let call = manager
        .lock("boleto:grant-lost")
        .lease(timing::long_lease());
    let call = call.wait(timing::millis(1_000)).acquire();
    let error = timing::soon("the call returns", call).await.unwrap_err();
    assert!(!error.is_lost(), "{error:?}");
    // the release may have arrived already
    assert!(
        monitor.since(start).iter().any(wire::is_grant),
        "the lock was never granted"
    );
    proxy.heal();
    timing::until("the lock is released", timing::timeout(), || {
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
    let manager = patient(server.manager_builder())
        .heartbeat(timing::heartbeat())
        .build()
        .unwrap();
    connect(&manager).await;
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
            for _ in 0..timing::times(100, 250) {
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
        timing::until("no ticket is left", timing::timeout(), || {
            !raw.has(&wire::queue("boleto:while-acquiring"))
        })
        .await;
        if let Some(holder) = holder {
            assert!(holder.is_held());
            holder.release().await.unwrap();
        }
        tidy::gone(&server).await;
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

/// Calls are dropped 0 to 60 ms after their function ended, with a round trip of 50 ms.  The lock is released.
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
    for task in 0..timing::times(20, 100) {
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
                    .lock(lockruntime::raw(&key))
                    .lease(timing::long_lease())
                    .run(async move || end.send(()).unwrap());
                tokio::select! {
                    done = call => done.unwrap(),
                    () = async {
                        ended.await.unwrap();
                        timing::pass(timing::micros(micros)).await;
                    } => dropped += 1,
                }
                timing::until("it is released", timing::timeout(), || {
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
        dropped > 0,
        "no call was dropped before its release was confirmed"
    );
    tidy::end(&server, "boleto:while-releasing", timing::lease(), 0).await;
}
