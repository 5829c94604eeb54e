//! The check needs a connection of its own, so its error says why new connections fail.

use lockruntime::LockManager;
use tests::fault::Proxy;
use tests::{RedisServer, timing};

use super::{assert_not_started, durable, manager, pay};

/// The manager is connected, and `setting` then keeps new connections out.
async fn assert_names_cause(server: &RedisServer, url: &str, setting: [&str; 3], cause: &str) {
    let [name, wrong, right] = setting;
    let raw = server.raw();
    let locks = manager(url);
    locks.health().await.unwrap();
    raw.run::<()>(&["CONFIG", "SET", name, wrong]);
    await_cause(&locks, cause).await;
    raw.run::<()>(&["CONFIG", "SET", name, right]);
    let pays = || async { locks.scope(pay(1)).await.is_ok() };
    timing::until_async("the same manager pays", pays).await;
}

/// On a busy machine, the first call can give up before the check does.
async fn await_cause(locks: &LockManager, cause: &str) {
    let names_cause = || async {
        let error = assert_not_started(locks, 1).await;
        let text = format!("{error:#}");
        assert!(error.is_safe_to_retry(), "{text}");
        text.contains("needs a second connection") && text.contains(cause)
    };
    timing::until_async("the error names the cause", names_cause).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_at_its_maxclients_is_named_as_the_cause() {
    for protocol in ["&protocol=3", "&protocol=2"] {
        let server = RedisServer::start_durable();
        let setting = ["maxclients", "1", "100"];
        assert_names_cause(&server, &(server.url() + protocol), setting, "maxclients").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_password_is_named_as_the_cause() {
    let server = RedisServer::with(durable().password("first"));
    let setting = ["requirepass", "second", "first"];
    assert_names_cause(&server, &server.url(), setting, "password").await;
}

/// With RESP2, the manager first tries `INFO` on yet another connection.
#[tokio::test(flavor = "multi_thread")]
async fn the_cause_is_also_named_if_the_trial_of_a_proxy_gets_no_connection() {
    let server = RedisServer::with(durable().password("first"));
    let proxy = Proxy::before(&server.address());
    let raw = server.raw();
    let mut trial = proxy.swallow_request(|request| request.is("INFO"), None);
    let locks = manager(&(server.url_at(&proxy.address()) + "&protocol=2"));
    trial.sprung().await;
    raw.run::<()>(&["CONFIG", "SET", "requirepass", "second"]);
    await_cause(&locks, "password").await;
}

/// A verdict would also fail the calls that a slow network gives more time.
#[tokio::test(flavor = "multi_thread")]
async fn a_reply_that_is_late_on_the_second_connection_is_no_verdict() {
    let server = RedisServer::start_durable();
    let proxy = Proxy::before(&server.address());
    let locks = manager(&server.url_at(&proxy.address()));
    locks.health().await.unwrap();
    let _silence = proxy.swallow_requests(|request| request.is("CONFIG"));
    // The check's first request times out between these calls.
    for _ in 0..2 {
        let text = format!("{:#}", assert_not_started(&locks, 1).await);
        assert!(text.contains("hasn't yet answered"), "{text}");
    }
    proxy.heal();
    let pays = || async { locks.scope(pay(1)).await.is_ok() };
    timing::until_async("the same manager pays", pays).await;
}
