//! A cluster: its slots, its redirections, and a master that is unreachable.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use lockruntime::{LockGuard, LockManager};
use tests::calls::{hand_off, patient};
use tests::server::{Monitor, Raw, Seen, manager_builder};
use tests::topology::{Cluster, Network, Topology};
use tests::wire::ENVIRONMENT;
use tests::{RedisServer, tidy, timing, wire};
use tokio::task::JoinSet;

/// The checks at the end of a test with its own cluster.
async fn end(cluster: &Cluster, id: &str, warnings: usize) {
    let (masters, lease) = (cluster.masters(), timing::lease());
    tidy::end_of_environment(&masters, ENVIRONMENT, &[id], lease, warnings).await;
}

/// One of three masters is unreachable for two leases. Locks on the other masters are kept, and functions with locks on this one are
/// stopped before their leases end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreachable_master_does_not_delay_the_renewals_on_others() {
    let count = timing::times(60, 300);
    let lease = timing::millis(1_500);
    let cluster = Cluster::start();
    let network = Network::to_cluster(&cluster);
    let locks = manager_builder(&network.url()).build().unwrap();
    tests::calls::connect(&locks).await;
    let blocked = cluster.master_of("boleto:one-unreachable");
    let mut guards: Vec<(LockGuard, bool)> = Vec::new();
    for number in 0..count {
        let key = format!("boleto:one-unreachable:{number}");
        let guard = locks
            .lock(lockruntime::raw(&key))
            .lease(lease)
            .acquire()
            .await
            .unwrap();
        guards.push((guard, cluster.master_of(&key) == blocked));
    }
    let theirs = guards.iter().filter(|(_, theirs)| *theirs).count();
    assert!(theirs > 0 && theirs < count);
    network.proxies.get(blocked).unwrap().black_hole();
    let start = Instant::now();
    while start.elapsed() < lease * 2 {
        for (guard, theirs) in &guards {
            assert!(
                *theirs || guard.is_held(),
                "starved after {:?}",
                start.elapsed()
            );
            assert!(!theirs || start.elapsed() < lease || !guard.is_held());
        }
        timing::pass(timing::tick()).await;
    }
    network.proxies.get(blocked).unwrap().heal();
    for (guard, theirs) in guards {
        assert_eq!(guard.is_held(), !theirs);
        if !theirs {
            guard.release().await.unwrap();
        }
    }
    let again = locks
        .lock("boleto:one-unreachable")
        .wait(timing::timeout())
        .acquire();
    let again = timing::soon("it is back", again).await.unwrap();
    again.release().await.unwrap();
    timing::soon("it shuts down", locks.shutdown(timing::timeout())).await;
    end(&cluster, "boleto:one-unreachable", theirs).await;
}

fn odd_names() -> Vec<String> {
    let mut names: Vec<_> = [
        "{",
        "}",
        "{}",
        "{a}b",
        "}{",
        "a{b}c{d}",
        "a\nb",
        "a\0b",
        "\u{1f512}",
        "\u{5de}\u{5e4}\u{5ea}\u{5d7}",
    ]
    .map(|name| format!("boleto:odd-names:{name}"))
    .into();
    names.push(format!("boleto:odd-names:{}", " ".repeat(1_024)));
    names
}

