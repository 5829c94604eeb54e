//! A master and its replica behind one host name, like in managed services. The name always leads to the current master. The other server
//! keeps its connections.

use tests::chaos::now;
use tests::chaos::plan::{Kind, Planned};
use tests::fault::Proxy;
use tests::server::Settings;
use tests::topology::is_master;
use tests::{RedisServer, timing};

use super::node::annoy;
use super::{Clock, Stage};

pub(super) struct Managed {
    servers: [RedisServer; 2],
    name: Proxy,
}

impl Managed {
    pub(super) fn start(settings: &Settings) -> Self {
        let settings = settings.clone().line("repl-diskless-sync-delay 0");
        let master = RedisServer::with(settings.clone());
        let replica = settings.line(&format!("replicaof 127.0.0.1 {}", master.port()));
        let name = Proxy::before(&master.address());
        let managed = Self {
            servers: [master, RedisServer::with(replica)],
            name,
        };
        managed.settle();
        managed
    }

    /// Returns the master and its replica.
    fn roles(&self) -> (&RedisServer, &RedisServer) {
        let [first, second] = &self.servers;
        if is_master(&first.raw()) {
            (first, second)
        } else {
            (second, first)
        }
    }

    /// Waits until the replica has all data of the master.
    fn settle(&self) {
        timing::block_until("the replica is in step", timing::timeout(), || {
            let (master, replica) = self.roles();
            let reports = |server: &RedisServer, word: &str| {
                server
                    .raw()
                    .run::<String>(&["INFO", "replication"])
                    .contains(word)
            };
            reports(master, "state=online") && reports(replica, "master_link_status:up")
        });
    }
}

impl Stage for Managed {
    fn servers(&self) -> Box<dyn Iterator<Item = &RedisServer> + '_> {
        Box::new(self.servers.iter())
    }

    fn entrances(&self) -> Vec<String> {
        vec![self.name.address()]
    }

    fn masters(&self) -> Box<dyn Iterator<Item = &RedisServer> + '_> {
        Box::new(std::iter::once(self.roles().0))
    }

    fn url(&self, proxies: &[Proxy]) -> String {
        let proxy = proxies.first().expect("there is a proxy for the name");
        self.roles().0.url_at(&proxy.address())
    }

    fn watched(&self) -> Option<(&RedisServer, Clock)> {
        Some((self.roles().0, Clock::of_the_machine()))
    }

    fn disturb(&mut self, planned: &Planned) -> (u64, u64) {
        let from = now();
        let (master, replica) = self.roles();
        if planned.kind == Kind::NameMoved {
            // the master waits for its replica before they swap, so no write is lost
            master.raw().run::<()>(&["FAILOVER"]);
            timing::block_until("they have swapped", timing::timeout(), || {
                is_master(&replica.raw())
            });
            self.name.lead_to(&replica.address());
            self.settle();
        } else {
            annoy(&master.raw(), planned);
        }
        (from, now())
    }
}
