//! What networks, managed services and proxies do to a connection on a normal day.

use std::time::Duration;

use lockruntime::{BackendErrorKind, Finding, LockError, LockManager};
use tests::calls::hand_off;
use tests::fault::{Close, Proxy, Request};
use tests::server::{ClientCertificate, Raw, Settings, manager_builder};
use tests::{RedisServer, logs, tidy, timing};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

/// A manager with the default timings.
fn as_users_have_it(url: &str) -> LockManager {
    logs::listen();
    LockManager::from_url(&tests::server::named(url)).unwrap()
}

/// The same, but calls of every mode wait for a busy machine.
fn unhurried(url: &str) -> LockManager {
    logs::listen();
    let builder = tests::server::named_builder(url).wait(timing::timeout());
    builder.release_timeout(timing::timeout()).build().unwrap()
}

/// A load balancer drops an idle connection. In every mode, the next call reconnects and succeeds.
async fn idle(protocol: u32, close: Option<Close>) {
    let what = format!("protocol {protocol}, {close:?}");
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let url = server.url_at(&proxy.address());
    let locks = unhurried(&format!("{url}&protocol={protocol}"));
    let key = &*format!("boleto:dropped-connection-{protocol}-{}", close.is_some());
    let first = locks.lock(lockruntime::raw(key)).acquire().await.unwrap();
    first.release().await.unwrap();
    // so long that the runtime stops using its own connection
    let idle = Duration::from_millis(1_100);
    for mode in ["queue", "reject", "skip"] {
        timing::pass(idle).await;
        proxy.forget(close);
        let guard = match mode {
            "queue" => locks.lock(lockruntime::raw(key)).acquire().await,
            "reject" => locks.lock(lockruntime::raw(key)).try_acquire().await,
            _ => {
                let skipped = locks.lock(lockruntime::raw(key)).acquire_or_skip().await;
                skipped.map(|guard| guard.expect("nobody else has it"))
            }
        };
        let guard = guard.unwrap_or_else(|error| panic!("{what}, {mode}: {error}"));
        guard.release().await.unwrap();
    }
    tidy::end(&server, key, timing::lease(), 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_replaces_an_idle_connection_that_was_dropped() {
    let ends = [None, Some(Close::Reset), Some(Close::Fin)];
    let each = ends.map(|close| [idle(3, close), idle(2, close)]);
    let each = each.into_iter().flatten();
    futures_util::future::join_all(each).await;
}

/// A load balancer restarts, and silently drops a connection that was just used. A call in reject mode reconnects too.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_replaces_a_connection_that_was_dropped_right_after_a_reply() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let locks = unhurried(&server.url_at(&proxy.address()));
    let key = "boleto:dropped-connection-used";
    let first = locks.lock(lockruntime::raw(key)).acquire().await.unwrap();
    first.release().await.unwrap();
    proxy.forget(None);
    let second = locks
        .lock(lockruntime::raw(key))
        .try_acquire()
        .await
        .unwrap();
    second.release().await.unwrap();
    tidy::end(&server, key, timing::lease(), 0).await;
}

/// A snapshot isn't repeated, so it may fail on an idle connection that was dropped. But the next one finds a new connection.
#[tokio::test(flavor = "multi_thread")]
async fn one_snapshot_replaces_an_idle_connection() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let locks = as_users_have_it(&server.url_at(&proxy.address()));
    let key = "boleto:dropped-connection-snapshot";
    locks.snapshot(lockruntime::raw(key)).await.unwrap();
    // a connection is idle after a second; after a slow connect, the manager sends one more request in that second
    timing::pass(Duration::from_millis(2_200)).await;
    proxy.forget(None);
    drop(locks.snapshot(lockruntime::raw(key)).await);
    locks.snapshot(lockruntime::raw(key)).await.unwrap();
}

