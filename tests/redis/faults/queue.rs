//! The order of waiters, and the cost of waiting.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use lockruntime::LockError;
use lockruntime::testing::TestLocks;
use tests::calls::{hand_off, patient, variant};
use tests::fault::Proxy;
use tests::joined::Joined;
use tests::process::{Api, Body, Holder, Setup};
use tests::register::Register;
use tests::server::{Monitor, Settings};
use tests::wire::Verb;
use tests::{RedisServer, check, history, tidy, timing, wire};
use tokio::task::JoinSet;

use super::HOLDER;

/// The lock is free, and the first waiter in the queue is dead. The next waiter sends few requests until it gets the lock.
#[tokio::test]
async fn a_waiter_behind_a_dead_one_sends_few_requests() {
    let (server, register) = (RedisServer::start(), Register::start());
    let (raw, monitor) = (server.raw(), server.monitor());
    let setup = Setup::new(&server, &register).lease(timing::long_lease());
    let queue = wire::queue("boleto:few-requests");
    let queued = |count: u64| {
        timing::block_until("it is queued", timing::timeout(), || {
            raw.run::<u64>(&["ZCARD", &queue]) == count
        })
    };
    let guard = server
        .manager()
        .lock("boleto:few-requests")
        .acquire()
        .await
        .unwrap();
    let [mut dead, mut alive] = [0, 1].map(|_| Holder::start(HOLDER, &setup));
    dead.call(
        "dead",
        "few-requests",
        Api::Queue,
        Body::For(timing::short_body()),
    );
    queued(1);
    alive.call(
        "alive",
        "few-requests",
        Api::Queue,
        Body::For(timing::short_body()),
    );
    queued(2);
    dead.process().kill();
    let (start, mark) = (Instant::now(), monitor.mark());
    // the lock goes to the dead waiter, and is free after its presence timeout
    guard.release().await.unwrap();
    alive.entered("alive");
    let took = start.elapsed();
    let seen = monitor.since(mark);
    let requests = seen.iter().filter_map(Verb::of_seen).count();
    let allowed = took.as_millis() / timing::heartbeat().as_millis() + 20;
    assert!(
        requests as u128 <= allowed,
        "{requests} requests in {took:?}"
    );
    assert_eq!(alive.returned("alive"), "");
    drop((dead, alive));
    tidy::end(&server, "boleto:few-requests", timing::lease(), 0).await;
}

/// Somebody has removed the expiry of a lock. Each heartbeat reports that no lease is left, but the first waiter doesn't get the lock.
#[tokio::test]
async fn a_first_waiter_sends_few_heartbeats_to_a_lock_without_expiry() {
    let (server, key) = (RedisServer::start(), "boleto:few-heartbeats");
    let (locks, raw, monitor) = (server.manager(), server.raw(), server.monitor());
    let holder = locks.lock(key).lease(timing::long_lease());
    let holder = holder.acquire().await.unwrap();
    raw.run::<u64>(&["PERSIST", &wire::record(key)]);
    let (start, mark) = (Instant::now(), monitor.mark());
    let waiter = locks.lock(key).wait(timing::heartbeat() * 6).acquire();
    let error = waiter.await.unwrap_err();
    assert!(matches!(error, LockError::WaitTimedOut { .. }), "{error:?}");
    let heartbeats = wire::executed(&monitor.since(mark), Verb::Heartbeat);
    // the pauses grow from 5 ms to the interval
    let allowed = start.elapsed().as_millis() / timing::heartbeat().as_millis() + 20;
    assert!(heartbeats as u128 <= allowed, "{heartbeats} heartbeats");
    holder.release().await.unwrap();
    tidy::end(&server, key, timing::lease(), 0).await;
}

