//! Tests a user with exactly the documented rights, and users that lack one of them.

use std::collections::{HashMap, HashSet};

use lockruntime::{Finding, LockError, LockManager};
use tests::calls::{hand_off, patient};
use tests::server::{Settings, documented_rights, lock_url, manager_builder};
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, logs, tidy, timing};

use super::contend;

fn rights() -> Vec<String> {
    documented_rights(APP, ENVIRONMENT)
}

fn server(rights: &[String]) -> RedisServer {
    let rights = rights.join(" ");
    RedisServer::with(Settings::default().line(&format!("user locks on >password {rights}")))
}

fn url(server: &RedisServer) -> String {
    lock_url("locks:password@", &server.address())
}

fn manager(server: &RedisServer) -> LockManager {
    manager_builder(&url(server)).build().unwrap()
}

/// The documented ACL line is enough to queue, renew, release, refuse and inspect, with both protocols.
#[tokio::test(flavor = "multi_thread")]
async fn the_documented_line_is_enough() {
    let server = server(&rights());
    let resp2 = manager_builder(&format!("{}&protocol=2", url(&server)))
        .build()
        .unwrap();
    let locks = manager(&server);
    contend([&locks, &resp2], "boleto:least").await;
    let guard = locks.lock("boleto:least").acquire().await.unwrap();
    let busy = resp2.lock("boleto:least").try_acquire().await.unwrap_err();
    assert!(busy.is_busy(), "{busy}");
    assert!(locks.snapshot("boleto:least").await.unwrap().held.is_some());
    guard.release().await.unwrap();
    let health = locks.health().await.unwrap();
    assert!(
        matches!(&health.findings[..], [Finding::Unchecked { right, .. }] if right == "+info"),
        "{health:?}"
    );
    assert!(health.is_sound());
    let log: Vec<HashMap<String, redis::Value>> = server.raw().run(&["ACL", "LOG"]);
    let refused: HashSet<String> = (log.into_iter())
        .map(|entry| redis::from_redis_value(entry["object"].clone()).unwrap())
        .collect();
    // the second connection of RESP2 is checked with PING, and a refusal is a reply too
    let optional = |command: &String| ["info", "ping"].contains(&command.as_str());
    assert!(
        refused.contains("info") && refused.iter().all(optional),
        "{refused:?}"
    );
    tidy::end(&server, "boleto:least", timing::lease(), 0).await;
}

/// Acquiring a free lock needs no `DEL`, so only the manager's own check can refuse this call.
#[tokio::test(flavor = "multi_thread")]
async fn a_user_that_cannot_release_gets_no_lock() {
    let server = server(&rights());
    server.raw().run::<()>(&["ACL", "SETUSER", "locks", "-del"]);
    let locks = patient(manager_builder(&url(&server))).build().unwrap();
    let mut has_run = false;
    let call = locks.lock("boleto:no-del").run(async || has_run = true);
    let outcome = timing::soon("the call returns", call).await;
    assert!(!has_run, "it ran under a lock that it can't release");
    assert!(
        matches!(&outcome, Err(LockError::Backend { source, .. }) if source.kind() == lockruntime::BackendErrorKind::Permission),
        "{outcome:?}"
    );
    assert_eq!(tidy::left_behind(&server.raw()), Vec::<String>::new());
}

/// If a right is missing, both modes fail with an error that names it, and no body runs. The health check reports it too. Calls succeed
/// once the user has the right.
#[tokio::test(flavor = "multi_thread")]
async fn each_missing_right_is_named_before_a_body_runs() {
    let all = rights();
    let optional = ["+publish", "+subscribe"];
    let mut seen = 0;
    let server = server(&all);
    let raw = server.raw();
    for right in all
        .iter()
        .filter(|right| right.starts_with('+') && !optional.contains(&right.as_str()))
    {
        let taken = format!("-{}", right.trim_start_matches('+'));
        raw.run::<()>(&["ACL", "SETUSER", "locks", &taken]);
        missing(&server, right).await;
        raw.run::<()>(&["ACL", "SETUSER", "locks", right]);
        seen += 1;
    }
    assert!(seen > 15, "{seen}");
    for pattern in all.iter().filter(|right| right.starts_with('~')) {
        let other = all
            .iter()
            .find(|right| right.starts_with('~') && right != &pattern)
            .unwrap();
        raw.run::<()>(&["ACL", "SETUSER", "locks", "resetkeys", other]);
        missing(&server, pattern).await;
        raw.run::<()>(&["ACL", "SETUSER", "locks", pattern]);
    }
    let locks = manager(&server);
    contend([&locks, &locks], "boleto:again").await;
    tidy::gone(&server).await;
}

