//! Compares the tokens of successive holders while the key's counter comes and goes.

use std::time::Duration;

use lockruntime::FencingToken;
use tests::calls::{connect, patient};
use tests::server::{RedisServer, Settings};
use tests::{tidy, timing, wire};

const MINUTE: Duration = Duration::from_secs(60);

fn counter(key: &str) -> String {
    format!("{}:n", wire::queue(key))
}

/// Uses a new manager, so that only the server can know the earlier tokens.
async fn take_token(server: &RedisServer, key: &str) -> FencingToken {
    let builder = patient(server.manager_builder()).release_timeout(timing::timeout());
    let locks = builder.build().unwrap();
    connect(&locks).await;
    let guard = locks.lock(lockruntime::raw(key)).acquire().await.unwrap();
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    token
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_grow_even_after_the_counter_is_lost_or_has_expired() {
    let key = "boleto:counter-gone";
    let server = RedisServer::start();
    let raw = server.raw();
    let first = take_token(&server, key).await;
    let second = take_token(&server, key).await;
    assert!(second > first, "{second} follows {first}");

    raw.run::<()>(&["FLUSHALL"]);
    let third = take_token(&server, key).await;
    assert!(third > second, "after data loss, {third} follows {second}");

    assert!(raw.run::<bool>(&["PEXPIRE", &counter(key), "1"]));
    let has_expired = || !raw.has(&counter(key));
    timing::until("the counter expires", timing::timeout(), has_expired).await;
    let fourth = take_token(&server, key).await;
    assert!(fourth > third, "after the expiry, {fourth} follows {third}");
    tidy::end(&server, key, timing::lease(), 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_grow_after_the_clock_is_set_back_by_less_than_the_counter_covers() {
    let key = "boleto:counter-ahead";
    let server = RedisServer::with(Settings::default().own_clock());
    let raw = server.raw();
    server.set_clock_ahead(40 * MINUTE);
    let first = take_token(&server, key).await;

    server.set_clock_ahead(Duration::ZERO);
    let second = take_token(&server, key).await;
    assert!(second > first, "after the jump, {second} follows {first}");

    server.set_clock_ahead(raw.left(&counter(key)).unwrap() + MINUTE);
    assert!(!raw.has(&counter(key)));
    let third = take_token(&server, key).await;
    assert!(third > second, "after the expiry, {third} follows {second}");
    tidy::end(&server, key, timing::lease(), 0).await;
}