/// A proxy may take long for `INFO`, which the manager sends on each new connection. That must not replace the connection.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_reply_to_info_causes_no_reconnect() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let info = proxy.swallow_requests(|request| request.is("INFO"));
    let _locks = as_users_have_it(&server.url_at(&proxy.address()));
    timing::until("it is sent", timing::timeout(), || info.is_sprung()).await;
    let raw = server.raw();
    let before = raw.calls("subscribe");
    // the manager waits a second for `INFO`; nothing may happen until then, or right after it
    timing::pass(Duration::from_millis(1_500)).await;
    assert_eq!(raw.calls("subscribe"), before);
}

/// A managed service points the host name to the new master. The old master becomes a replica and keeps its connections.
#[tokio::test(flavor = "multi_thread")]
async fn calls_follow_a_name_that_moves_to_another_master() {
    let mut servers = [RedisServer::start(), RedisServer::start()];
    let follow = |server: &RedisServer, master: Option<&RedisServer>| {
        let port = master.map(|master| master.port().to_string());
        let port = port.as_deref();
        let host = port.map_or("NO", |_| "127.0.0.1");
        let command = ["REPLICAOF", host, port.unwrap_or("ONE")];
        server.raw().run::<()>(&command);
    };
    let proxy = Proxy::before(&servers[0].address());
    let locks = as_users_have_it(&servers[0].url_at(&proxy.address()));
    let key = "boleto:name-moves";
    for _ in 0..3 {
        follow(&servers[1], Some(&servers[0]));
        let held = locks
            .lock("boleto:name-moves-held")
            .acquire()
            .await
            .unwrap();
        for _ in 0..5 {
            let guard = locks.lock(lockruntime::raw(key)).acquire().await.unwrap();
            guard.release().await.unwrap();
        }
        timing::until("the replica has it", timing::timeout(), || {
            servers[1]
                .raw()
                .has(&tests::wire::record("boleto:name-moves-held"))
        })
        .await;
        follow(&servers[1], None);
        follow(&servers[0], Some(&servers[1]));
        proxy.lead_to(&servers[1].address());
        let guard = locks
            .lock(lockruntime::raw(key))
            .try_acquire()
            .await
            .unwrap();
        guard.release().await.unwrap();
        let queued = locks
            .lock(lockruntime::raw(key))
            .wait(timing::timeout())
            .acquire()
            .await;
        queued.unwrap().release().await.unwrap();
        held.release().await.unwrap();
        servers.swap(0, 1);
    }
    tidy::end(&servers[0], key, timing::lease(), 0).await;
}

