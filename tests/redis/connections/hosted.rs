//! Local servers that behave like hosted services.

use lockruntime::backend::CheckState;
use lockruntime::{Finding, LockManager};
use tests::fault::Rewriter;
use tests::server::Settings;
use tests::{RedisServer, logs, timing};

use super::{contend, one_shard, until_waiting};

/// Like Redis Cloud or MemoryDB, which refuse a script with the keys of two locks.
#[tokio::test(flavor = "multi_thread")]
async fn on_a_sharded_service_a_process_that_waits_for_several_keys_keeps_its_places() {
    let server = one_shard(Settings::default());
    let (holder, locks) = (server.manager(), server.manager());
    let keys = ["a", "b", "c", "d", "e", "f"].map(|name| format!("boleto:shard-{name}"));
    let mut held = Vec::new();
    for key in &keys {
        let lock = holder
            .lock(lockruntime::raw(key))
            .lease(timing::long_lease());
        held.push(lock.wait(timing::timeout()).acquire().await.unwrap());
    }
    // together, because heartbeats that are due at the same time share a request
    let waiting = keys.clone().map(|key| {
        let locks = locks.clone();
        tokio::spawn(async move { locks.lock(lockruntime::raw(&key)).run(async || {}).await })
    });
    for key in &keys {
        until_waiting(&server, key, 1).await;
    }
    let raw = server.raw();
    let refusals = || {
        let errors: String = raw.run(&["INFO", "errorstats"]);
        errors
            .lines()
            .find(|line| line.contains("CROSSSLOT"))
            .map(str::to_owned)
    };
    timing::until("a batch is refused", timing::timeout(), || {
        refusals().is_some()
    })
    .await;
    // only a heartbeat that has arrived moves the time until which the process counts as alive
    let presence = |key: &str| {
        raw.run::<Vec<String>>(&[
            "ZRANGE",
            &format!("{}:p", tests::wire::queue(key)),
            "0",
            "0",
            "WITHSCORES",
        ])
    };
    let heartbeats = async |count| {
        for key in keys.iter().cycle().take(count) {
            let before = presence(key);
            timing::until("a heartbeat arrives", timing::timeout(), || {
                presence(key) != before
            })
            .await;
        }
    };
    let joins = raw.calls("hset");
    // more batches may be under way until the process has read the first refusal
    heartbeats(keys.len()).await;
    let refused = refusals();
    heartbeats(10).await;
    assert_eq!(raw.calls("hset"), joins, "a call joined its queue again");
    assert_eq!(refusals(), refused, "it went on sending batches");
    drop(held);
    for waiter in waiting {
        timing::soon("its turn", waiter).await.unwrap().unwrap();
    }
}

/// A proxy that puts `new` in place of `old` in all scripts. Their hashes are then unknown, so they are always sent whole.
fn rewritten(server: &RedisServer, old: &str, new: &str) -> (Rewriter, LockManager) {
    let proxy = Rewriter::before(&server.address(), &[(old, new)]);
    let locks = server.manager_at(&proxy.address());
    (proxy, locks)
}

