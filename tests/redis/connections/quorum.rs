//! The first lease on a quorum, and the first call on a new one.

use std::time::Duration;

use lockruntime::Finding;
use tests::fault::{Flow, Proxy};
use tests::masters::Masters;
use tests::wire::Verb;
use tests::{timing, wire};

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_has_its_full_lease_when_the_function_starts() {
    let (masters, key) = (Masters::start(3), "boleto:full-lease");
    let locks = masters.fragile_manager();
    masters.connect(&locks).await;
    let lock = locks.lock(key).lease(timing::long_lease());
    let held = lock.wait(timing::timeout()).acquire().await.unwrap();
    masters
        .proxies
        .iter()
        .for_each(|proxy| proxy.flow(Flow::Hold, Flow::Hold));
    let left = masters
        .servers
        .iter()
        .map(|server| server.raw().left(&wire::record(key)));
    assert!(
        left.filter(|left| *left > Some(timing::long_lease() / 2))
            .count()
            >= 2
    );
    timing::pass(timing::presence() * 5 / 4).await;
    assert!(held.is_held());
    masters.proxies.iter().for_each(Proxy::heal);
    held.release().await.unwrap();
}

/// Longer than a master of a new quorum may be without data by itself.
const SLOW: Duration = Duration::from_millis(1_300);

#[tokio::test(flavor = "multi_thread")]
async fn a_new_quorum_works_although_its_majority_is_slow_at_the_first_call() {
    let masters = Masters::start(5);
    for proxy in &masters.proxies[..3] {
        proxy.swallow_requests(|request| Verb::of(request) == Some(Verb::Acquire));
    }
    let locks = masters.fragile_manager();
    let first = locks.lock("boleto:slow-start").wait(timing::timeout());
    let heal = async {
        let raw = masters.servers[4].raw();
        let is_marked = || {
            raw.keys("*")
                .iter()
                .any(|key| key.ends_with(tests::tidy::MARKER))
        };
        timing::until("a fast master is asked", timing::timeout(), is_marked).await;
        timing::pass(SLOW).await;
        masters.proxies.iter().for_each(Proxy::heal);
    };
    tokio::join!(first.run(async {}), heal).0.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_reaches_a_minority_of_a_new_quorum_blocks_nobody() {
    let masters = Masters::start(5);
    masters.proxies[..3].iter().for_each(Proxy::black_hole);
    let far = masters.fragile_manager();
    far.lock("boleto:minority").try_acquire().await.unwrap_err();
    drop(far);
    timing::pass(SLOW).await;
    let near = masters.manager();
    near.lock("boleto:minority")
        .wait(timing::timeout())
        .run(async {})
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn health_names_a_dead_master_and_a_majority_that_does_not_count() {
    let mut masters = Masters::start(3);
    let locks = masters.manager();
    masters.connect(&locks).await;
    for server in &masters.servers[1..] {
        server.raw().run::<()>(&["FLUSHALL"]);
    }
    let health = locks.health().await.unwrap();
    let has_lost_data = |reason: &str| reason.contains("without its data");
    assert!(
        matches!(&health.findings[..], [Finding::LockFails { reason, .. }] if has_lost_data(reason)),
        "{health:?}"
    );
    masters.servers[2].kill();
    let (health, address) = (locks.health().await.unwrap(), masters.servers[2].address());
    assert!(
        matches!(&health.findings[0], Finding::MasterFails { reason, .. } if reason.contains(&address)),
        "{health:?}"
    );
}