async fn missing(server: &RedisServer, right: &str) {
    let locks = manager(server);
    for mode in ["reject", "queue"] {
        let lock = locks.lock("boleto:poor");
        let error = match mode {
            "reject" => lock.try_acquire().await.map(drop).unwrap_err(),
            _ => {
                let body = async { panic!("a body ran without {right}") };
                let run = lock.run::<_>(async || {
                    let () = body.await;
                });
                timing::soon("it gives up", run).await.unwrap_err()
            }
        };
        assert!(
            matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::Permission),
            "{right}: {error:?}"
        );
        assert!(!error.is_safe_to_retry());
        let message = format!("{error:#}");
        let named = message
            .split("lacks the ACL permissions ")
            .nth(1)
            .unwrap_or_default();
        let named = named.split(';').next().unwrap_or_default();
        assert!(named.contains(right), "{right} isn't named: {message}");
        assert!(message.contains(&server.address()), "{message}");
    }
    let health = locks.health().await.unwrap();
    assert!(
        matches!(&health.findings[..], [Finding::MissingRights { .. }]),
        "{health:?}"
    );
    assert!(!health.is_sound() && health.findings[0].is_fatal());
    assert_eq!(tidy::left_behind(&server.raw()), Vec::<String>::new());
}

/// If a missing right is granted while the manager runs, the next call succeeds.
#[tokio::test(flavor = "multi_thread")]
async fn a_right_that_is_granted_later_is_enough() {
    let server = server(&rights());
    let raw = server.raw();
    raw.run::<()>(&["ACL", "SETUSER", "locks", "-hset"]);
    let locks = manager(&server);
    locks.lock("boleto:later").try_acquire().await.unwrap_err();
    raw.run::<()>(&["ACL", "SETUSER", "locks", "+hset"]);
    timing::soon("the right counts", async {
        loop {
            match locks.lock("boleto:later").try_acquire().await {
                Ok(guard) => return guard.release().await.unwrap(),
                Err(error) => assert!(matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::Permission), "{error}"),
            }
        }
    })
    .await;
    let warnings = logs::warnings_about(&[&server.address()]);
    assert_eq!(warnings.len(), 1, "logged once: {warnings:?}");
    tidy::gone(&server).await;
}

/// Without rights to the channel or its commands, waiters get the lock through heartbeats, still in order. Each manager warns once.
#[tokio::test(flavor = "multi_thread")]
async fn without_channel_rights_waiters_use_heartbeats() {
    let wake = format!("&lib_lock_wake:{APP}:{ENVIRONMENT}:*");
    for (rule, named) in [
        ("resetchannels", wake.as_str()),
        ("-subscribe", "+subscribe"),
        ("-publish", "+publish"),
    ] {
        for protocol in [2, 3] {
            let server = server(&rights());
            server.raw().run::<()>(&["ACL", "SETUSER", "locks", rule]);
            let url = format!("{}&protocol={protocol}", url(&server));
            let [one, two] = [(), ()].map(|()| manager_builder(&url).build().unwrap());
            if protocol == 3 && rule == "resetchannels" {
                contend([&one, &two], "boleto:heartbeats").await;
            }
            let health = one.health().await.unwrap();
            let missing = health
                .findings
                .iter()
                .find_map(|finding| {
                    let Finding::NoHandoffMessages { rights, .. } = finding else {
                        return None;
                    };
                    Some(rights.clone())
                })
                .unwrap_or_else(|| panic!("{rule}, {protocol}: {health:?}"));
            assert_eq!(missing, [named], "{rule}, {protocol}");
            // the waiter finds its lock with the next heartbeat
            hand_off([&one, &two], "boleto:heartbeats", 2).await;
            assert!(two.health().await.is_ok());
            tidy::end(&server, "boleto:heartbeats", timing::lease(), 2).await;
        }
    }
}

/// RESP2's second connection is checked with `PING`. A permission error also proves that the connection is alive. A user with the
/// right to `PING`, but no right to the channel, gets the same result.
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_second_connection_stays() {
    tokio::join!(idle("-ping"), idle("+ping"), idle("resetchannels"));
}

async fn idle(rule: &str) {
    let server = server(&rights());
    let raw = server.raw();
    raw.run::<()>(&["ACL", "SETUSER", "locks", rule]);
    let locks = patient(manager_builder(&format!("{}&protocol=2", url(&server))))
        .build()
        .unwrap();
    locks.health().await.unwrap();
    let ids = || -> Vec<String> {
        let list: String = raw.run(&["CLIENT", "LIST"]);
        list.lines()
            .filter(|line| line.contains("user=locks"))
            .filter_map(|line| line.split(' ').next())
            .map(str::to_owned)
            .collect()
    };
    let tried = "the connection that tried INFO is closed";
    timing::until(tried, timing::timeout(), || ids().len() == 2).await;
    let before = ids();
    // the library checks every five seconds, whatever the tests' scale
    timing::pass(std::time::Duration::from_millis(5_500)).await;
    assert_eq!(ids(), before, "{rule}: it was replaced");
    if rule != "resetchannels" {
        hand_off([&locks, &locks], "boleto:idle", 8).await;
    }
    drop(locks);
    timing::until("its connections end", timing::timeout(), || {
        ids().is_empty()
    })
    .await;
}
