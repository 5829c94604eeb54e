//! Locks that stay held for `min_hold` after their call has returned.

use std::sync::Arc;
use std::time::Duration;

use lockruntime::Event;
use tests::fault::{Close, Proxy};
use tests::{RedisServer, timing, wire};
use tokio::sync::Notify;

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
