//! One server.

use std::time::Instant;

use tests::RedisServer;
use tests::chaos::now;
use tests::chaos::plan::{Kind, Planned};
use tests::fault::Proxy;
use tests::server::Settings;
use tests::timing;

use super::{Clock, Node, Stage};

pub(super) struct Standalone {
    node: Node,
    /// When the server last lost its data.
    emptied: Option<Instant>,
}

impl Standalone {
    pub(super) fn start(settings: &Settings) -> Self {
        Self {
            node: Node::start(settings),
            emptied: None,
        }
    }
}

impl Stage for Standalone {
    fn servers(&self) -> Box<dyn Iterator<Item = &RedisServer> + '_> {
        Box::new(std::iter::once(&self.node.server))
    }

    fn url(&self, proxies: &[Proxy]) -> String {
        let mut urls = proxies
            .iter()
            .map(|proxy| self.node.server.url_at(&proxy.address()));
        urls.next().expect("there is a proxy for the server")
    }

    fn watched(&self) -> Option<(&RedisServer, Clock)> {
        Some((&self.node.server, self.node.clock.clone()))
    }

    /// Tokens repeat if the clock is behind a counter that was lost. So no loss of data falls into the time that the clock shows twice.
    fn disturb(&mut self, planned: &Planned) -> (u64, u64) {
        let sets_back = planned.kind == Kind::ServerClockBack;
        let repeated = planned.length + timing::moment();
        if sets_back && let Some(emptied) = self.emptied {
            timing::block(repeated.saturating_sub(emptied.elapsed()));
        }
        let from = now();
        self.node.disturb(planned);
        if sets_back {
            timing::block(repeated);
        }
        if matches!(planned.kind, Kind::ServerRestartedEmpty | Kind::DataFlushed) {
            self.emptied = Some(Instant::now());
            // An operator decides at once, or no call that refuses would start in the rest of the run.
            self.node.server.raw().declare();
        }
        (from, now())
    }
}