/// If the server refuses requests temporarily, a call that has time left keeps waiting.
async fn passes(
    what: &str,
    server: &RedisServer,
    begin: impl FnOnce(&Raw),
    end: impl FnOnce(&Raw),
) {
    let raw = server.raw();
    let key = &*format!("boleto:refusal-passes-{what}");
    begin(&raw);
    let locks = server.manager_builder().build().unwrap();
    let rejected = locks
        .lock(lockruntime::raw(key))
        .try_acquire()
        .await
        .unwrap_err();
    assert!(rejected.is_safe_to_retry(), "{what}: {rejected:?}");
    let waiting = {
        let (locks, key) = (locks.clone(), key.to_owned());
        let limit = timing::timeout();
        tokio::spawn(async move {
            locks
                .lock(lockruntime::raw(&key))
                .wait(limit)
                .acquire()
                .await
        })
    };
    timing::pass(timing::lease() / 2).await;
    assert!(!waiting.is_finished(), "{what}: {:?}", waiting.await);
    end(&raw);
    let guard = timing::soon(what, waiting).await.unwrap();
    drop(guard.unwrap_or_else(|error| panic!("{what}: {error}")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_waits_while_the_server_refuses_writes() {
    let full = RedisServer::start();
    passes(
        "full",
        &full,
        |raw| raw.run(&["CONFIG", "SET", "maxmemory", "1"]),
        |raw| raw.run(&["CONFIG", "SET", "maxmemory", "0"]),
    )
    .await;
    let alone = RedisServer::start();
    passes(
        "replicas",
        &alone,
        |raw| raw.run(&["CONFIG", "SET", "min-replicas-to-write", "1"]),
        |raw| raw.run(&["CONFIG", "SET", "min-replicas-to-write", "0"]),
    )
    .await;
}

/// With a password, the client library reports this refusal as a wrong password. Over TLS, Redis closes the connection without a
/// message.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_waits_while_the_server_has_no_free_client() {
    for (protocol, over_tls) in [(3, false), (2, false), (2, true)] {
        let settings = Settings::default().password("secret");
        let settings = settings.tls(ClientCertificate::Unasked);
        let server = RedisServer::with(settings.line("maxclients 12"));
        let raw = server.raw();
        // otherwise the kit's first connection could make room later
        let is_alone = || raw.run::<String>(&["CLIENT", "LIST"]).lines().count() == 1;
        timing::until("the server has one client", timing::timeout(), is_alone).await;
        let mut others = Vec::new();
        let url = format!("redis://:secret@{}", server.address());
        let client = redis::Client::open(url).unwrap();
        while let Ok(other) = client.get_connection() {
            others.push(other);
        }
        assert!(others.len() >= 10, "{}", others.len());
        let url = if over_tls {
            let (address, certificates) = server.tls();
            let url = server.url_at(&address).replacen("redis:", "rediss:", 1);
            format!("{url}&tls_ca={}", certificates.file("ca.pem"))
        } else {
            server.url()
        };
        let url = format!("{url}&protocol={protocol}");
        let locks = manager_builder(&url).build().unwrap();
        let refused = locks
            .lock("boleto:refusal-passes")
            .try_acquire()
            .await
            .unwrap_err();
        let message = format!("{refused:#}");
        assert!(
            refused.is_safe_to_retry() && (over_tls || message.contains("maxclients")),
            "{message}"
        );
        let waiting = {
            let locks = locks.clone();
            let limit = timing::timeout();
            tokio::spawn(async move {
                locks
                    .lock("boleto:refusal-passes")
                    .wait(limit)
                    .acquire()
                    .await
            })
        };
        timing::pass(timing::lease() / 2).await;
        assert!(!waiting.is_finished(), "{:?}", waiting.await);
        drop(others);
        let guard = timing::soon("there is room", waiting).await.unwrap();
        guard.unwrap().release().await.unwrap();
        drop(raw);
    }
}

/// The manager logs in again to learn the reason of a refusal. By then the server may have room.
#[tokio::test(flavor = "multi_thread")]
async fn a_login_that_is_refused_once_for_lack_of_room_is_no_wrong_password() {
    let server = RedisServer::with(Settings::default().password("secret"));
    // over RESP2, the first connection is for requests, and the second for messages
    for refused in 0..2 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = server.url_at(&listener.local_addr().unwrap().to_string());
        let address = server.address();
        let door = tokio::spawn(async move {
            for number in 0..u32::MAX {
                let (mut client, _) = listener.accept().await.unwrap();
                let mut server = TcpStream::connect(&address).await.unwrap();
                tokio::spawn(async move {
                    if number != refused {
                        return copy_bidirectional(&mut client, &mut server).await.map(drop);
                    }
                    // one reply for each command of the login, or the client only sees the end of its connection
                    let refusal = "-ERR max number of clients reached\r\n";
                    let mut login = [0; 1_024];
                    let length = client.read(&mut login).await?;
                    let commands = login[..length].iter().filter(|byte| **byte == b'*');
                    client
                        .write_all(refusal.repeat(commands.count()).as_bytes())
                        .await
                });
            }
        });
        let locks = unhurried(&format!("{url}&protocol=2"));
        let guard = locks.lock("boleto:room-again").acquire().await.unwrap();
        guard.release().await.unwrap();
        door.abort();
    }
}

/// The default lease works with intercontinental and longer round trips. A lease of five round trips works too.
#[tokio::test(flavor = "multi_thread")]
async fn locks_work_with_long_round_trips() {
    let server = RedisServer::start();
    let trips = [(300, 1_500), (700, 30_000), (1_500, 30_000)].map(|(trip, lease)| {
        let server = &server;
        async move {
            let proxy = Proxy::before(&server.address());
            proxy.delay(Duration::from_millis(trip / 2));
            let locks = as_users_have_it(&server.url_at(&proxy.address()));
            let key = &*format!("boleto:round-trip-{trip}");
            let wait = timing::timeout();
            let lock = || {
                locks
                    .lock(lockruntime::raw(key))
                    .lease(Duration::from_millis(lease))
            };
            for _ in 0..2 {
                let ran = lock().wait(wait).run(async || "ran").await;
                assert_eq!(
                    ran.unwrap_or_else(|error| panic!("{trip} ms: {error}")),
                    "ran"
                );
            }
            // even if `wait` is shorter than a round trip, the call waits for the first reply
            let short = lock().wait(Duration::from_millis(10)).acquire().await;
            let guard = short.unwrap_or_else(|error| panic!("{trip} ms: {error}"));
            guard.release().await.unwrap();
            let guard = lock().try_acquire().await;
            let guard = guard.unwrap_or_else(|error| panic!("{trip} ms: {error}"));
            guard.release().await.unwrap();
        }
    });
    futures_util::future::join_all(trips).await;
    tidy::end(&server, "boleto:round-trip", timing::lease(), 0).await;
}

/// Each reply comes in time, but leaves too little of the lease to start the function.
#[tokio::test(flavor = "multi_thread")]
async fn a_lease_too_short_for_the_round_trip_is_an_error() {
    let (server, key) = (RedisServer::start(), "boleto:short-for-the-trip");
    let proxy = Proxy::before(&server.address());
    proxy.delay(Duration::from_millis(160));
    let locks = as_users_have_it(&server.url_at(&proxy.address()));
    locks
        .lock(lockruntime::raw(key))
        .run(async || {})
        .await
        .unwrap();
    let call = locks
        .lock(lockruntime::raw(key))
        .lease(Duration::from_millis(400))
        .acquire();
    let error = timing::soon("the call ends", call).await.unwrap_err();
    assert!(format!("{error:#}").contains("lease of 400 ms"), "{error}");
    tidy::end(&server, key, timing::timeout(), 0).await;
}

/// A round trip takes longer than the time between two heartbeats. The waiter still sends nothing else.
#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_wait_for_long_round_trips() {
    let (server, key) = (RedisServer::start(), "boleto:waiting-far-away");
    let proxy = Proxy::before(&server.address());
    proxy.delay(Duration::from_millis(350));
    let near = as_users_have_it(&server.url());
    let far = as_users_have_it(&server.url_at(&proxy.address()));
    far.lock(lockruntime::raw(key))
        .run(async || {})
        .await
        .unwrap();
    let holder = near.lock(lockruntime::raw(key)).acquire().await.unwrap();
    let monitor = server.monitor();
    let start = monitor.mark();
    let check = async {
        // longer than the presence of five seconds that this round trip leads to
        timing::pass(Duration::from_secs(7)).await;
        let seen = monitor.since(start);
        let count = |name| seen.iter().filter(|seen| seen.name() == name).count();
        assert_eq!(count("hello"), 0, "the connection was replaced");
        assert_eq!(count("hset"), 1, "the ticket joined again");
        holder.release().await.unwrap();
    };
    tokio::join!(far.lock(lockruntime::raw(key)).run(async || {}), check)
        .0
        .unwrap();
    tidy::end(&server, key, timing::lease(), 0).await;
}

