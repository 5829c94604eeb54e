//! Host names that move, rotate or are slow, and addresses that go to another installation.
//!
//! The servers of one test share a port, on different addresses of 127.0.0.0/8. Only Linux has
//! those without any set-up.

#![cfg(target_os = "linux")]

mod moves;
mod quiet;
mod recovery;
mod resolver;
mod runbook;
mod slow_lookups;
mod strangers;
mod two_masters;

use std::net::SocketAddr;
use std::time::Duration;

use lockruntime::{Finding, LockManager, LockManagerBuilder};
use tests::server::{Port, Settings, lock_url, manager_builder};
use tests::topology::{MASTER, is_master};
use tests::{RedisServer, logs, timing, wire};

use resolver::Name;

/// How long to wait for something that takes several of the manager's lookups, 10 s apart.
fn several_lookups() -> Duration {
    Duration::from_secs(80) + timing::timeout()
}

/// A host name and a port. Its servers are numbered by the last byte of their address.
struct Site {
    name: Name,
    port: u16,
}

impl Site {
    /// The name leads to host 2 at first.
    fn new() -> Self {
        Self::on(Port::claim_with_bus().number())
    }

    fn on(port: u16) -> Self {
        let name = Name::new(&[2]);
        Self { name, port }
    }

    fn start(&self, host: u8) -> RedisServer {
        self.start_with(host, Settings::default())
    }

    fn start_with(&self, host: u8, settings: Settings) -> RedisServer {
        let address = SocketAddr::from(([127, 0, 0, host], self.port));
        RedisServer::with(settings.line("repl-diskless-sync-delay 0").at(address))
    }

    /// Starts a replica of host 2, and waits until it has all data.
    fn start_replica(&self, host: u8) -> RedisServer {
        let announce = format!("replica-announce-ip 127.0.0.{host}");
        let replica = self.start_with(host, Settings::default().line(&announce));
        self.replicate(&replica, 2);
        replica
    }

    /// Makes a server a replica of this host, and waits until it has all data.
    fn replicate(&self, replica: &RedisServer, host: u8) {
        let raw = replica.raw();
        let master = format!("127.0.0.{host}");
        raw.run::<()>(&["REPLICAOF", &master, &self.port.to_string()]);
        timing::block_until("it is in step", timing::timeout(), || {
            let info: String = raw.run(&["INFO", "replication"]);
            info.contains("master_link_status:up")
        });
    }

    /// Starts a cluster of one node, and waits until it takes writes.
    fn start_cluster(&self, host: u8) -> RedisServer {
        let announce = format!("cluster-announce-ip 127.0.0.{host}");
        let node = self.start_with(host, Settings::default().cluster().line(&announce));
        let slots: Vec<_> = (0..16_384).map(|slot| slot.to_string()).collect();
        let mut command = vec!["CLUSTER", "ADDSLOTS"];
        command.extend(slots.iter().map(String::as_str));
        let raw = node.raw();
        raw.run::<()>(&command);
        timing::block_until("it takes writes", timing::timeout(), || {
            let info: String = raw.run(&["CLUSTER", "INFO"]);
            info.contains("cluster_state:ok")
        });
        node
    }

    fn address(&self) -> String {
        format!("{}:{}", self.name, self.port)
    }

    fn url(&self, scheme: &str) -> String {
        lock_url("", &self.address()).replacen("redis", scheme, 1)
    }

    fn manager(&self) -> LockManager {
        builder(&self.url("redis")).build().unwrap()
    }

    /// The warnings that name the site, apart from those of outages.
    fn warnings(&self) -> Vec<String> {
        logs::warnings_about(&[&self.address()])
    }

    async fn until_warned(&self) {
        let has_warned = || !self.warnings().is_empty();
        timing::until("it warns", several_lookups(), has_warned).await;
    }
}

/// These managers have no direct connections, whose lookups would count as the watchdog's.
fn builder(url: &str) -> LockManagerBuilder {
    manager_builder(url)
        .lease(timing::long_lease())
        .wait(several_lookups())
        .direct(false)
}

/// Starts a sentinel that monitors `master` alone.
fn start_sentinel(master: &RedisServer, settings: Settings) -> RedisServer {
    let master = master.address().replace(':', " ");
    let monitor = format!("sentinel monitor {MASTER} {master} 1");
    RedisServer::with(settings.sentinel().line(&monitor))
}

fn sentinel_url(address: &str) -> String {
    let url = lock_url("", &format!("{address}/{MASTER}"));
    url.replacen("redis", "redis+sentinel", 1)
}

/// Whether a lock that the manager takes now is on this server.
async fn locks_on(locks: &LockManager, server: &RedisServer) -> bool {
    let key = format!("boleto:where-{}", rand::random::<u64>());
    let is_there = async || server.raw().has(&wire::record(&key));
    locks
        .lock(lockruntime::raw(&key))
        .run(is_there)
        .await
        .unwrap()
}

/// Closes the connections of all other clients.
fn disconnect_clients(server: &RedisServer) {
    for kind in ["normal", "pubsub"] {
        server.raw().run::<u64>(&["CLIENT", "KILL", "TYPE", kind]);
    }
}

fn promote(replica: &RedisServer) {
    replica.raw().run::<()>(&["REPLICAOF", "NO", "ONE"]);
}

/// Runs `FAILOVER` on the old server, and waits until it follows the new one.
async fn fail_over(old: &RedisServer) {
    let raw = old.raw();
    timing::until("the replica is online", timing::timeout(), || {
        raw.attempt::<()>(&["FAILOVER"]).is_ok()
    })
    .await;
    timing::until("it has handed over", timing::timeout(), || {
        let info: String = raw.run(&["INFO", "replication"]);
        !is_master(&raw) && info.contains("master_failover_state:no-failover")
    })
    .await;
}

/// The problems that `health` finds, none of which may be fatal.
async fn problems(locks: &LockManager) -> Vec<String> {
    let findings = locks.health().await.unwrap().findings;
    assert!(!findings.iter().any(Finding::is_fatal), "{findings:?}");
    let problems = findings.iter().filter(|finding| finding.is_warning());
    problems.map(Finding::to_string).collect()
}
