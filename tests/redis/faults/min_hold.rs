//! Locks that stay held for `min_hold` after their call has returned.

use std::sync::Arc;
use std::time::{Duration, Instant};

use lockruntime::Event;
use tests::fault::{Close, Proxy};
use tests::process::{Api, Body, Holder, Setup};
use tests::register::Register;
use tests::wire::Verb;
use tests::{RedisServer, tidy, timing, wire};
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
    let request = manager
        .lock(KEY)
        .min_hold(HOUR)
        .once(HOUR)
        .on_interrupted(lockruntime::OnInterrupted::Run);
    request.run(async || Ok::<_, ()>(1)).await.unwrap().unwrap();

    proxy.lead_to(&new.address());
    proxy.cut(Close::Reset);
    manager.lock("boleto:other").run(async || {}).await.unwrap();
    let (raw, result) = (new.raw(), format!("{}:d", wire::queue(KEY)));
    timing::block_until("the new server has the result", timing::timeout(), || {
        raw.run::<bool>(&["EXISTS", &result])
    });
    let other = new.manager();
    let again = other
        .lock(KEY)
        .once(HOUR)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(async || Ok::<_, ()>(2));
    assert_eq!(again.await.unwrap().unwrap().value, 1);
}

/// After the function has returned, the server keeps the lock for `min_hold` without renewals, also if the process dies.
#[tokio::test]
async fn min_hold_outlives_its_process() {
    let (server, register) = (RedisServer::start(), Register::start());
    let (raw, monitor, least) = (server.raw(), server.monitor(), timing::lease() * 2);
    let mut first = Holder::start(HOLDER, &Setup::new(&server, &register));
    let called = Instant::now();
    first.call(
        "first",
        "at-least",
        Api::AtLeast(least),
        Body::For(timing::tick()),
    );
    let (_, token) = first.entered("first");
    assert_eq!(first.returned("first"), "");
    let left = raw.left(&wire::record("boleto:at-least"));
    assert!(left <= Some(least + timing::lease() / 4), "{left:?}");
    let returned = monitor.mark();
    timing::pass(timing::lease() / 2).await;
    first.process().kill();
    assert_eq!(wire::executed(&monitor.since(returned), Verb::Renew), 0);

    let locks = server.manager();
    let next = locks.lock("boleto:at-least").wait(timing::timeout());
    let next = next.acquire().await.unwrap();
    assert!(called.elapsed() >= least && next.fencing_token().get() > token);
    next.release().await.unwrap();
    tidy::end(&server, "boleto:at-least", timing::lease(), 0).await;
}

#[tokio::test]
async fn a_process_that_dies_in_its_function_keeps_its_lock_for_the_lease_and_not_for_min_hold() {
    let (server, register) = (RedisServer::start(), Register::start());
    let mut first = Holder::start(HOLDER, &Setup::new(&server, &register));
    first.call("first", "dies-early", Api::AtLeast(HOUR), Body::UntilFinish);
    let (_, token) = first.entered("first");
    first.process().kill();
    let locks = server.manager();
    let next = locks.lock("boleto:dies-early").wait(timing::timeout());
    let next = next.acquire().await.unwrap();
    assert!(next.fencing_token().get() > token);
    next.release().await.unwrap();
    tidy::end(&server, "boleto:dies-early", timing::lease(), 0).await;
}