/// Whether Envoy forwards this request of a lock manager.
fn is_known_to_envoy(request: &Request) -> bool {
    [
        "EVAL", "EVALSHA", "PING", "AUTH", "GET", "SET", "DEL", "PTTL",
    ]
    .iter()
    .any(|name| request.is(name))
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_work_through_a_proxy_that_knows_few_commands() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let refused = proxy.refuse_requests(|request| !is_known_to_envoy(request));
    let url = format!("{}&protocol=2", server.url_at(&proxy.address()));
    let build = || manager_builder(&url).build().unwrap();
    let managers = [build(), build()];
    hand_off(managers.each_ref(), "boleto:strict-proxy", 4).await;
    assert!(refused.is_sprung());
    let health = managers[0].health().await.unwrap();
    let no_messages = |finding: &Finding| finding.to_string().contains("add subscribe=no");
    assert!(health.findings.iter().any(no_messages), "{health:?}");
    assert_eq!(logs::warnings_about(&[&proxy.address()]).len(), 2);
    tidy::end(&server, "boleto:strict-proxy", timing::lease(), 0).await;
}

/// Some proxies end the connection instead of replying.
#[tokio::test(flavor = "multi_thread")]
async fn locks_work_through_a_proxy_that_hangs_up_at_subscribe() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let url = server.url_at(&proxy.address());
    for (parameter, subscribes) in [("protocol=2", true), ("subscribe=no", false)] {
        let hangs_up = |request: &Request| request.is("SUBSCRIBE");
        let hung_up = proxy.swallow_request(hangs_up, Some(Close::Fin));
        let url = format!("{url}&{parameter}");
        let build = || manager_builder(&url).build().unwrap();
        let managers = [build(), build()];
        hand_off(managers.each_ref(), "boleto:hung-up", 4).await;
        assert_eq!(hung_up.is_sprung(), subscribes, "{parameter}");
        proxy.heal();
    }
}