/// Acquires, renews and inspects a lock, and hands it off to three waiters.
async fn lifecycle(locks: LockManager, key: String) {
    let lease = timing::lease();
    let guard = locks
        .lock(lockruntime::raw(&key))
        .lease(lease)
        .acquire()
        .await
        .unwrap();
    let seen = locks
        .snapshot(lockruntime::raw(&key))
        .await
        .unwrap()
        .held
        .unwrap();
    assert_eq!(seen.token, guard.fencing_token());
    timing::pass(lease * 3 / 2).await;
    assert!(guard.is_held(), "{key:?}");
    guard.extend(timing::long_lease()).await.unwrap();
    let mut waiters = JoinSet::new();
    for number in 1..=3 {
        waiters.spawn({
            let (locks, key) = (locks.clone(), key.clone());
            async move {
                let guard = locks.lock(lockruntime::raw(&key)).acquire().await.unwrap();
                guard.release().await.unwrap();
            }
        });
        let (locks, key) = (&locks, &key);
        timing::until_async("it waits", || async move {
            locks
                .snapshot(lockruntime::raw(key))
                .await
                .unwrap()
                .waiting
                .len()
                == number
        })
        .await;
    }
    guard.release().await.unwrap();
    timing::soon("all had their turn", waiters.join_all()).await;
    let refused = locks
        .lock(lockruntime::raw(&key))
        .try_acquire()
        .await
        .unwrap();
    refused.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_may_have_braces_and_control_characters() {
    let cluster = Cluster::start();
    let locks = cluster.manager();
    let mut lives = JoinSet::new();
    for name in odd_names() {
        lives.spawn(lifecycle(locks.clone(), name));
    }
    timing::soon("all lived", lives.join_all()).await;
    let masters = cluster.masters();
    for name in odd_names() {
        let guard = locks.lock(lockruntime::raw(&name)).acquire().await.unwrap();
        let key = wire::record(guard.key().as_str());
        // only the slot's master replies
        let get = |raw: &Raw| raw.attempt::<String>(&["GET", &key]).ok();
        let record = masters.iter().find_map(get).unwrap();
        let record: serde_json::Value = serde_json::from_str(&record).unwrap();
        assert_eq!(record["key"], key.as_str());
        guard.release().await.unwrap();
    }
    end(&cluster, "boleto:odd-names", 0).await;
}

/// The keys that a call of a script declares.
fn declared(seen: &Seen) -> Option<Vec<&str>> {
    if seen.by_script || !["eval", "evalsha"].contains(&seen.name()) {
        return None;
    }
    let count: usize = seen.words.get(2)?.parse().ok()?;
    let keys = seen.words.get(3..3 + count)?;
    Some(keys.iter().map(String::as_str).collect())
}

/// For all operations, the keys of a call are in one slot, and no script uses a key that its call didn't declare.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_declares_all_its_keys_and_they_are_in_one_slot() {
    let cluster = Cluster::start();
    let masters: Vec<&RedisServer> = cluster.servers().iter().take(3).collect();
    let monitors: Vec<Monitor> = masters.iter().map(|master| master.monitor()).collect();
    let marks: Vec<_> = monitors.iter().map(Monitor::mark).collect();
    let locks = cluster.manager();
    let mut lives = JoinSet::new();
    for number in 0..6 {
        lives.spawn(lifecycle(
            locks.clone(),
            format!("boleto:one-slot:{number}"),
        ));
    }
    timing::soon("all lived", lives.join_all()).await;
    let waits = locks.lock("boleto:one-slot").acquire().await.unwrap();
    let late = locks
        .lock("boleto:one-slot")
        .wait(timing::millis(200))
        .acquire();
    late.await.map(drop).unwrap_err();
    waits.release().await.unwrap();
    let raw = masters.first().unwrap().raw();
    let mut calls = 0;
    for (monitor, mark) in monitors.iter().zip(marks) {
        let mut keys: Vec<String> = Vec::new();
        for seen in monitor.since(mark) {
            if let Some(declares) = declared(&seen) {
                let slots: BTreeSet<u16> = declares
                    .iter()
                    .map(|key| raw.run(&["CLUSTER", "KEYSLOT", key]))
                    .collect();
                assert_eq!(slots.len(), 1, "{seen:?}");
                keys = declares.iter().map(|key| (*key).to_owned()).collect();
                calls += 1;
            } else if seen.by_script && seen.name() != "publish" {
                for word in seen.words.iter().skip(1) {
                    let is_key = ["lib_lock:", "lib_mutex_queue:"]
                        .iter()
                        .any(|prefix| word.starts_with(prefix));
                    assert!(!is_key || keys.contains(word), "{seen:?} of {keys:?}");
                }
            }
        }
    }
    assert!(calls > 60, "only {calls}");
    end(&cluster, "boleto:one-slot", 0).await;
}