/// With five hundred waiters of five managers, a handoff costs as much as with few. Waiting costs two commands a second for each manager.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handoff_wakes_one_waiter_of_five_hundred() {
    const WAITERS: usize = 500;
    const HANDOFFS: usize = 100;
    let (server, joined) = (RedisServer::start(), Joined::default());
    // the default timings
    let (lease, heartbeat, presence) = timing::DEFAULTS;
    let managers: Vec<_> = (0..5)
        .map(|_| {
            let builder = joined
                .watch(server.manager_builder())
                .lease(lease)
                .heartbeat(heartbeat)
                .presence_timeout(presence)
                .claim_timeout(presence);
            builder.build().unwrap()
        })
        .collect();
    let guard = managers[0]
        .lock("boleto:one-wakes")
        .acquire()
        .await
        .unwrap();
    let (entered, mut entered_by) = tokio::sync::mpsc::channel(1);
    let mut waiters = JoinSet::new();
    for waiter in 0..WAITERS {
        let (manager, entered) = (managers[waiter % 5].clone(), entered.clone());
        waiters.spawn(async move {
            let body = async || entered.send(()).await;
            manager.lock("boleto:one-wakes").run(body).await.unwrap()
        });
    }
    joined.until(WAITERS).await;
    // only now, or a mark would have to wait until the test has read the commands of all those calls
    let monitor = server.monitor();
    let (begun, start) = (Instant::now(), monitor.mark());
    timing::pass(heartbeat * 4).await;
    let seen = monitor.since(start);
    let heartbeats = wire::executed(&seen, Verb::Heartbeat);
    let all: Vec<_> = seen.iter().filter_map(Verb::of_seen).collect();
    let due = 5 * (begun.elapsed().as_millis() / heartbeat.as_millis() + 1);
    assert!(
        (1..=due).contains(&(heartbeats as u128)) && all.len() <= heartbeats + 5,
        "{heartbeats} heartbeats in {all:?}"
    );

    let (start, begun) = (monitor.mark(), Instant::now());
    guard.release().await.unwrap();
    for _ in 0..HANDOFFS {
        timing::soon("the next one enters", entered_by.recv()).await;
    }
    let took = begun.elapsed();
    let seen = monitor.since(start);
    let scripts = seen.iter().filter(|seen| Verb::of_seen(seen).is_some());
    let scripts = scripts.count();
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a small count"
    )]
    let due = (took.as_secs_f64() / heartbeat.as_secs_f64()) as usize * managers.len();
    // the functions continue during this check
    let through = HANDOFFS + seen.iter().filter(|seen| seen.name() == "publish").count() / 50;
    assert!(
        scripts <= 3 * through + due + 2 * managers.len(),
        "{scripts} scripts for {HANDOFFS} handoffs in {took:?}, {due} due by themselves"
    );
    drop(entered_by);
    waiters.abort_all();
    drop(waiters);
    tidy::end(&server, "boleto:one-wakes", timing::lease(), 0).await;
}

/// With a thousand tickets on one key, no script runs more commands than with a few, or reads the whole queue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_queue_makes_no_script_longer() {
    const TICKETS: usize = 1_000;
    let server = RedisServer::start();
    let (raw, monitor) = (server.raw(), server.monitor());
    // without groups, whose script runs up to 32 requests
    let manager = |server: &RedisServer| {
        patient(server.manager_builder().direct(false))
            .build()
            .unwrap()
    };
    let (crowd, near) = (manager(&server), manager(&server));
    let guard = near.lock("boleto:long-queue").acquire().await.unwrap();
    let queue = wire::queue("boleto:long-queue");
    let mut waiters = JoinSet::new();
    let entered = Arc::new(AtomicU64::new(0));
    let enter = |waiters: &mut JoinSet<()>, entered: &Arc<AtomicU64>, count: usize| {
        for _ in 0..count {
            let (crowd, entered) = (crowd.clone(), Arc::clone(entered));
            waiters.spawn(async move {
                if let Ok(guard) = crowd.lock("boleto:long-queue").acquire().await {
                    entered.fetch_add(1, Ordering::SeqCst);
                    guard.release().await.unwrap();
                }
            });
        }
    };
    let length = || raw.run::<usize>(&["ZCARD", &queue]);
    let few = longest_script(&monitor, async || {
        enter(&mut waiters, &entered, 100);
        timing::until("they queue", timing::timeout(), || length() == 100).await;
    });
    let few = few.await;
    let many = longest_script(&monitor, async || {
        enter(&mut waiters, &entered, TICKETS - 100);
        timing::until("they queue", timing::timeout(), || length() == TICKETS).await;
    });
    let many = many.await;
    let full = longest_script(&monitor, async || {
        for _ in 0..10 {
            let call = near.lock("boleto:long-queue").max_waiters(100);
            let error = call.acquire().await.unwrap_err();
            assert_eq!(variant(&error), "Busy", "{error}");
        }
    });
    let full = full.await;
    let given_up = longest_script(&monitor, async || {
        for _ in 0..10 {
            let call = near.lock("boleto:long-queue").wait(timing::millis(30));
            let error = call.acquire().await.unwrap_err();
            assert!(["WaitTimedOut", "Backend"].contains(&variant(&error).as_str()));
        }
        timing::until("they are gone", timing::timeout(), || length() == TICKETS).await;
    });
    let given_up = given_up.await;
    let handoff = longest_script(&monitor, async || {
        guard.release().await.unwrap();
        timing::until("some enter", timing::timeout(), || {
            entered.load(Ordering::SeqCst) >= 200
        })
        .await;
    });
    let handoff = handoff.await;
    for (what, commands) in [
        ("enter, many", many),
        ("a full queue", full),
        ("give up", given_up),
        ("handoff", handoff),
    ] {
        assert!(
            commands <= few + 20,
            "{what}: {commands} commands, {few} with a few"
        );
    }
    waiters.abort_all();
    drop(waiters);
    timing::until("all have left", timing::timeout(), || length() == 0).await;
    tidy::end(&server, "boleto:long-queue", timing::lease(), 0).await;
}