/// A manager doesn't acquire a lock if a command that it needs is disabled.
#[tokio::test(flavor = "multi_thread")]
async fn a_disabled_command_is_named_before_a_lock_is_taken() {
    for command in ["DEL", "EVALSHA", "ZADD", "PEXPIRE", "HGET", "TIME"] {
        let server =
            RedisServer::with(Settings::default().line(&format!("rename-command {command} \"\"")));
        let locks = server.manager();
        let error = locks
            .lock("boleto:command-disabled")
            .acquire()
            .await
            .unwrap_err();
        let LockError::Backend { source, .. } = &error else {
            panic!("{command}: {error:?}")
        };
        assert_eq!(source.kind(), BackendErrorKind::Unsupported, "{error}");
        assert!(format!("{error:#}").contains(command), "{error}");
        let health = locks.health().await.unwrap();
        assert!(
            matches!(&health.findings[..], [Finding::MissingCommands { commands, .. }] if commands == &[command]),
            "{health:?}"
        );
        let raw = server.raw();
        assert_eq!(tidy::left_behind(&raw), Vec::<String>::new(), "{command}");
    }
}

/// An outage logs one warning, with the address and the reason. Its end logs one more line.
#[tokio::test(flavor = "multi_thread")]
async fn an_outage_is_logged_once() {
    let mut server = RedisServer::start();
    let address = server.address();
    let locks = server.manager();
    let guard = locks.lock("boleto:outage-logged").acquire().await.unwrap();
    guard.release().await.unwrap();
    let started = logs::notices_about(&address);
    assert!(
        matches!(&started[..], [line] if line.contains(tests::wire::APP) && line.contains(tests::wire::ENVIRONMENT)),
        "{started:?}"
    );
    for outages in 1..=2 {
        server.kill();
        timing::until("it is warned of", timing::timeout(), || {
            logs::outages_of(&address).len() >= outages
        })
        .await;
        for _ in 0..3 {
            locks
                .lock("boleto:outage-logged")
                .try_acquire()
                .await
                .unwrap_err();
        }
        let warned = logs::outages_of(&address);
        assert_eq!(warned.len(), outages, "{warned:?}");
        assert!(warned[0].contains("can't be reached"), "{warned:?}");
        server.restart();
        let queued = locks.lock("boleto:outage-logged").wait(timing::timeout());
        queued.acquire().await.unwrap().release().await.unwrap();
        assert_eq!(logs::notices_about(&address).len(), 1 + outages);
    }
}
