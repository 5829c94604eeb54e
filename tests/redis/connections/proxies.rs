//! Proxies that know few commands, or lose messages.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use lockruntime::{BackendErrorKind, Finding};
use tests::fault::{Proxy, Request};
use tests::masters::Masters;
use tests::server::manager_builder;
use tests::wire::Verb;
use tests::{RedisServer, timing};

use super::contend;

/// Whether twemproxy closes the connection at this request of a manager.
fn is_unknown_to_twemproxy(request: &Request) -> bool {
    !(request.is_script()
        || ["PING", "AUTH", "DEL", "GET", "PTTL"]
            .iter()
            .any(|name| request.is(name)))
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_work_through_a_proxy_that_hangs_up_at_every_other_command() {
    let server = RedisServer::start();
    server.raw().declare();
    let proxy = Proxy::before(&server.address());
    proxy.hang_up_at(is_unknown_to_twemproxy);
    let url = format!("{}&protocol=2", server.url_at(&proxy.address()));
    let [one, two] =
        ["", "&subscribe=no"].map(|more| manager_builder(&format!("{url}{more}")).build().unwrap());
    contend([&one, &two], "boleto:strict").await;
    let advice = tests::lockctl::lockctl(&url, &["doctor"]).out;
    assert!(
        advice.contains("add subscribe=no") && !advice.contains("lacks the ACL permission"),
        "{advice}"
    );
    let health = two.health().await.unwrap();
    assert!(
        matches!(health.findings[..], [Finding::NotChecked { .. }]),
        "{health:?}"
    );
    assert!(!health.is_complete());
    let doctor = tests::lockctl::lockctl(&format!("{url}&subscribe=no"), &["doctor"]);
    assert!(doctor.out.ends_with("\n1 not checked\n"), "{doctor:?}");
    let list = tests::lockctl::lockctl(&url, &["ls"]);
    assert!(list.complaints.contains("the server behind it"), "{list:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_with_resp3_may_hang_up_at_info_too() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    proxy.hang_up_at(|request| request.is("INFO"));
    let locks = server.manager_at(&proxy.address());
    timing::until_async("it stops asking", || async { locks.health().await.is_ok() }).await;
    contend([&locks, &locks], "boleto:no-info").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_without_hello_is_told_which_parameter_helps() {
    let server = RedisServer::start();
    for kind in [BackendErrorKind::Unsupported, BackendErrorKind::Unreachable] {
        let (proxy, hello) = (Proxy::before(&server.address()), |request: &Request| {
            request.is("HELLO")
        });
        if kind == BackendErrorKind::Unsupported {
            proxy.refuse_requests(hello);
        } else {
            proxy.hang_up_at(hello);
        }
        let error = server
            .manager_at(&proxy.address())
            .health()
            .await
            .unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(format!("{error:#}").contains("?protocol=2"), "{error}");
    }
}

/// Each connection passes the checks of a new one, and ends at its first lock.
#[tokio::test(flavor = "multi_thread")]
async fn connections_that_end_at_once_are_opened_no_faster_than_the_back_off() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let opened = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&opened);
    proxy.hang_up_at(move |request| {
        if request.is("SUBSCRIBE") {
            noted.lock().unwrap().push(Instant::now());
        }
        Verb::of(request) == Some(Verb::Acquire)
    });
    let locks = server.manager_at(&proxy.address());
    let call = locks.lock("boleto:short").wait(timing::timeout()).acquire();
    let often = timing::until("it connects often", timing::timeout(), || {
        opened.lock().unwrap().len() > 8
    });
    tokio::select! {
        ended = call => panic!("{ended:?}"),
        _ = often => {}
    }
    let opened = opened.lock().unwrap();
    // the first one is replaced at once
    assert!(
        opened[8] - opened[1] >= Duration::from_millis(50) * 7,
        "{opened:?}"
    );
}

/// Callers keep a lock and take others while one message is lost. Nobody gets an error, or loses the lock.
#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_a_proxy_loses_costs_no_call_and_no_lock() {
    let (server, masters) = (RedisServer::start(), Masters::start(3));
    let proxy = Proxy::before(&server.address());
    let one = (
        server.manager_at(&proxy.address()),
        std::slice::from_ref(&proxy),
    );
    for (locks, proxies) in [one, (masters.fragile_manager(), &masters.proxies[..])] {
        let (lease, wait) = (timing::long_lease(), timing::timeout());
        let held = locks.lock("boleto:in-step").lease(lease).wait(wait);
        let held = held.acquire().await.unwrap();
        for verb in [Verb::Acquire, Verb::Renew, Verb::Release] {
            for loses_reply in [false, true] {
                let matches = move |request: &Request| Verb::of(request) == Some(verb);
                let traps: Vec<_> = (proxies.iter())
                    .map(|proxy| match loses_reply {
                        true => proxy.swallow_reply(matches, None),
                        false => proxy.swallow_request(matches, None),
                    })
                    .collect();
                let calls = (0..4).map(async |number: u32| {
                    for round in 0..3 {
                        let key = format!("boleto:step-{verb:?}-{loses_reply}-{number}-{round}");
                        locks
                            .lock(lockruntime::raw(&key))
                            .wait(wait)
                            .run(async || {})
                            .await
                            .unwrap();
                        timing::soon("a renewal", held.extend(lease)).await.unwrap();
                    }
                });
                futures_util::future::join_all(calls).await;
                assert!(traps.iter().any(tests::fault::Trap::is_sprung), "{verb:?}");
            }
        }
        assert!(held.is_held());
    }
}

/// The first call's reply is lost, so the reply to the second call arrives in its place.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_never_takes_the_lock_of_another_call_for_its_own() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let (rival, locks) = (server.manager(), server.manager_at(&proxy.address()));
    let (taken, free) = ("boleto:step-taken", "boleto:step-free");
    let held = rival.lock(taken).lease(timing::long_lease());
    let _held = held.wait(timing::timeout()).acquire().await.unwrap();
    timing::until_async("it connects", || async { locks.health().await.is_ok() }).await;
    let record = tests::wire::record(taken);
    let mut lost = proxy.swallow_reply(move |request| request.has(&record), None);
    let second = async {
        lost.sprung().await;
        locks
            .lock(free)
            .wait(timing::timeout())
            .run(async || {})
            .await
    };
    let (first, second) = tokio::join!(locks.lock(taken).try_acquire(), second);
    assert!(first.unwrap_err().is_safe_to_retry());
    second.unwrap();
}

/// The first renewal is lost, so the reply to the second one arrives in its place.
#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_never_takes_the_reply_of_another_for_its_own() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    let locks = server.manager_at(&proxy.address());
    let acquire = |key| {
        locks
            .lock(key)
            .lease(timing::long_lease())
            .wait(timing::timeout())
            .acquire()
    };
    let (first, second) = (
        acquire("boleto:first").await.unwrap(),
        acquire("boleto:second").await.unwrap(),
    );
    let longer = timing::long_lease() * 10;
    let mut lost = proxy.swallow_request(|request| Verb::of(request) == Some(Verb::Renew), None);
    let extends_first = async {
        first.extend(longer).await.unwrap();
        let left: u64 = server
            .raw()
            .run(&["PTTL", &tests::wire::record("boleto:first")]);
        assert!(Duration::from_millis(left) > longer / 2, "{left}");
    };
    let extends_second = async {
        lost.sprung().await;
        second.extend(longer).await.unwrap();
    };
    timing::soon("both are extended", async {
        tokio::join!(extends_first, extends_second)
    })
    .await;
}