/// The greatest number of commands that one script runs during `work`.
async fn longest_script(monitor: &Monitor, work: impl AsyncFnOnce()) -> usize {
    let start = monitor.mark();
    work().await;
    let seen = monitor.since(start);
    for command in seen.iter().filter(|seen| seen.by_script) {
        let reads_all = ["hgetall", "hkeys", "hvals"].contains(&command.name())
            || (command.name() == "zrange" && command.words[2..4] == ["0", "-1"]);
        assert!(!reads_all, "{command:?}");
    }
    let scripts = seen.split(|seen| !seen.by_script);
    let longest = scripts.map(<[_]>::len).max().unwrap_or(0);
    assert!(longest > 0, "no script ran");
    longest
}

/// Connections with a subscription are killed again and again, and the server restarts once with its data. All waiters get the lock, and
/// after that, handoffs need no heartbeat.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handoff_messages_arrive_again_after_subscriptions_are_cut() {
    let (every, rounds) = if timing::is_long() {
        (timing::millis(500), 40)
    } else {
        (timing::millis(300), 8)
    };
    let mut server = RedisServer::with(Settings::default().append_only());
    // a lease that outlives a restart
    let lease = timing::millis(5_000);
    let manager = || {
        server
            .manager_builder()
            .lease(lease)
            .heartbeat(timing::timeout() / 20)
            .build()
            .unwrap()
    };
    let managers = [manager(), manager()];
    let entered = Arc::new(AtomicU64::new(0));
    let over = Arc::new(AtomicBool::new(false));
    let mut waiters = JoinSet::new();
    for waiter in 0..100 {
        let (manager, entered, over) = (
            managers[waiter % 2].clone(),
            Arc::clone(&entered),
            Arc::clone(&over),
        );
        waiters.spawn(async move {
            while !over.load(Ordering::SeqCst) {
                let body = async || {
                    entered.fetch_add(1, Ordering::SeqCst);
                    timing::pass(timing::millis(5)).await;
                };
                match manager.lock("boleto:subscribes-again").run(body).await {
                    Ok(()) => {}
                    // a first request without a server returns this error
                    Err(LockError::Backend { .. }) => timing::pass(timing::tick()).await,
                    Err(error) => panic!("{error}"),
                }
            }
        });
    }
    for round in 0..rounds {
        timing::pass(every).await;
        if round == rounds / 2 {
            server.kill();
            server.restart();
        } else {
            let raw = server.raw();
            let kill = || raw.run::<u64>(&["CLIENT", "KILL", "TYPE", "pubsub"]) > 0;
            timing::until("somebody listens", timing::timeout(), kill).await;
        }
    }
    let disturbed = entered.load(Ordering::SeqCst);
    timing::until("they enter again", timing::timeout(), || {
        entered.load(Ordering::SeqCst) > disturbed + 20
    })
    .await;
    over.store(true, Ordering::SeqCst);
    timing::soon("all finish", waiters.join_all()).await;
    hand_off(managers.each_ref(), "boleto:subscribes-again", 40).await;
    tidy::end(&server, "boleto:subscribes-again", timing::timeout(), 0).await;
}

