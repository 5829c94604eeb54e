//! The first lease on a quorum, the first call on a new one, and the checks of its masters.

use std::time::Duration;

use lockruntime::{Finding, LockManager};
use tests::fault::{Flow, Proxy};
use tests::lockctl::lockctl;
use tests::masters::{Masters, redlock};
use tests::server::Settings;
use tests::wire::Verb;
use tests::{RedisServer, timing, wire};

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
    tokio::join!(first.run(async || {}), heal).0.unwrap();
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
        .run(async || {})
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

#[tokio::test(flavor = "multi_thread")]
async fn doctor_leaves_no_trace_on_a_minority_of_a_new_quorum() {
    let masters = Masters::start(3);
    masters.proxies[1..].iter().for_each(Proxy::refuse);
    let output = lockctl(&masters.proxied_url(), &["doctor"]);
    assert!(
        output.out.contains("a test lock was acquired"),
        "{output:?}"
    );
    assert!(!output.out.contains("rejoins"), "{output:?}");
    assert_eq!(masters.servers[0].raw().keys("lib_*"), [""; 0]);
}

/// The masters that `health` names because they don't count yet.
async fn list_left_out(masters: &Masters, locks: &LockManager) -> Vec<usize> {
    let findings = locks.health().await.unwrap().findings;
    let is_named = |master: &usize| {
        let name = format!(
            "{}: this master has restarted",
            masters.servers[*master].address()
        );
        let mut texts = findings.iter().map(Finding::to_string);
        texts.any(|text| text.contains(&name) && text.contains("rejoins the quorum in"))
    };
    (0..masters.servers.len()).filter(is_named).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn health_names_every_master_that_does_not_count() {
    let masters = Masters::start(5);
    masters.connect(&masters.manager()).await;
    for count in 1..=4 {
        masters.servers[count].raw().run::<()>(&["FLUSHALL"]);
        let locks = masters.manager();
        let flushed: Vec<_> = (1..=count).collect();
        assert_eq!(list_left_out(&masters, &locks).await, flushed);
        let findings = locks.health().await.unwrap().findings;
        assert_eq!(findings.iter().any(Finding::is_fatal), count > 2);
    }
}

/// Follows the steps in `backends/quorum.md`, with and without a snapshot. The masters' clocks are
/// set ahead instead of waiting for a minute.
#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_that_follows_doctor_fails_no_call() {
    let mut masters = Masters::with((0..3).map(|_| Settings::default().own_clock()));
    let apps = [masters.url(), masters.url().replace("app=", "app=idle-")];
    let managers = apps.clone().map(|url| LockManager::from_url(&url).unwrap());
    for locks in &managers {
        masters.connect(locks).await;
    }
    let list_waiting = |url: &str| -> Vec<usize> {
        let json = lockctl(url, &["doctor", "--json"]).json();
        let servers = json["servers"].as_array().unwrap().iter().enumerate();
        let waiting = servers.filter(|(_, server)| {
            let mut checks = server["checks"].as_array().unwrap().iter();
            let check = checks.find(|check| check["topic"] == "quorum");
            check
                .inspect(|check| assert_eq!(check["state"], "warning"))
                .is_some()
        });
        waiting.map(|(master, _)| master).collect()
    };
    let mut tokens = Vec::new();
    let mut pay = async || {
        let lock = managers[0].lock("boleto:rolling").wait(timing::timeout());
        let guard = lock.acquire().await.unwrap();
        tokens.push(guard.fencing_token());
        guard.release().await.unwrap();
    };
    let mut ahead = Duration::ZERO;
    for (master, has_snapshot) in [true, false, true].into_iter().enumerate() {
        if has_snapshot {
            masters.servers[master].raw().run::<()>(&["SAVE"]);
        }
        masters.servers[master].kill();
        pay().await;
        masters.servers[master].restart();
        for url in &apps {
            assert_eq!(list_waiting(url), [master]);
        }
        let is_named = async || list_left_out(&masters, &managers[0]).await == [master];
        timing::until_async("the running process names it too", is_named).await;
        pay().await;

        ahead += Duration::from_secs(63);
        for server in &masters.servers {
            server.set_clock_ahead(ahead);
        }
        for url in &apps {
            assert_eq!(list_waiting(url), [0; 0]);
        }
    }
    pay().await;
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    let idle = managers[1].lock("boleto:rolling").wait(timing::timeout());
    idle.run(async || {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn health_is_only_fatal_without_a_working_majority() {
    let replica = ["REPLICAOF", "127.0.0.1", "1"];
    let no_writes = ["ACL", "SETUSER", "default", "-set"];
    for fault in [&replica[..], &no_writes] {
        let masters = Masters::start(3);
        let running = masters.manager();
        masters.connect(&running).await;
        masters.servers[2].raw().run::<()>(fault);
        for locks in [&running, &masters.manager()] {
            let findings = locks.health().await.unwrap().findings;
            let address = masters.servers[2].address();
            assert!(
                matches!(&findings[..], [Finding::MasterFails { reason, .. }] if reason.contains(&address)),
                "{fault:?}: {findings:?}"
            );
        }
        masters.servers[1].raw().run::<()>(fault);
        for locks in [&running, &masters.manager()] {
            if let Ok(health) = locks.health().await {
                assert!(health.findings.iter().any(Finding::is_fatal), "{health:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn health_and_doctor_name_two_addresses_of_one_server() {
    let masters = Masters::start(3);
    masters.connect(&masters.manager()).await;
    let mut hosts: Vec<_> = masters.servers.iter().map(RedisServer::address).collect();
    hosts[2] = masters.proxies[0].address();
    let url = redlock("", &hosts);
    let problem = format!("{} and {} are the same server", hosts[0], hosts[2]);

    let health = LockManager::from_url(&url).unwrap().health().await.unwrap();
    let is_named = |finding: &Finding| finding.to_string().contains(&problem);
    assert!(health.findings.iter().any(is_named), "{health:?}");
    assert!(!health.findings.iter().any(Finding::is_fatal), "{health:?}");
    let json = lockctl(&url, &["doctor", "--json"]).json();
    let mut checks = json["servers"][2]["checks"].as_array().unwrap().iter();
    let check = checks.find(|check| check["topic"] == "quorum").unwrap();
    assert_eq!(check["state"], "warning");
    assert!(check.to_string().contains(&problem), "{check}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_hides_its_restarts_has_no_vote() {
    let masters = Masters::start(3);
    masters.connect(&masters.manager()).await;
    let raw = masters.servers[1].raw();
    raw.run::<()>(&["ACL", "SETUSER", "default", "-info"]);
    masters.proxies[2].replace_in_replies("run_id:", "hidden:");
    let locks = masters.fragile_manager();
    let error = locks.lock("hidden").try_acquire().await.unwrap_err();
    let cause = std::error::Error::source(&error).unwrap().to_string();
    assert!(
        cause.contains("+info") || cause.contains("run_id"),
        "{cause}"
    );

    let servers = format!("{:?}", locks.server_info().await.unwrap());
    assert!(servers.contains("permissions +info"), "{servers}");
    assert!(servers.contains("INFO with run_id"), "{servers}");
    let alone = masters.servers[2].manager_at(&masters.proxies[2].address());
    assert_eq!(alone.health().await.unwrap().findings, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_with_an_append_only_file_waits_after_a_restart() {
    let mut masters = Masters::with([(); 3].map(|()| Settings::default().append_only()));
    masters.connect(&masters.manager()).await;
    for server in &mut masters.servers[1..] {
        server.kill();
        server.restart();
    }
    let builder = tests::server::manager_builder(&masters.url());
    let locks = builder.build().unwrap();
    let is_waiting = || async {
        let error = locks.lock("restarted").try_acquire().await.unwrap_err();
        format!("{error:?}").contains("rejoins the quorum")
    };
    timing::until_async("the masters say that they wait", is_waiting).await;
}
