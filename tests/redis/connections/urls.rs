//! Every part of a URL takes effect, and passwords never leak.

use std::error::Error;

use lockruntime::{LockError, LockManager};
use tests::calls::{hand_off, patient};
use tests::server::{Port, Settings, lock_url, manager_builder};
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, logs, tidy, timing, wire};

use super::{connections, contend, until_connections};

/// User, password with characters that URLs escape, and a database.
#[tokio::test(flavor = "multi_thread")]
async fn user_password_and_database() {
    let settings = Settings::default().line("user worker on >p@ss:w/rd? ~* &* +@all");
    let server = RedisServer::with(settings);
    let url = format!(
        "redis://worker:p%40ss%3Aw%2Frd%3F@{}/3?app={APP}&env={ENVIRONMENT}",
        server.address()
    );
    let locks = manager_builder(&url).build().unwrap();
    let guard = locks.lock("boleto:url").acquire().await.unwrap();
    let raw = server.raw();
    assert!(!raw.has(&wire::record("boleto:url")), "it is in database 0");
    raw.run::<()>(&["SELECT", "3"]);
    assert!(raw.has(&wire::record("boleto:url")));
    let clients: String = raw.run(&["CLIENT", "LIST"]);
    assert!(clients.contains("user=worker"), "{clients}");
    guard.release().await.unwrap();
    raw.run::<()>(&["SELECT", "0"]);
    tidy::end(&server, "boleto:url", timing::lease(), 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_without_a_password_is_that_user() {
    let server = RedisServer::with(Settings::default().line("user open on nopass ~* &* +@all"));
    let raw = server.raw();
    raw.run::<()>(&["ACL", "SETUSER", "default", "-eval", "-evalsha"]);
    for protocol in [2, 3] {
        let url = format!(
            "{}&protocol={protocol}",
            lock_url("open@", &server.address())
        );
        let locks = manager_builder(&url).build().unwrap();
        locks.lock("boleto:open").run(async || {}).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn over_a_socket() {
    let settings = Settings::default().line("user worker on >word ~* &* +@all");
    let server = RedisServer::with(settings);
    let names = format!("app={APP}&env={ENVIRONMENT}");
    let socket = server.socket();
    let plain = manager_builder(&format!("redis+unix://{socket}?{names}"))
        .build()
        .unwrap();
    let named = manager_builder(&format!(
        "redis+unix://{socket}?{names}&user=worker&pass=word&db=0&protocol=2"
    ))
    .build()
    .unwrap();
    contend([&plain, &named], "boleto:socket").await;
    let raw = server.raw();
    let clients: String = raw.run(&["CLIENT", "LIST"]);
    assert!(
        clients.contains(&socket) && clients.contains("user=worker"),
        "{clients}"
    );
    tidy::end(&server, "boleto:socket", timing::lease(), 0).await;
    // a socket's errors are reported like those of a TCP address
    drop(server);
    let error = plain.lock("boleto:socket").try_acquire().await.unwrap_err();
    assert!(matches!(error, LockError::Backend { .. }), "{error:?}");
    assert!(format!("{error:#}").contains(&socket), "{error}");
}

/// With RESP2, a second connection receives the handoff messages, and handoffs need no heartbeat.
#[tokio::test(flavor = "multi_thread")]
async fn resp2_and_resp3_side_by_side() {
    let server = RedisServer::start();
    let raw = server.raw();
    let url = |protocol: u32| format!("{}&protocol={protocol}", server.url());
    let build = |protocol| {
        patient(manager_builder(&url(protocol)))
            // no direct connections, because the test counts connections
            .direct(false)
            .build()
            .unwrap()
    };
    let before = connections(&raw);
    let old = build(2);
    assert!(old.health().await.unwrap().is_sound());
    // a third one has tried INFO
    let two = || connections(&raw) - before == 2;
    timing::until("RESP2 has two connections", timing::timeout(), two).await;
    let new = build(3);
    assert!(new.health().await.unwrap().is_sound());
    until_connections(&raw, before + 3).await;
    let clients: String = raw.run(&["CLIENT", "LIST"]);
    for (words, count) in [(" resp=3", 1), (" sub=1", 2)] {
        // servers before 7.0 don't report a client's protocol
        if !clients.contains(" resp=") && words == " resp=3" {
            continue;
        }
        let seen = clients.lines().filter(|line| line.contains(words)).count();
        assert_eq!(seen, count, "{words} in {clients}");
    }
    for managers in [[&old, &old], [&old, &new], [&new, &old]] {
        hand_off(managers, "boleto:resp", 8).await;
    }
    contend([&old, &new], "boleto:resp").await;
    until_connections(&raw, before + 3).await;
    tidy::end(&server, "boleto:resp", timing::lease(), 0).await;
}

/// If only the second RESP2 connection breaks, the manager replaces both, and handoffs need no heartbeat.
#[tokio::test(flavor = "multi_thread")]
async fn the_second_connection_of_resp2_comes_back() {
    let server = RedisServer::start();
    let raw = server.raw();
    let url = format!("{}&protocol=2", server.url());
    let locks = patient(manager_builder(&url))
        // no direct connections, because the test counts connections
        .direct(false)
        .build()
        .unwrap();
    locks.health().await.unwrap();
    for _ in 0..3 {
        assert_eq!(raw.run::<u64>(&["CLIENT", "KILL", "TYPE", "pubsub"]), 1);
        timing::until("it subscribes again", timing::timeout(), || {
            let clients: String = raw.run(&["CLIENT", "LIST", "TYPE", "pubsub"]);
            clients.contains("sub=1")
        })
        .await;
        hand_off([&locks, &locks], "boleto:subscriber-returns", 8).await;
    }
    timing::until("the old ones are closed", timing::timeout(), || {
        connections(&raw) == 2
    })
    .await;
    tidy::end(&server, "boleto:subscriber-returns", timing::lease(), 0).await;
}

/// Formats an error with all its causes.
fn error_chain(error: &dyn Error) -> String {
    let mut text = format!("{error} {error:?}");
    let mut source = error.source();
    while let Some(cause) = source {
        text += &format!(" {cause} {cause:?}");
        source = cause.source();
    }
    text
}

/// The password never appears in errors, logs or `Debug` output, regardless of what fails.
#[tokio::test(flavor = "multi_thread")]
async fn passwords_stay_secret() {
    const SECRET: &str = "zqxsecretw";
    let server = RedisServer::with(Settings::default().password("another"));
    let port = Port::claim();
    let nowhere = format!("127.0.0.1:{}", port.number());
    let mut printed = Vec::new();
    let names = format!("app={APP}&env={ENVIRONMENT}");
    let socket = server.socket();
    for url in [
        lock_url(&format!(":{SECRET}@"), &server.address()),
        lock_url(&format!("{SECRET}:{SECRET}@"), &server.address()),
        lock_url(&format!("u:{SECRET}@"), &nowhere),
        format!("redis+unix://{socket}?{names}&user=u&pass={SECRET}"),
        format!("redis+unix:///nowhere?{names}&user=u&pass={SECRET}"),
        format!("rediss://u:{SECRET}@{}?{names}", server.address()),
        format!("redis://u:{SECRET}@{}?{names}&protocol=2", server.address()),
    ] {
        logs::listen();
        let builder = LockManager::builder().url(&url);
        printed.push(format!("{builder:?}"));
        let locks = match builder.build() {
            Ok(locks) => locks,
            Err(error) => {
                printed.push(error_chain(&error));
                continue;
            }
        };
        printed.push(format!("{locks:?} {:?}", locks.lock("k")));
        printed.push(error_chain(
            &locks.lock("k").try_acquire().await.unwrap_err(),
        ));
        printed.push(error_chain(&locks.snapshot("k").await.unwrap_err()));
        printed.push(error_chain(&locks.health().await.unwrap_err()));
        printed.push(format!("{locks:?}"));
    }
    for text in printed.iter().chain(&logs::warnings_about(&[""])) {
        assert!(!text.contains(SECRET), "{text}");
    }
    assert!(printed.len() > 30, "{}", printed.len());
}

/// An unescaped `#`, `/` or `?` in a password ends the URL's host part. If the URL were accepted, "Corp" could be resolved as the host and
/// appear in errors and logs.
#[test]
fn a_password_that_ends_the_host_is_refused() {
    for url in [
        "redis://:Summer@Corp#2024@127.0.0.1:6379",
        "redis://:Summer@Corp/2024@127.0.0.1:6379",
        "redis+cluster://u:Corp?2024@127.0.0.1:6379,127.0.0.1:6380",
    ] {
        let builder = LockManager::builder().url(url);
        assert!(!format!("{builder:?}").contains("Corp"));
        let printed = error_chain(&builder.build().unwrap_err());
        assert!(
            printed.contains("%23") && !printed.contains("Corp"),
            "{printed}"
        );
        let seen = tests::lockctl::lockctl(url, &["ls"]);
        assert!(!format!("{seen:?}").contains("Corp"), "{seen:?}");
    }
}
