//! A function only starts once the backend has confirmed its whole lease.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use lockruntime::OwnerToken;
use lockruntime::backend::{AcquireRequest, Notifier, ProcessId};
use tests::calls::{connect, patient};
use tests::fault::Proxy;
use tests::masters::Masters;
use tests::process::{Body, Setup};
use tests::register::Register;
use tests::server::manager_builder;
use tests::wire::{Verb, executed};
use tests::{RedisServer, timing, wire};

use super::{holding, queued, until_queued};

#[tokio::test]
async fn a_paused_holder_keeps_the_lock_that_another_process_handed_to_it() {
    let (server, register) = (RedisServer::start(), Register::start());
    let (raw, id) = (server.raw(), "whole-paused");
    let setup = Setup::new(&server, &register).lease(timing::long_lease());
    let (mut first, _) = holding(&setup, id, Body::UntilFinish);
    let mut second = queued(&setup, &raw, id, "second", 1, Body::UntilFinish);
    first.finish("holder");
    second.entered("second");
    second.process().stop();

    timing::pass(timing::presence() * 2).await;

    let locks = server.manager();
    connect(&locks).await;
    let refused = locks.lock("boleto:whole-paused").try_acquire().await;
    assert!(refused.unwrap_err().is_busy());
    second.process().resume();
    second.finish("second");
    assert_eq!(second.returned("second"), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forged_handoff_message_starts_no_function() {
    let (server, key) = (RedisServer::start(), "boleto:whole-forged");
    let (raw, monitor) = (server.raw(), server.monitor());
    let locks = patient(server.manager_builder()).build().unwrap();
    let holder = locks.lock(key).acquire().await.unwrap();
    let mut waiter = pin!(locks.lock(key).acquire());
    assert!(waiter.as_mut().now_or_never().is_none());
    until_queued(&raw, "whole-forged", 1);
    // Its reply follows the waiter's, so the waiter knows its number afterwards.
    locks.snapshot(key).await.unwrap();
    let first = ["ZRANGE", &wire::queue(key), "0", "0", "WITHSCORES"];
    let (name, number): (String, u64) = raw.run::<Vec<_>>(&first).remove(0);
    let ticket = &name[name.len() - 32..];
    let channel = raw.run::<Vec<String>>(&["PUBSUB", "CHANNELS"]).remove(0);
    let mark = monitor.mark();

    let message = format!("{ticket} {number} {}", number + 1);
    assert_eq!(raw.run::<u64>(&["PUBLISH", &channel, &message]), 1);

    let has_asked = || executed(&monitor.since(mark), Verb::Acquire) > 0;
    tokio::select! {
        started = &mut waiter => panic!("{started:?}"),
        _ = timing::until("it asks the server", timing::timeout(), has_asked) => {}
    }
    holder.release().await.unwrap();
    drop(timing::soon("its turn", waiter).await.unwrap());
}

/// The first round takes more than half of a request's timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_far_quorum_sets_the_whole_lease_first() {
    let masters = Masters::start(3);
    masters.connect(&masters.manager()).await;
    for proxy in masters.proxies.iter() {
        proxy.delay(Duration::from_millis(150));
    }
    let locks = masters.fragile_manager();
    let lock = locks.lock("boleto:whole-far").lease(timing::long_lease());
    let guard = lock.wait(timing::timeout()).acquire().await.unwrap();
    assert!(guard.remaining() > timing::long_lease() / 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_that_only_votes_starts_nothing() {
    let masters = Masters::start(3);
    let locks = masters.fragile_manager();
    masters.connect(&locks).await;
    masters.fail(0, &locks).await;
    let is_renewal = |request: &_| Verb::of(request) == Some(Verb::Renew);
    let proxies = masters.proxies.iter();
    let traps: Vec<_> = proxies.map(|it| it.swallow_requests(is_renewal)).collect();
    let lock = locks.lock("boleto:whole-votes").lease(timing::long_lease());
    let error = lock.wait(timing::lease()).acquire().await.unwrap_err();
    assert!(error.is_safe_to_retry(), "{error}");
    assert!(traps.iter().any(tests::fault::Trap::is_sprung));
}

/// The renewals of the first key fail for half a lease, while the call waits for the second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_with_several_keys_waits_until_the_first_is_renewed() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let (lease, keys) = (timing::millis(6_000), ["boleto:whole-a", "boleto:whole-b"]);
    let rival = patient(server.manager_builder()).build().unwrap();
    let second = rival.lock(keys[1]).acquire().await.unwrap();
    let builder = manager_builder(&server.url_at(&proxy.address()));
    let locks = builder.wait(timing::long_wait()).build().unwrap();
    proxy.refuse_requests(|request| Verb::of(request) == Some(Verb::Renew));
    let call = async {
        let guard = locks.lock_all(keys).lease(lease).acquire().await.unwrap();
        guard.remaining()
    };
    let outage = async {
        let (raw, record) = (server.raw(), wire::record(keys[1]));
        let is_old = || {
            raw.left(&wire::record(keys[0]))
                .is_some_and(|left| left < lease / 2)
        };
        timing::until("the first lease is old", timing::timeout(), is_old).await;
        second.release().await.unwrap();
        let is_confirmed = || raw.left(&record) > Some(lease / 2);
        timing::until("it has the second key", timing::timeout(), is_confirmed).await;
        proxy.heal();
    };
    let (remaining, ()) = tokio::join!(call, outage);
    assert!(remaining > lease / 2, "{remaining:?}");
}

/// One master of three is down, and only one of the others sets the whole lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_frees_a_lock_whose_second_round_has_failed() {
    let masters = Masters::start(3);
    masters.connect(&masters.manager()).await;
    masters.proxies[2].refuse();
    let backend = lockruntime::backend_from_url(&masters.proxied_url()).unwrap();
    let _connections = tokio::spawn(backend.run("wake", Notifier::new(|_| {})));
    let is_connected = async || backend.snapshot(&wire::record("any")).await.is_ok();
    timing::until_async("the masters reply", is_connected).await;
    let record = wire::record("boleto:whole-second");
    let mut request = AcquireRequest::new(&record, OwnerToken::new(ProcessId::random()), "wake");
    request.lease = timing::timeout() * 2;
    request.valid = timing::lease();
    let is_renewal = |request: &_| Verb::of(request) == Some(Verb::Renew);
    let majority = masters.proxies.iter().skip(1);
    let traps: Vec<_> = majority.map(|it| it.refuse_requests(is_renewal)).collect();

    backend.acquire(request).await.outcome.unwrap_err();

    assert!(traps.iter().any(tests::fault::Trap::is_sprung));
    let is_free = || {
        masters
            .servers
            .iter()
            .all(|server| !server.raw().has(&record))
    };
    timing::until("it is free", timing::timeout(), is_free).await;
}
