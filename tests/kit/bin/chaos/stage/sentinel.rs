//! A master, two replicas, three sentinels.

use std::time::Instant;

use tests::chaos::now;
use tests::chaos::plan::{Kind, Planned};
use tests::fault::Proxy;
use tests::server::Settings;
use tests::topology::{MASTER, Topology, is_master};
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, timing, topology};

use super::node::annoy;
use super::{Clock, Stage};

pub(super) struct Sentinel(topology::Sentinel);

impl Sentinel {
    pub(super) fn start(settings: &Settings) -> Self {
        Self(topology::Sentinel::with(
            settings,
            &Settings::default(),
            &[],
        ))
    }

    /// Starts a manual failover. If several sentinels start one at the same time, they all give up, so the request is repeated.
    fn swap(&self, master: usize) {
        let sentinel = self.0.sentinels.first().expect("there are three").raw();
        let (mut requested, every) = (None, timing::timeout());
        timing::block_until("another is the master", timing::timeout() * 6, || {
            if requested.is_none_or(|requested: Instant| requested.elapsed() > every) {
                requested = Some(Instant::now());
                // fails if a failover is already running
                drop(sentinel.attempt::<()>(&["SENTINEL", "FAILOVER", MASTER]));
            }
            timing::block(timing::millis(20));
            self.0.names_another(master)
        });
    }

    fn wait_for_another(&self, master: usize) {
        // this takes long if sentinels can't agree on a leader, or were paused
        timing::block_until("another is the master", timing::timeout() * 6, || {
            // a pause, because each check connects to all sentinels
            timing::block(timing::millis(20));
            self.0.names_another(master)
        });
    }
}

impl Stage for Sentinel {
    fn servers(&self) -> Box<dyn Iterator<Item = &RedisServer> + '_> {
        Box::new(self.0.servers().iter().chain(&self.0.sentinels))
    }

    fn masters(&self) -> Box<dyn Iterator<Item = &RedisServer> + '_> {
        let servers = self.0.servers().iter();
        Box::new(servers.filter(|server| is_master(&server.raw())))
    }

    fn sentinels(&self) -> &[RedisServer] {
        &self.0.sentinels
    }

    fn locks_move(&self) -> bool {
        true
    }

    fn url(&self, proxies: &[Proxy]) -> String {
        format!(
            "{}?app={APP}&env={ENVIRONMENT}",
            self.0.place_through(proxies)
        )
    }

    fn watched(&self) -> Option<(&RedisServer, Clock)> {
        let first = self.0.servers().first().expect("there are three");
        Some((first, Clock::of_the_machine()))
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "all others hit the master")]
    fn disturb(&mut self, planned: &Planned) -> (u64, u64) {
        let from = now();
        let master = self.0.master();
        match planned.kind {
            Kind::MasterReplaced => {
                self.0.server(master).kill();
                self.wait_for_another(master);
                self.0.server(master).restart();
                self.0.settle();
            }
            Kind::MasterFrozen => {
                self.0.server(master).pause();
                self.wait_for_another(master);
                self.0.server(master).resume();
                self.0.settle();
            }
            Kind::MasterSwapped => {
                self.swap(master);
                self.0.settle();
            }
            _ => annoy(&self.0.server(master).raw(), planned),
        }
        (from, now())
    }
}
