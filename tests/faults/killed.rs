//! `kill -9`.

use std::time::Duration;

use tests::fault::Proxy;
use tests::history::What;
use tests::process::{Api, Body, Setup};
use tests::register::Register;
use tests::server::manager_builder;
use tests::{RedisServer, check, tidy, timing, wire};

use super::{event, expiry, holding, queued, until_queued};

/// The next waiter gets the lock when the dead holder's key expires: not earlier, and at most a moment later.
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
    assert!(
        entered <= expiry + timing::moment(),
        "entered {:?} after the expiry",
        entered - expiry
    );
    tidy::end(&server, "killed-holder", timing::crash_lease(), 0).await;
}

/// A holder dies while one caller waits and another tries in a tight loop. The waiter gets the lock, even if the other caller's request is
/// the first after the end of the lease.
#[tokio::test]
async fn nobody_barges_in_when_a_dead_holders_lease_ends() {
    let (server, register) = (RedisServer::start(), Register::start());
    let (raw, setup) = (server.raw(), Setup::new(&server, &register));
    let (mut holder, _) = holding(&setup, "killed-barge", Body::UntilFinish);
    let mut waiter = queued(&setup, &raw, "killed-barge", "waiter", 1, Body::UntilFinish);
    holder.process().kill();
    let manager = server.manager();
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
    assert!(tries > 100, "only {tries} tries");
    waiter.finish("waiter");
    assert_eq!(waiter.returned("waiter"), "");
    check::assert_exclusive(&register.events());
    tidy::end(&server, "killed-barge", timing::lease(), 0).await;
}

/// A process dies with ten waiters, whose tickets still live. They cost the one behind them one presence timeout, not one each.
#[tokio::test]
async fn d09_ten_dead_waiters_cost_one_presence_timeout() {
    let (server, register) = (RedisServer::start(), Register::start());
    let (raw, setup) = (
        server.raw(),
        Setup::new(&server, &register).lease(timing::long_lease()),
    );
    let (mut holder, first) = holding(&setup, "killed-waiters", Body::UntilFinish);
    let body = Body::For(timing::short_body());
    let mut dead = queued(&setup, &raw, "killed-waiters", "1", 1, body);
    for rank in 2..=10 {
        dead.call(&rank.to_string(), "killed-waiters", Api::Queue, body);
        until_queued(&raw, "killed-waiters", rank);
    }
    let mut next = queued(&setup, &raw, "killed-waiters", "next", 11, body);
    dead.process().kill();
    holder.finish("holder");
    assert_eq!(holder.returned("holder"), "");
    let (_, token) = next.entered("next");
    assert_eq!(next.returned("next"), "");

    let events = register.events();
    check::assert_exclusive(&events);
    let waited = event(&events, What::Entered, token).at - event(&events, What::Left, first).at;
    let bound = timing::presence() + timing::heartbeat() + timing::moment();
    assert!(
        waited <= bound,
        "entered {waited:?} after the release, allowed are {bound:?}"
    );
    tidy::end(&server, "killed-waiters", timing::lease(), 0).await;
}

/// The server pauses while the manager reconnects, so connecting looks like one long round trip. If the process asked for a presence of five
/// such round trips and was then killed, its waiters would block the queue for that long.
#[tokio::test]
async fn d09_a_paused_server_does_not_lengthen_the_presence() {
    let (mut server, key) = (RedisServer::start(), "boleto:d09-paused");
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
        // long enough for the manager to give up its connection, and for the next one to take seconds
        server.pause();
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
    tokio::join!(lock().run(async {}), check).0.unwrap();
    tidy::end(&server, key, heartbeat * 32, 0).await;
}
