//! `kill -9`.

use std::time::Duration;

use rand::RngExt;
use tests::calls::connect;
use tests::fault::{Close, Proxy};
use tests::history::What;
use tests::process::{Api, Body, Holder, Instruction, Setup};
use tests::register::Register;
use tests::server::{Raw, manager_builder};
use tests::{RedisServer, check, tidy, timing, wire};

use super::{HOLDER, event, expiry, holding, queued};

/// The next waiter gets the lock when the dead holder's key expires, and not earlier.
#[tokio::test]
async fn next_waiter_enters_when_the_dead_holders_lease_ends() {
    let (server, register) = (RedisServer::start(), Register::start());
    let (raw, setup) = (
        server.raw(),
        Setup::new(&server, &register).lease(timing::crash_lease()),
    );
    let (mut holder, dead) = holding(&setup, "killed-holder", Body::UntilFinish);
    let mut next = queued(
        &setup,
        &raw,
        "killed-holder",
        "next",
        1,
        Body::For(timing::short_body()),
    );
    holder.process().kill();
    let expiry = expiry(&raw, "killed-holder");
    let (_, token) = next.entered("next");
    assert_eq!(next.returned("next"), "");

    let events = register.events();
    check::assert_exclusive(&events);
    assert!(token > dead);
    let entered = event(&events, What::Entered, token).at;
    // the server returns the expiry in whole milliseconds
    assert!(
        entered + timing::millis(2) >= expiry,
        "entered {:?} before the expiry",
        expiry - entered
    );
    tidy::end(&server, "boleto:killed-holder", timing::crash_lease(), 0).await;
}

/// A holder dies while one caller waits and another tries in a tight loop. The waiter gets the lock, even if the other caller's request is
/// the first after the end of the lease.
#[tokio::test]
async fn nobody_barges_in_when_a_dead_holders_lease_ends() {
    let (server, register) = (RedisServer::start(), Register::start());
    let (raw, setup) = (server.raw(), Setup::new(&server, &register));
    let (mut holder, _) = holding(&setup, "killed-barge", Body::UntilFinish);
    let mut waiter = queued(&setup, &raw, "killed-barge", "waiter", 1, Body::UntilFinish);
    let manager = server.manager();
    connect(&manager).await;
    holder.process().kill();
    let start = std::time::Instant::now();
    let mut tries = 0_u32;
    while !waiter.has_entered("waiter") {
        let refused = manager
            .lock("boleto:killed-barge")
            .try_acquire()
            .await
            .expect_err("the waiter was there first");
        assert!(refused.is_busy(), "{refused}");
        assert!(
            start.elapsed() < timing::timeout(),
            "the waiter never entered"
        );
        tries += 1;
    }
    assert!(tries > 0, "the waiter entered before the first try");
    waiter.finish("waiter");
    assert_eq!(waiter.returned("waiter"), "");
    check::assert_exclusive(&register.events());
    tidy::end(&server, "boleto:killed-barge", timing::lease(), 0).await;
}

/// The server pauses while the manager reconnects, so connecting looks like one long round trip. If the process asked for a presence of five
/// such round trips and was then killed, its waiters would block the queue for that long.
#[tokio::test]
async fn a_paused_server_does_not_lengthen_the_presence() {
    let (mut server, key) = (RedisServer::start(), "boleto:long-connect-paused");
    let (proxy, raw) = (Proxy::before(&server.address()), server.raw());
    // not scaled, because the timeout for connecting isn't either
    let heartbeat = Duration::from_millis(240);
    // so that a heartbeat is due before the manager has measured the round trip again
    proxy.delay(heartbeat / 2);
    let builder = manager_builder(&server.url_at(&proxy.address()));
    let builder = builder.heartbeat(heartbeat).presence_timeout(heartbeat * 4);
    let locks = builder.build().unwrap();
    let lock = || {
        let lock = locks.lock(key).lease(timing::long_lease());
        lock.wait(timing::timeout())
    };
    let holder = lock().acquire().await.unwrap();
    let check = async {
        let queue = wire::queue(key);
        timing::until("it waits", timing::timeout(), || raw.has(&queue)).await;
        // The next connection takes seconds.
        server.pause();
        proxy.cut(Close::Reset);
        timing::pass(heartbeat * 20).await;
        server.resume();
        let reconnected = || raw.calls("subscribe") > 1;
        timing::until("it reconnects", timing::timeout(), reconnected).await;
        // so that the server has executed the heartbeats from the time of the reconnect
        timing::pass(heartbeat * 4).await;
        timing::until("it still waits", timing::timeout(), || raw.has(&queue)).await;
        // a queue lasts for twice the longest presence, which is eight heartbeats with this delay
        let left = raw.left(&queue).unwrap();
        assert!(left < heartbeat * 32, "{left:?}");
        holder.release().await.unwrap();
    };
    tokio::join!(lock().run(async || {}), check).0.unwrap();
    tidy::end(&server, key, heartbeat * 32, 0).await;
}