/// A waiter's ticket is deleted by hand. It notices with a heartbeat, and joins the queue again at the end. It never gets the lock
/// without a ticket.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_whose_ticket_is_deleted_joins_again_at_the_end() {
    let server = RedisServer::start();
    let (near, far, raw) = (server.manager(), server.manager(), server.raw());
    let queue = wire::queue("boleto:ticket-deleted");
    let guard = near
        .lock("boleto:ticket-deleted")
        .lease(timing::long_lease())
        .acquire()
        .await
        .unwrap();
    let order = Arc::new(std::sync::Mutex::new(Vec::new()));
    let mut waiters = JoinSet::new();
    for waiter in 0..2 {
        let (far, order) = (far.clone(), Arc::clone(&order));
        waiters.spawn(async move {
            let body = async || order.lock().unwrap().push(waiter);
            far.lock("boleto:ticket-deleted").run(body).await.unwrap();
        });
        timing::until("it queues", timing::timeout(), || {
            raw.run::<usize>(&["ZCARD", &queue]) == waiter + 1
        })
        .await;
    }
    let list = || raw.run::<Vec<(String, f64)>>(&["ZRANGE", &queue, "0", "-1", "WITHSCORES"]);
    let before = list();
    let (member, number) = before[0].clone();
    raw.run::<()>(&["ZREM", &queue, &member]);
    timing::until("it queues again", timing::timeout(), || list().len() == 2).await;
    let after = list();
    assert_eq!(after[0], before[1], "the other is first now");
    assert_eq!(after[1].0, member, "the same ticket");
    assert!(after[1].1 > number && after[1].1 > before[1].1, "{after:?}");
    assert!(order.lock().unwrap().is_empty() && guard.is_held());
    guard.release().await.unwrap();
    timing::soon("both enter", waiters.join_all()).await;
    assert_eq!(*order.lock().unwrap(), [1, 0]);
    tidy::end(&server, "boleto:ticket-deleted", timing::lease(), 0).await;
}

/// In virtual time. Without `wait`, the manager's default applies.
#[tokio::test(start_paused = true)]
async fn handoffs_to_others_do_not_change_a_wait() {
    const SECOND: Duration = Duration::from_secs(1);
    let ours = TestLocks::with(|builder| builder.wait(SECOND * 7)).unwrap();
    let theirs = ours.another_process();
    let lock = || ours.manager().lock("boleto:own-wait");
    for (call, wait) in [
        (lock().wait(SECOND * 20), SECOND * 20),
        (lock(), SECOND * 7),
    ] {
        let rival = || theirs.manager().lock("boleto:own-wait").wait(SECOND * 60);
        let rivals = join_all((0..10).map(|_| rival().run(|| timing::pass(SECOND * 3))));
        let call = async {
            timing::pass(SECOND).await;
            let start = tokio::time::Instant::now();
            (call.acquire().await.unwrap_err(), start.elapsed())
        };
        let (rivals, (error, took)) = tokio::join!(rivals, call);
        assert!(rivals.iter().all(Result::is_ok), "{rivals:?}");
        assert_eq!(variant(&error), "WaitTimedOut", "{error}");
        assert!(took >= wait && took < wait + SECOND / 10, "{took:?}");
    }
}

#[tokio::test]
async fn a_wait_of_zero_sends_one_request() {
    let (server, key) = (RedisServer::start(), "boleto:no-wait");
    let (locks, monitor) = (server.manager(), server.monitor());
    let guard = locks.lock(key).acquire().await.unwrap();
    let start = monitor.mark();
    let error = locks
        .lock(key)
        .wait(Duration::ZERO)
        .acquire()
        .await
        .unwrap_err();
    assert_eq!(variant(&error), "WaitTimedOut", "{error}");
    assert_eq!(wire::executed(&monitor.since(start), Verb::Acquire), 1);
    guard.release().await.unwrap();
    tidy::end(&server, key, timing::lease(), 0).await;
}

