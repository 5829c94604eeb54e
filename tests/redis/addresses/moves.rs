//! The name in the URL leads to another master, while the old one still answers.

use lockruntime::{LockError, LockManager};
use tests::masters::redlock;
use tests::{RedisServer, calls, logs, timing, wire};

use super::{
    Site, builder, disconnect_clients, fail_over, locks_on, problems, promote, several_lookups,
};

/// Checks that the log has one line about the master at host 3, and `health` one finding.
async fn assert_reports_split(site: &Site, locks: &LockManager) {
    let other = format!("now leads to another master, 127.0.0.3:{}", site.port);
    for lines in [site.warnings(), problems(locks).await] {
        assert!(
            matches!(&*lines, [line] if line.contains(&other) && line.contains("guide::recovery")),
            "{lines:?}"
        );
    }
}

/// Returns a manager that has just warned of a promoted replica, its own server, and that replica.
async fn start_split(site: &Site) -> (LockManager, RedisServer, RedisServer) {
    let old = site.start(2);
    let locks = site.manager();
    calls::connect(&locks).await;
    let new = site.start_replica(3);
    promote(&new);
    site.name.point(&[3]);
    site.until_warned().await;
    (locks, old, new)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_redis_stays_away_from_its_promoted_replica_and_keeps_all_locks() {
    let site = Site::new();
    let old = site.start(2);
    let locks = site.manager();
    let copied = locks.lock("boleto:copied").acquire().await.unwrap();
    let new = site.start_replica(3);
    promote(&new);
    let missed = locks.lock("boleto:missed").acquire().await.unwrap();
    site.name.point(&[3]);
    site.until_warned().await;
    assert!(locks_on(&locks, &old).await);
    copied.release().await.unwrap();
    missed.release().await.unwrap();
    assert_reports_split(&site, &locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_wrong_answer_leaves_no_trace() {
    let site = Site::new();
    let old = site.start(2);
    let locks = site.manager();
    calls::connect(&locks).await;
    let copy = site.start_replica(3);
    promote(&copy);
    site.name.answer_in_turn(&[&[3], &[2]]);
    site.name.until_handled(2).await;
    assert!(locks_on(&locks, &old).await);
    assert_eq!(problems(&locks).await, [""; 0]);
    disconnect_clients(&old);
    assert!(locks_on(&locks, &old).await, "when it reconnects");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_reconnects_by_name_when_its_master_stops() {
    let site = Site::new();
    let (locks, mut old, new) = start_split(&site).await;
    old.kill();
    assert!(locks_on(&locks, &new).await);
    assert_eq!(problems(&locks).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_finding_ends_when_the_other_master_becomes_a_replica() {
    let site = Site::new();
    let (locks, old, new) = start_split(&site).await;
    site.replicate(&new, 2);
    site.name.until_handled(3).await;
    assert_eq!(problems(&locks).await, [""; 0]);
    assert!(locks_on(&locks, &old).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_finding_outlasts_two_failed_comparisons_and_ends_with_the_third() {
    let site = Site::new();
    let (locks, old, mut new) = start_split(&site).await;
    new.kill();
    // The first, the third and the seventh answer from now are checked.
    site.name.until_handled(3).await;
    assert_reports_split(&site, &locks).await;
    site.name.until_handled(3).await;
    assert_eq!(problems(&locks).await, [""; 0]);
    assert!(locks_on(&locks, &old).await);
    let causes = logs::details_about(&site.address());
    assert!(causes.len() >= 3, "{causes:?}");
    assert!(
        causes.iter().all(|line| line.contains("refused")),
        "{causes:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_refuses_writes_without_its_promoted_replica_causes_a_warning() {
    let site = Site::new();
    let old = site.start(2);
    let locks = site.manager();
    calls::connect(&locks).await;
    let new = site.start_replica(3);
    let requires_replica = ["CONFIG", "SET", "min-replicas-to-write", "1"];
    old.raw().run::<()>(&requires_replica);
    promote(&new);
    site.name.point(&[3]);
    site.until_warned().await;
    let warnings = site.warnings();
    assert!(warnings[0].contains("127.0.0.3"), "{warnings:?}");
    let findings = format!("{:?}", locks.health().await.unwrap().findings);
    assert!(findings.contains("127.0.0.3"), "{findings}");
    let call = locks.lock("boleto:refused").try_acquire().await.map(drop);
    let Err(error @ LockError::Backend { .. }) = call else {
        panic!("{call:?}");
    };
    let advice = "rule out that one was promoted";
    assert!(format!("{error:#}").contains(advice), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_is_checked_again_with_a_backoff_until_it_is_promoted() {
    let site = Site::new();
    let old = site.start(2);
    let locks = site.manager();
    calls::connect(&locks).await;
    let new = site.start_replica(3);
    let raw = new.raw();
    let before = raw.calls("hello");
    site.name.point(&[3]);
    // The first, the second and the fourth answer are checked.
    site.name.until_handled(5).await;
    assert!((1..=3).contains(&(raw.calls("hello") - before)));
    assert!(locks_on(&locks, &old).await);
    assert_eq!(site.warnings(), [""; 0]);
    promote(&new);
    site.until_warned().await;
    assert!(locks_on(&locks, &old).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_stays_away_from_any_other_master_and_warns_once_a_minute() {
    let site = Site::new();
    let old = site.start(2);
    let other = site.start(3);
    let locks = site.manager();
    calls::connect(&locks).await;
    site.name.point(&[3]);
    site.name.until_handled(3).await;
    assert!(locks_on(&locks, &old).await);
    for lines in [site.warnings(), problems(&locks).await] {
        let is_right = |line: &String| line.contains("new instances lock elsewhere");
        assert!(matches!(&*lines, [line] if is_right(line)), "{lines:?}");
    }
    assert_eq!(other.raw().keys("*"), [""; 0]);
    let has_repeated = || site.warnings().len() == 2;
    timing::until("it warns again", several_lookups(), has_repeated).await;
    site.name.point(&[2]);
    site.name.until_handled(1).await;
    // The checks leave none of their keys, which are empty.
    let raw = old.raw();
    let is_empty = |key: &String| raw.run::<Option<String>>(&["GET", key]).as_deref() == Some("");
    assert!(!raw.keys("*trial*:n").iter().any(is_empty));
    assert_eq!(problems(&locks).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_that_alternates_between_two_masters_moves_nothing_and_floods_no_log() {
    let site = Site::new();
    let old = site.start(2);
    let _other = site.start(3);
    let locks = site.manager();
    calls::connect(&locks).await;
    site.name.rotate(&[&[3], &[2]]);
    site.name.until_handled(3).await;
    assert!(locks_on(&locks, &old).await);
    assert_eq!(site.warnings().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_stays_with_its_master_even_if_the_name_leads_to_a_promoted_replica() {
    let site = Site::new();
    let servers = [site.start(2), RedisServer::start(), RedisServer::start()];
    let hosts = [site.address(), servers[1].address(), servers[2].address()];
    let locks = builder(&redlock("", &hosts)).build().unwrap();
    timing::until_async("all masters count", || async {
        locks.health().await.is_ok_and(|health| health.is_sound())
    })
    .await;
    let new = site.start_replica(3);
    promote(&new);
    site.name.point(&[3]);
    let has_warned = || {
        site.warnings()
            .iter()
            .any(|line| line.contains("elsewhere"))
    };
    timing::until("it warns", several_lookups(), has_warned).await;
    let _held = locks.lock("boleto:quorum").acquire().await.unwrap();
    let record = wire::record("boleto:quorum");
    let old = servers[0].raw();
    timing::until("it has voted", timing::timeout(), || old.has(&record)).await;
    assert!(!new.raw().has(&record));
    let problems = problems(&locks).await;
    assert!(
        problems.iter().any(|it| it.contains("elsewhere")),
        "{problems:?}"
    );
}

/// Its readiness probe would otherwise fail for good, because no call meets the refused write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_manager_follows_a_failover_in_silence() {
    let site = Site::new();
    let old = site.start(2);
    let locks = site.manager();
    calls::connect(&locks).await;
    let _new = site.start_replica(3);
    fail_over(&old).await;
    site.name.point(&[3]);
    site.name.until_handled(1).await;
    assert_eq!(problems(&locks).await, [""; 0]);
    assert_eq!(site.warnings(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_manager_follows_a_failover_of_a_quorums_master_in_silence() {
    let site = Site::new();
    let servers = [site.start(2), RedisServer::start(), RedisServer::start()];
    let hosts = [site.address(), servers[1].address(), servers[2].address()];
    let locks = builder(&redlock("", &hosts)).build().unwrap();
    timing::until_async("all masters count", || async {
        locks.health().await.is_ok_and(|health| health.is_sound())
    })
    .await;
    let new = site.start_replica(3);
    fail_over(&servers[0]).await;
    site.name.point(&[3]);
    let raw = new.raw();
    let has_subscribed = || raw.calls("subscribe") > 0;
    timing::until("it reconnects", several_lookups(), has_subscribed).await;
    assert_eq!(site.warnings(), [""; 0]);
}
