//! The servers of a run, and their faults.

mod cluster;
mod managed;
mod node;
mod postgres;
mod quorum;
mod sentinel;
mod standalone;

use std::path::Path;

use tests::RedisServer;
use tests::chaos::plan::Planned;
use tests::chaos::stalls::Probe;
use tests::chaos::topology::Topology;
use tests::fault::Proxy;
use tests::server::Settings;

use crate::clock::Clock;
use cluster::Cluster;
use managed::Managed;
use node::Node;
use postgres::Postgres;
use quorum::Quorum;
use sentinel::Sentinel;
use standalone::Standalone;

/// The servers of a run.
pub(crate) trait Stage: Send {
    /// All Redis servers.
    fn servers(&self) -> Box<dyn Iterator<Item = &RedisServer> + '_>;

    /// The addresses for workers.
    fn entrances(&self) -> Vec<String> {
        self.servers().map(RedisServer::address).collect()
    }

    /// The servers that have locks at the moment.
    fn masters(&self) -> Box<dyn Iterator<Item = &RedisServer> + '_> {
        self.servers()
    }

    /// Whether locks are only on some of the servers, and can move to others.
    fn locks_move(&self) -> bool {
        false
    }

    /// The URL of lock managers that connect through these proxies.
    fn url(&self, proxies: &[Proxy]) -> String;

    /// The server whose commands are recorded, and its clock.
    fn watched(&self) -> Option<(&RedisServer, Clock)>;

    /// Requests that show whether other servers than Redis reply slowly.
    fn probes(&self) -> Vec<Probe> {
        Vec::new()
    }

    /// The sentinels, if there are any.
    fn sentinels(&self) -> &[RedisServer] {
        &[]
    }

    /// The servers that keep data.
    fn data_servers(&self) -> Vec<&RedisServer> {
        let sentinels: Vec<_> = self.sentinels().iter().map(RedisServer::port).collect();
        let servers = self.servers();
        servers
            .filter(|server| !sentinels.contains(&server.port()))
            .collect()
    }

    /// Causes a fault. Returns when it began and ended.
    fn disturb(&mut self, planned: &Planned) -> (u64, u64);

    /// For other servers than Redis: writes the arrivals and grants so far into the run's folder.
    fn write_order(&self, _folder: &Path) {}

    /// For other servers than Redis: what is left on the servers.
    fn end(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Starts the servers. All that keep data have these settings, and more.
pub(crate) fn start(topology: Topology, settings: &Settings) -> Box<dyn Stage> {
    match topology {
        Topology::Standalone => Box::new(Standalone::start(settings)),
        Topology::Managed => Box::new(Managed::start(settings)),
        Topology::Quorum => Box::new(Quorum::start(settings)),
        Topology::Sentinel => Box::new(Sentinel::start(settings)),
        Topology::Cluster => Box::new(Cluster::start(settings)),
        Topology::Postgres => Box::new(Postgres::start()),
    }
}
