//! The release of a call with `once`, on each of its paths, when the server
//! refuses writes.

use std::time::Duration;

use lockruntime::{LockError, LockManager, distributed_lock};
use tests::calls::{connect, patient};
use tests::direct::warm;
use tests::lookups::Lookups;
use tests::{RedisServer, timing, wire};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const KEY: &str = "boleto:1";

#[distributed_lock(
    key = "boleto:1",
    once = "24h",
    on_interrupted = "run",
    fingerprint = "<amount>",
    wait = "1h",
    max_hold = "1h",
    manager = locks
)]
async fn pay(locks: &LockManager, amount: u32) -> Result<u32, LockError> {
    Ok(amount)
}

#[tokio::test]
async fn a_new_key_takes_the_fast_paths_and_a_replay_only_reads_its_result() {
    for is_direct in [false, true] {
        count_commands(is_direct).await;
    }
}

async fn count_commands(is_direct: bool) {
    let server = RedisServer::start();
    let locks = patient(server.manager_builder()).direct(is_direct);
    let locks = locks.build().unwrap();
    connect(&locks).await;
    if is_direct {
        warm(&locks, &server.raw()).await;
    }
    let monitor = server.monitor();
    let new_key =
        "get exists time set hset pexpireat zadd pexpireat set getrange exists zrem set hget del";
    for expected in [new_key, "get"] {
        let start = monitor.mark();
        assert_eq!(pay(&locks, 100).await.unwrap(), 100);
        let seen = monitor.since(start);
        let in_scripts = seen.iter().filter(|seen| seen.by_script);
        let commands: Vec<_> = in_scripts.map(|seen| seen.name()).collect();
        assert_eq!(commands.join(" "), expected);
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Release {
    Fast,
    Direct,
    /// `min_hold` makes the release take the general path.
    General,
    /// The lease has ended before the release.
    Late,
}

const RELEASES: [Release; 4] = [
    Release::Fast,
    Release::Direct,
    Release::General,
    Release::Late,
];

/// Pays, and runs the command `fault` during the hold. The manager repeats a refused release.
async fn pay_with_fault(server: &RedisServer, release: Release, fault: &[&str]) -> LockManager {
    let locks = server.manager();
    if release == Release::Direct {
        warm(&locks, &server.raw()).await;
    }
    let mut lock = locks.lock(KEY).lease(timing::long_lease());
    if release == Release::General {
        lock = lock.min_hold(timing::long_lease());
    }
    let paid = lock
        .once(DAY)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(async || {
            if release == Release::Late {
                server.raw().run::<()>(&["DEL", &wire::record(KEY)]);
            }
            server.raw().run::<()>(fault);
            Ok::<_, ()>(1)
        });
    assert_eq!(paid.await.unwrap().unwrap().value, 1, "{release:?}");
    locks
}

async fn assert_result_is_stored(server: &RedisServer, release: Release) {
    let raw = server.raw();
    let is_stored = || raw.has(&(wire::queue(KEY) + ":d"));
    timing::until(&format!("{release:?} stores"), timing::timeout(), is_stored).await;
    assert!(!raw.has(&(wire::queue(KEY) + ":m")), "{release:?}");
}

#[tokio::test]
async fn a_result_is_stored_although_the_memory_is_full() {
    for release in RELEASES {
        let server = RedisServer::start();
        let _locks = pay_with_fault(&server, release, &["CONFIG", "SET", "maxmemory", "1"]).await;
        assert_result_is_stored(&server, release).await;
        let errors: String = server.raw().run(&["INFO", "errorstats"]);
        assert!(!errors.contains("OOM"), "it took a second try: {errors}");
        let refused = server.raw().attempt::<()>(&["SET", "other", "1"]);
        assert_eq!(refused.unwrap_err().code(), Some("OOM"));
    }
}

#[tokio::test]
async fn a_refused_result_keeps_the_lock_and_the_mark() {
    for release in RELEASES {
        let server = RedisServer::start();
        let raw = server.raw();
        let _locks = pay_with_fault(&server, release, &["ACL", "SETUSER", "default", "-set"]).await;
        let was_refused = || !raw.run::<Vec<redis::Value>>(&["ACL", "LOG"]).is_empty();
        timing::until("the release is refused", timing::timeout(), was_refused).await;
        let is_locked = raw.has(&wire::record(KEY));
        assert_eq!(is_locked, release != Release::Late, "{release:?}");
        assert!(raw.has(&(wire::queue(KEY) + ":m")), "{release:?}");

        raw.run::<()>(&["ACL", "SETUSER", "default", "+set"]);
        assert_result_is_stored(&server, release).await;
    }
}

#[tokio::test]
async fn a_foreign_value_in_place_of_the_labels_is_never_deleted() {
    let labels = format!("{}:f", wire::queue(KEY));
    let plant = ["SET", &labels, "foreign"];
    let assert_intact = |server: &RedisServer| {
        assert_eq!(server.raw().run::<String>(&["GET", &labels]), "foreign");
        assert_eq!(server.raw().run::<i64>(&["PTTL", &labels]), -1);
    };
    for release in RELEASES {
        let server = RedisServer::start();
        let locks = pay_with_fault(&server, release, &plant).await;
        assert!(locks.result_ttl(KEY).await.unwrap().is_some());
        locks.forget_result(KEY).await.unwrap_err();
        assert_intact(&server);
    }
    let server = RedisServer::start();
    server.raw().run::<()>(&plant);
    pay(&server.manager(), 100).await.unwrap_err();
    assert_intact(&server);
}
