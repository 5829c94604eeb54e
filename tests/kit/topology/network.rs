//! Proxies between one manager and all servers. Their faults only affect this manager.

use super::{Cluster, Sentinel, Topology};
use crate::RedisServer;
use crate::fault::Proxy;
use crate::wire::{APP, ENVIRONMENT};

/// A proxy in front of each server. It replaces the servers' addresses in their replies.
#[derive(Debug)]
pub struct Network {
    /// The proxies of the servers with data, in their order, and then those of the sentinels.
    pub proxies: Vec<Proxy>,
    place: String,
}

impl Network {
    /// To the servers and sentinels.
    #[must_use]
    pub fn to_sentinel(topology: &Sentinel) -> Self {
        let mut proxies = before(topology.servers());
        proxies.extend(before(&topology.sentinels));
        Self {
            place: topology.place_through(&proxies),
            proxies,
        }
    }

    /// To the servers of a cluster.
    #[must_use]
    pub fn to_cluster(topology: &Cluster) -> Self {
        let proxies = before(topology.servers());
        Self {
            place: topology.place_through(&proxies),
            proxies,
        }
    }

    /// The URL of a lock manager that connects through the proxies.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_in(ENVIRONMENT)
    }

    /// The same for locks of another environment.
    #[must_use]
    pub fn url_in(&self, environment: &str) -> String {
        format!("{}?app={APP}&env={environment}", self.place)
    }
}

/// Replaces the servers' addresses in their replies.
pub(super) fn rename<'a>(servers: impl Iterator<Item = &'a RedisServer>, proxies: &[Proxy]) {
    let ports: Vec<_> = servers
        .zip(proxies)
        .map(|(server, proxy)| (server.port(), proxy.port()))
        .collect();
    for proxy in proxies {
        proxy.rename(&ports);
    }
}

fn before(servers: &[RedisServer]) -> Vec<Proxy> {
    let proxies = servers.iter();
    proxies
        .map(|server| Proxy::before(&server.address()))
        .collect()
}