/// If the first waiters in the queue are dead, the lock is handed to one of them at most, and then to the living ones in order.
#[tokio::test]
async fn dead_waiters_cost_one_presence_timeout_together() {
    for dead in [1, 20] {
        let (server, register) = (RedisServer::start(), Register::start());
        let (raw, id) = (server.raw(), format!("dead-first-{dead}"));
        let setup = Setup::new(&server, &register).lease(timing::long_lease());
        let queue = wire::queue(&format!("boleto:{id}"));
        let queued = |count: u64| {
            timing::block_until("it is queued", timing::timeout(), || {
                raw.run::<u64>(&["ZCARD", &queue]) == count
            })
        };
        let mut holders: Vec<_> = (0..4).map(|_| Holder::start(HOLDER, &setup)).collect();
        holders[0].call("holder", &id, Api::Queue, Body::UntilFinish);
        holders[0].entered("holder");
        for number in 1..=dead {
            holders[1].call(
                &format!("dead {number}"),
                &id,
                Api::Queue,
                Body::For(timing::short_body()),
            );
            queued(number);
        }
        for (index, number) in [(2, dead + 1), (3, dead + 2)] {
            holders[index].call("alive", &id, Api::Queue, Body::For(timing::short_body()));
            queued(number);
        }
        let before = raw.calls("publish");
        holders[1].process().kill();
        holders[0].finish("holder");
        let (second, third) = (holders[2].entered("alive").1, holders[3].entered("alive").1);
        for index in [2, 3] {
            assert_eq!(holders[index].returned("alive"), "");
        }

        let events = register.events();
        check::assert_exclusive(&events);
        // each dead waiter that gets the lock costs a presence timeout
        let handoffs = raw.calls("publish") - before;
        assert!(handoffs <= 4, "{handoffs} handoffs behind {dead} dead");
        assert!(second < third);
        drop(holders);
        tidy::end(&server, &id, timing::lease(), 0).await;
    }
}

/// All processes die, with ten waiters on each of twenty keys. All their keys expire.
#[tokio::test]
async fn the_queues_of_dead_processes_expire() {
    const KEYS: usize = 20;
    const WAITERS: usize = 10;
    let (server, register) = (RedisServer::start(), Register::start());
    let raw = server.raw();
    let setup = Setup::new(&server, &register);
    let mut holders = [0, 1].map(|_| Holder::start(HOLDER, &setup));
    for key in 0..KEYS {
        for waiter in 0..=WAITERS {
            let (name, id) = (format!("{key}-{waiter}"), format!("all-dead-{key}"));
            holders[waiter % 2].call(&name, &id, Api::Queue, Body::For(timing::timeout()));
        }
    }
    timing::block_until("all are there", timing::timeout(), || {
        (0..KEYS).all(|key| {
            let key = format!("boleto:all-dead-{key}");
            let waiting: usize = raw.run(&["ZCARD", &wire::queue(&key)]);
            waiting == WAITERS && raw.has(&wire::record(&key))
        })
    });
    for holder in &mut holders {
        holder.process().kill();
    }
    tidy::gone(&server).await;
    let keys = raw.keys("*");
    assert_eq!(keys.len(), KEYS, "a counter for each key, and nothing else");
    assert!(keys.iter().all(|key| key.ends_with(":n")));
    tidy::end(&server, "boleto:all-dead", timing::lease(), 0).await;
}

/// Processes die at random moments while they acquire, renew, wait and release. All keys of the locks always have an expiry.
#[tokio::test]
async fn every_key_has_an_expiry_whenever_a_process_dies() {
    let (server, register) = (RedisServer::start(), Register::start());
    let raw = server.raw();
    // a renewal every 40 ms
    let setup = Setup::new(&server, &register).lease(timing::millis(120));
    let mut seen = 0;
    for _ in 0..timing::times(20, 500) {
        let before = raw.calls("set");
        let mut holder = Holder::start(HOLDER, &setup);
        holder.send(&Instruction::Pay {
            tasks: 12,
            payments: 1_000,
            boletos: 3,
            api: Api::Queue,
        });
        timing::until("it locks", timing::timeout(), || raw.calls("set") > before).await;
        let micros = rand::rng().random_range(0..60_000);
        timing::pass(timing::micros(micros)).await;
        holder.process().kill();
        seen += all_expire(&raw);
    }
    assert!(seen > 0, "only {seen} keys were there to check");
    tidy::end(&server, "boleto:always-expires", timing::lease(), 0).await;
}

/// Checks that all keys expire, and returns their number. A key may disappear during the check.
fn all_expire(raw: &Raw) -> usize {
    let keys = raw.keys("*");
    for key in &keys {
        assert!(key.starts_with("lib_"), "{key} isn't a lock's");
        // it panics when there is none
        let _left = raw.left(key);
    }
    keys.len()
}
