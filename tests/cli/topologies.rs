//! All subcommands with Sentinel, and with a cluster that is complete or lacks a master.

use std::time::Duration;

use lockruntime::cli::{NO_REPLY, PROBLEM, SUCCESS};
use lockruntime::{LockGuard, LockManager};
use tests::lockctl::lockctl;
use tests::topology::{Cluster, Sentinel, Topology};
use tests::wire::ENVIRONMENT;

/// Longer than anything here takes.
const LEASE: Duration = Duration::from_secs(60);

async fn hold(locks: &LockManager, key: &str) -> LockGuard {
    locks
        .lock(lockruntime::raw(key))
        .lease(LEASE)
        .acquire()
        .await
        .unwrap()
}

/// Lists, shows and takes away one lock.
fn act(url: &str, key: &str, owner: &str) {
    let listed = lockctl(url, &["ls"]);
    assert_eq!(
        (listed.code, &*listed.complaints),
        (SUCCESS, ""),
        "{listed:?}"
    );
    assert!(listed.out.contains(owner), "{listed:?}");
    let shown = lockctl(url, &["show", key]);
    assert!(shown.out.contains(owner), "{shown:?}");
    let output = lockctl(url, &["release", key, "--owner", owner]);
    assert_eq!(output.code, SUCCESS, "{output:?}");
}

#[tokio::test]
async fn the_master_of_sentinels_is_used() {
    let sentinel = Sentinel::start();
    let url = sentinel.url_in(ENVIRONMENT);
    let guard = hold(&sentinel.manager(), "boleto:42").await;
    act(&url, "boleto:42", &guard.owner_token().to_string());
    let json = lockctl(&url, &["doctor", "--json"]).json();
    assert_eq!(json["servers"].as_array().unwrap().len(), 1, "{json}");
}

/// A master that doesn't reply and a migrating slot are reported as gaps. Everything else is listed.
#[tokio::test]
async fn a_cluster_is_listed_as_far_as_it_replies() {
    let mut cluster = Cluster::start();
    let (locks, url) = (cluster.manager(), cluster.url_in(ENVIRONMENT));
    let mut guards = Vec::new();
    for number in 0..9 {
        guards.push(hold(&locks, &format!("boleto:{number}")).await);
    }
    act(&url, "boleto:0", &guards[0].owner_token().to_string());
    let json = lockctl(&url, &["doctor", "--json"]).json();
    assert_eq!(json["servers"].as_array().unwrap().len(), 3, "{json}");

    let slot = cluster.slot_of("boleto:1");
    let from = cluster.master_of("boleto:1");
    let mut seen = None;
    cluster.move_slot(slot, from, (from + 1) % 3, || {
        seen.get_or_insert_with(|| lockctl(&url, &["ls"]));
    });
    let output = seen.unwrap();
    assert_eq!(output.code, NO_REPLY, "{output:?}");
    assert!(
        output.complaints.contains("are migrating between"),
        "{output:?}"
    );
    assert!(output.out.ends_with("7 held, 0 waiting\n"), "{output:?}");

    let down = cluster.master_of("boleto:2");
    let keeps = |key: &String| cluster.master_of(key) != down;
    let keys = (1..9).map(|number| format!("boleto:{number}"));
    let left: Vec<_> = keys.filter(keeps).collect();
    let replica = cluster.replica_of(down).unwrap();
    cluster.server(replica).kill();
    let address = cluster.servers()[down].address();
    cluster.server(down).kill();
    let output = lockctl(&url, &["ls", "--json"]);
    assert_eq!(output.code, NO_REPLY, "{output:?}");
    let json = output.json();
    let listed = json["locks"].as_array().unwrap().iter();
    let listed: Vec<_> = listed.map(|lock| lock["key"].as_str().unwrap()).collect();
    assert_eq!(listed, left);
    let gaps = json["gaps"].as_array().unwrap();
    assert!(gaps[0].as_str().unwrap().contains(&address), "{json}");
    let output = lockctl(&url, &["doctor"]);
    assert_eq!(output.code, PROBLEM, "{output:?}");
    assert!(
        output
            .out
            .contains(&format!("bad  connection  Redis at {address}")),
        "{}",
        output.out
    );
}
