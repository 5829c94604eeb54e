//! One server.

use tests::RedisServer;
use tests::chaos::now;
use tests::chaos::plan::{Kind, Planned};
use tests::fault::Proxy;
use tests::server::Settings;

use super::{Clock, Node, Stage};

pub(super) struct Standalone(Node);

impl Standalone {
    pub(super) fn start(settings: &Settings) -> Self {
        Self(Node::start(settings))
    }
}

impl Stage for Standalone {
    fn servers(&self) -> Box<dyn Iterator<Item = &RedisServer> + '_> {
        Box::new(std::iter::once(&self.0.server))
    }

    fn url(&self, proxies: &[Proxy]) -> String {
        let mut urls = proxies
            .iter()
            .map(|proxy| self.0.server.url_at(&proxy.address()));
        urls.next().expect("there is a proxy for the server")
    }

    fn watched(&self) -> Option<(&RedisServer, Clock)> {
        Some((&self.0.server, self.0.clock.clone()))
    }

    fn disturb(&mut self, planned: &Planned) -> (u64, u64) {
        let from = now();
        self.0.disturb(planned);
        if planned.kind == Kind::ServerClockBack {
            // if data were lost before the clock has reached the old time again, tokens would be reused
            tests::timing::block(planned.length + tests::timing::moment());
        }
        (from, now())
    }
}