/// Scripts only use the keys in `KEYS`. `keys.lua` completes them if a request names fewer, which it never does on a cluster.
#[test]
fn no_script_knows_the_name_of_a_key() {
    let folder = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../lockruntime/src/backend/redis/scripts"
    );
    let mut folders = vec![std::path::PathBuf::from(folder)];
    let (mut scripts, mut calls) = (0, 0);
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            scripts += 1;
            let text = std::fs::read_to_string(&path).unwrap();
            let code: Vec<_> = text
                .lines()
                .map(|line| line.split("--").next().unwrap())
                .collect();
            let code = code.join("\n");
            assert!(!code.contains("lib_"), "{path:?} knows a key's name");
            for call in code.split("call('").skip(1) {
                let (command, rest) = call.split_once('\'').unwrap();
                let touched = rest.trim_start_matches(',').trim_start();
                let touched: String = touched
                    .chars()
                    .take_while(|c| c.is_alphanumeric() || "[]_".contains(*c))
                    .collect();
                if !["TIME", "PUBLISH"].contains(&command) {
                    calls += 1;
                    assert!(
                        touched.len() == 1
                            || touched.starts_with("KEYS[")
                            || ["key", "counter", "unpack"].contains(&&*touched),
                        "{path:?}: {command} {touched}"
                    );
                }
            }
        }
    }
    assert!(
        scripts > 10 && calls > 40,
        "{scripts} scripts, {calls} calls"
    );
}

/// Each master is replaced in turn, while the map of slots can't be read for two seconds. Calls don't follow more redirections than
/// necessary.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_without_a_map_of_slots_causes_few_redirections() {
    let (holders, waiters) = (timing::times(10, 50), timing::times(20, 100));
    let cluster = Cluster::start();
    let network = Network::to_cluster(&cluster);
    // the first release follows a failover at once, and may need a new connection
    let builder = manager_builder(&network.url()).release_timeout(timing::timeout());
    let locks = builder.build().unwrap();
    tests::calls::connect(&locks).await;
    let lease = timing::millis(6_000);
    let mut guards = BTreeMap::new();
    for number in 0..holders {
        let key = format!("boleto:few-redirections:{number}");
        let guard = locks
            .lock(lockruntime::raw(&key))
            .lease(lease)
            .acquire()
            .await
            .unwrap();
        guards.insert(key, guard);
    }
    let keys: Vec<_> = guards.keys().cloned().collect();
    let mut waiting = JoinSet::new();
    for key in keys.iter().cycle().take(waiters) {
        let (locks, key) = (locks.clone(), key.clone());
        waiting.spawn(async move {
            let guard = locks
                .lock(lockruntime::raw(&key))
                .lease(lease)
                .acquire()
                .await
                .unwrap();
            guard.release().await.unwrap();
        });
    }
    let processed = |cluster: &Cluster| -> u64 {
        let evals = ["evalsha", "eval"].map(|name| {
            let servers = cluster.servers().iter();
            servers.map(|server| server.raw().calls(name)).sum::<u64>()
        });
        evals.iter().sum()
    };
    let second = timing::millis(1_000);
    timing::pass(second).await;
    let before = processed(&cluster);
    timing::pass(second * 2).await;
    let normal = processed(&cluster) - before;
    for master in 0..3 {
        let traps = network.proxies.iter();
        let traps: Vec<_> = traps
            .map(|proxy| proxy.swallow_requests(|request| request.is("CLUSTER")))
            .collect();
        let before = processed(&cluster);
        let replica = cluster.replica_of(master).unwrap();
        let raw = cluster.servers().get(replica).unwrap().raw();
        raw.run::<()>(&["CLUSTER", "FAILOVER"]);
        timing::pass(second * 2).await;
        let during = processed(&cluster) - before;
        assert!(during <= normal * 3, "{during} commands, normally {normal}");
        drop(traps);
        network.proxies.iter().for_each(tests::fault::Proxy::heal);
    }
    for (key, guard) in guards {
        assert!(guard.is_held(), "{key}");
        guard.release().await.unwrap();
    }
    timing::soon("all had their turn", waiting.join_all()).await;
    timing::soon("it shuts down", locks.shutdown(timing::timeout())).await;
    end(&cluster, "boleto:few-redirections", 0).await;
}

/// Handoff messages reach a subscriber on another server, and a new subscriber if that server fails.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handoff_messages_survive_the_server_that_is_listened_to() {
    let cluster = Cluster::start();
    let network = Network::to_cluster(&cluster);
    // ten heartbeats would take longer than the test waits
    let [locks, rival] = [network.url(), cluster.url_in(ENVIRONMENT)].map(|url| {
        let builder = patient(manager_builder(&url));
        builder.heartbeat(Duration::from_secs(5)).build().unwrap()
    });
    hand_off([&locks, &rival], "boleto:wake:1", 20).await;
    for proxy in &network.proxies {
        proxy.cut(tests::fault::Close::Reset);
    }
    hand_off([&locks, &rival], "boleto:wake:2", 20).await;
    end(&cluster, "boleto:wake", 0).await;
}