/// Five processes with ten waiters each get the lock in the order in which the server received their requests.
#[tokio::test]
async fn waiters_of_five_processes_enter_in_the_order_of_their_arrival() {
    let (server, register) = (RedisServer::start(), Register::start());
    let (raw, monitor) = (server.raw(), server.monitor());
    let start = monitor.mark();
    let setup = Setup::new(&server, &register);
    let queue = wire::queue("boleto:five-processes");
    let mut holders: Vec<_> = (0..5).map(|_| Holder::start(HOLDER, &setup)).collect();
    let guard = server
        .manager()
        .lock("boleto:five-processes")
        .acquire()
        .await
        .unwrap();
    for waiter in 0..50 {
        // not round robin, so that the order of processes is irregular
        holders[waiter * waiter % 5].call(
            &waiter.to_string(),
            "five-processes",
            Api::Queue,
            Body::For(timing::short_body()),
        );
        timing::block_until("it is queued", timing::timeout(), || {
            raw.run::<usize>(&["ZCARD", &queue]) == waiter + 1
        });
    }
    let numbers: Vec<(String, f64)> = raw.run(&["ZRANGE", &queue, "0", "-1", "WITHSCORES"]);
    guard.release().await.unwrap();
    let owners: Vec<_> = (0..50)
        .map(|waiter: usize| holders[waiter * waiter % 5].entered(&waiter.to_string()).0)
        .collect();
    for holder in holders {
        holder.quit();
    }

    let events = register.events();
    check::assert_exclusive(&events);
    let entered: Vec<_> = history::entries(&events, "boleto:five-processes")
        .iter()
        .map(|event| event.body.clone())
        .collect();
    assert_eq!(
        entered, owners,
        "the order of entry is the order of the calls"
    );
    let tickets: Vec<_> = numbers
        .iter()
        .map(|(member, _)| member[member.len() - 32..].to_owned())
        .collect();
    assert_eq!(
        entered, tickets,
        "the order of entry is the order of the ticket numbers"
    );
    let arrivals = wire::arrivals(&monitor.since(start));
    check::assert_none(
        "entered out of turn",
        &check::out_of_turn(&arrivals, &events),
    );
    tidy::end(&server, "boleto:five-processes", timing::lease(), 0).await;
}

/// All handoff messages are lost. Waiters of two managers still get the lock in order, through heartbeats.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_enter_in_order_if_all_handoff_messages_are_lost() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let (near, raw) = (server.manager(), server.raw());
    let managers = [
        server.manager_at(&proxy.address()),
        server.manager_at(&proxy.address()),
    ];
    let monitor = server.monitor();
    proxy.drop_messages();
    let guard = near.lock("boleto:no-messages").acquire().await.unwrap();
    let order = Arc::new(Mutex::new(Vec::new()));
    let mut waiters = JoinSet::new();
    for waiter in 0..12_usize {
        // alternate between the managers, so that every handoff goes to the other one
        let (manager, order) = (managers[waiter % 2].clone(), Arc::clone(&order));
        waiters.spawn(async move {
            let body = async || order.lock().unwrap().push(waiter);
            manager.lock("boleto:no-messages").run(body).await.unwrap();
        });
        let queue = wire::queue("boleto:no-messages");
        timing::until("it is queued", timing::timeout(), || {
            raw.run::<usize>(&["ZCARD", &queue]) == waiter + 1
        })
        .await;
    }
    let start = monitor.mark();
    guard.release().await.unwrap();
    timing::soon("all are through", waiters.join_all()).await;
    assert!(
        monitor
            .since(start)
            .iter()
            .any(|seen| seen.name() == "publish"),
        "nothing was announced, so nothing was lost"
    );
    assert_eq!(*order.lock().unwrap(), (0..12).collect::<Vec<_>>());
    tidy::end(&server, "boleto:no-messages", timing::lease(), 0).await;
}