/// Like Dragonfly.
#[tokio::test(flavor = "multi_thread")]
async fn the_clock_of_a_server_may_be_numbers() {
    let server = RedisServer::start();
    // a moment before now, so that no request is too late, with microseconds that need zeros before them
    let numbers = format!("{{{}, 1234}}", server.raw().time().as_secs());
    let (_proxy, locks) = rewritten(&server, "redis.call('TIME')", &numbers);
    let call = locks.lock("boleto:numbers").wait(timing::timeout());
    let guard = call.acquire().await.unwrap();
    assert_eq!(guard.fencing_token().get() % 1_000_000, 1_234);
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn health_and_doctor_try_each_step_of_a_lock() {
    let server = RedisServer::start();
    for (step, old, new) in [
        ("acquire", "'KEEPTTL', 'GET'", "'KEEPTTL', 'GOT'"),
        ("queue", "call('HSET'", "call('HSAT'"),
        (
            "heartbeat",
            "local replies = { now }",
            "local replies = { n.w }",
        ),
        ("renew", "'10', '74'", "'10', '73'"),
        ("release", "'ZCARD', KEYS[2]", "'ZCART', KEYS[2]"),
    ] {
        // or the server would know the hashes
        server.raw().run::<()>(&["SCRIPT", "FLUSH"]);
        let (_proxy, locks) = rewritten(&server, old, new);
        let health = locks.health().await.unwrap();
        assert!(
            matches!(health.findings[..], [Finding::LockFails { .. }]),
            "{step}: {health:?}"
        );
        assert!(!health.is_sound() && health.findings[0].is_fatal());
        let checks = locks.server_info().await.unwrap().remove(0).checks;
        let lock = checks.iter().find(|check| check.topic == "lock").unwrap();
        assert_eq!(lock.state, CheckState::Bad, "{step}: {lock:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_health_check_leaves_no_key() {
    let server = RedisServer::start();
    let health = server.manager().health().await.unwrap();
    assert!(health.is_sound() && health.is_complete(), "{health:?}");
    assert_eq!(server.raw().keys("*"), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_refuses_writes_is_logged_once_and_again_when_it_takes_them() {
    let server = RedisServer::start();
    let (raw, address, locks) = (server.raw(), server.address(), server.manager());
    contend([&locks, &locks], "boleto:refused").await;
    // a snapshot can't replace a folder
    let folder: Vec<String> = raw.run(&["CONFIG", "GET", "dir"]);
    std::fs::create_dir_all(format!("{}/dump.rdb/taken", folder[1])).unwrap();
    raw.run::<()>(&["CONFIG", "SET", "save", "3600 1"]);
    raw.run::<()>(&["BGSAVE"]);
    let fails = || {
        raw.run::<String>(&["INFO", "persistence"])
            .contains("bgsave_status:err")
    };
    timing::until("saving fails", timing::timeout(), fails).await;
    let waiting = locks.clone();
    let waiting = tokio::spawn(async move {
        waiting
            .lock("boleto:refused")
            .wait(timing::timeout())
            .run(async || {})
            .await
    });
    timing::until("it is logged", timing::timeout(), || {
        !logs::outages_of(&address).is_empty()
    })
    .await;
    let health = locks.health().await.unwrap();
    assert!(
        matches!(health.findings[..], [Finding::LockFails { .. }]),
        "{health:?}"
    );
    raw.run::<()>(&["CONFIG", "SET", "save", ""]);
    waiting.await.unwrap().unwrap();
    let is_back = || {
        logs::notices_about(&address)
            .iter()
            .any(|line| line.contains("is back"))
    };
    timing::until("its end is logged", timing::timeout(), is_back).await;
    let logged = logs::outages_of(&address);
    assert!(
        matches!(&logged[..], [one] if one.contains("can't save")),
        "{logged:?}"
    );
}

/// Redis closes a connection with a subscription if too many replies wait for it.
#[tokio::test(flavor = "multi_thread")]
async fn many_large_results_at_once_stay_within_the_output_buffer() {
    const SIZE: usize = 100_000;
    let server =
        RedisServer::with(Settings::default().line("client-output-buffer-limit pubsub 3mb 0 0"));
    let locks = server
        .manager_builder()
        .lease(timing::long_lease())
        .wait(timing::timeout());
    let locks = locks
        .heartbeat(timing::millis(5_000))
        .direct(false)
        .build()
        .unwrap();
    let call = async |number: u32, size: usize| {
        let key = format!("boleto:large-{number}");
        let once = locks
            .lock(lockruntime::raw(&key))
            .once(timing::long_lease() * 10)
            .on_interrupted(lockruntime::OnInterrupted::Run);
        once.run(async || Ok::<_, ()>("x".repeat(size)))
            .await
            .unwrap()
            .unwrap()
    };
    for number in 0..100 {
        call(number, SIZE).await;
    }
    let raw = server.raw();
    // so that the server reads all requests together
    raw.run::<()>(&["CLIENT", "PAUSE", "50"]);
    let replays = futures_util::future::join_all((0..100).map(|number| call(number, 0))).await;
    assert!(
        replays
            .iter()
            .all(|done| done.replayed && done.value.len() == SIZE)
    );
    let folder: Vec<String> = raw.run(&["CONFIG", "GET", "dir"]);
    let log = std::fs::read_to_string(format!("{}/log", folder[1])).unwrap();
    assert!(!log.contains("output buffer limits"), "{log}");
}
