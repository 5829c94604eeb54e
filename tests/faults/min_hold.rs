//! Locks that stay held for `min_hold` after their call has returned.

use std::sync::Arc;
use std::time::{Duration, Instant};

use lockruntime::Event;
use tests::calls::variant;
use tests::fault::{Close, Proxy};
use tests::history::What;
use tests::process::{Api, Body, Holder, Setup};
use tests::register::Register;
use tests::wire::Verb;
use tests::{RedisServer, check, tidy, timing, wire};
use tokio::sync::Notify;

use super::HOLDER;

const KEY: &str = "boleto:kept";
const HOUR: Duration = Duration::from_secs(60 * 60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_that_expires_before_its_second_release_is_reported_and_handed_on() {
    let server = RedisServer::start();
    let (raw, proxy) = (server.raw(), Proxy::before(&server.address()));
    let released = Arc::new(Notify::new());
    let holder = server.manager_builder().on_event({
        let released = Arc::clone(&released);
        move |event| {
            if let Event::Released { .. } = event {
                released.notify_one();
            }
        }
    });
    let holder = holder.build().unwrap();
    let waiter = tests::server::manager_builder(&server.url_at(&proxy.address()));
    let waiter = waiter.presence_timeout(HOUR / 60).build().unwrap();

    let request = holder.lock(KEY).lease(HOUR).min_hold(timing::lease());
    let guard = request.acquire().await.unwrap();
    let token = guard.fencing_token().get();
    let _waiting = tokio::spawn(async move { waiter.lock(KEY).acquire().await });
    super::until_queued(&raw, "kept", 1);
    // no heartbeat can serve the queue from here on
    proxy.black_hole();
    guard.release().await.unwrap();
    raw.run::<()>(&["DEL", &wire::record(KEY)]);

    timing::soon("the release is reported", released.notified()).await;
    let record = raw.run::<Option<String>>(&["GET", &wire::record(KEY)]);
    assert!(wire::owner_of(&record.expect("the waiter has the lock")).1 > token);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_is_stored_again_on_a_server_that_takes_over() {
    let (old, new) = (RedisServer::start(), RedisServer::start());
    let proxy = Proxy::before(&old.address());
    let manager = old.manager_at(&proxy.address());
    let request = manager.lock(KEY).min_hold(HOUR).once(HOUR);
    request
        .run(async { Ok::<_, ()>(1) })
        .await
        .unwrap()
        .unwrap();

    proxy.lead_to(&new.address());
    proxy.cut(Close::Reset);
    manager.lock("boleto:other").run(async {}).await.unwrap();
    let (raw, result) = (new.raw(), format!("{}:d", wire::queue(KEY)));
    timing::block_until("the new server has the result", timing::timeout(), || {
        raw.run::<bool>(&["EXISTS", &result])
    });
    let other = new.manager();
    let again = other.lock(KEY).once(HOUR).run(async { Ok::<_, ()>(2) });
    assert_eq!(again.await.unwrap().unwrap().value, 1);
}

/// A short job with `min_hold`: its call returns at once. The next caller gets the lock when `min_hold` is over, and calls in reject mode
/// are refused until then. Nothing is renewed after the return. If the process dies, the key isn't locked for longer.
#[tokio::test]
async fn min_hold_outlives_its_process_but_not_an_unfinished_function() {
    let least = timing::millis(2_000);
    for death in ["none", "after the return", "in the body"] {
        let (server, register) = (RedisServer::start(), Register::start());
        let (raw, monitor) = (server.raw(), server.monitor());
        let setup = Setup::new(&server, &register);
        let (mut first, mut second) =
            (Holder::start(HOLDER, &setup), Holder::start(HOLDER, &setup));
        let body = match death {
            "in the body" => Body::UntilFinish,
            _ => Body::For(timing::millis(10)),
        };
        let called = Instant::now();
        first.call("first", "at-least", Api::AtLeast(least), body);
        let (owner, token) = first.entered("first");
        second.call(
            "second",
            "at-least",
            Api::Queue,
            Body::For(timing::short_body()),
        );
        let queue = wire::queue("boleto:at-least");
        timing::block_until("the second queues", timing::timeout(), || raw.has(&queue));
        if death != "in the body" {
            assert_eq!(first.returned("first"), "");
            let took = called.elapsed();
            assert!(took < timing::moment() * 2, "the caller waited {took:?}");
        }
        let returned = monitor.mark();
        if death != "none" {
            first.process().kill();
        }
        let third = server.manager();
        let mut refused = 0;
        let next = loop {
            match third.lock("boleto:at-least").try_acquire().await {
                Err(error) => assert_eq!(variant(&error), "Busy", "{error}"),
                Ok(guard) => {
                    // the second call has ended by then, but its report may still be under way
                    let (_, next) = second.entered("second");
                    assert!(
                        guard.fencing_token().get() > next,
                        "a reject caller was first"
                    );
                    assert!(next > token);
                    break next;
                }
            }
            refused += 1;
            timing::pass(timing::tick()).await;
            assert!(called.elapsed() < timing::timeout());
        };
        assert!(refused > 10, "{refused}");
        assert_eq!(second.returned("second"), "");
        let events = register.events();
        check::assert_exclusive(&events);
        let entered = |token| {
            let enters = |event: &&tests::history::Event| {
                event.what == What::Entered && event.token == token
            };
            events.iter().find(enters).unwrap().at
        };
        let after = entered(next) - entered(token);
        if death == "in the body" {
            // its lease ends, as ever
            assert!(
                after < timing::lease() + timing::moment() * 2,
                "a death kept the lock held for {after:?}"
            );
        } else {
            // the register records the first entry a little after the lock was acquired
            let early = timing::millis(20);
            assert!(
                after + early >= least && after <= least + timing::millis(200),
                "death {death}: the second entered after {after:?}"
            );
            let renewals = monitor.since(returned);
            let renewed = renewals.iter().any(|seen| {
                Verb::of_seen(seen) == Some(Verb::Renew)
                    && seen.words.iter().any(|word| word.contains(&owner))
            });
            assert!(!renewed, "renewed after the return");
        }
        tidy::end(&server, "boleto:at-least", timing::lease(), 0).await;
    }
}
