//! One Redis server for each case.

use std::sync::Arc;

use lockconformance::{Connection, Storage};
use lockruntime::backend::Backend;
use tests::RedisServer;
use tests::fault::Proxy;
use tests::server::lock_url;
use tests::server::unnamed;

use crate::servers::{self, Proxies};

struct Redis {
    server: RedisServer,
    url: fn(&str) -> String,
}

impl Storage for Redis {
    fn backend(&self) -> Arc<dyn Backend> {
        servers::backend(&self.lock_url().unwrap())
    }

    fn fragile(&self) -> (Arc<dyn Backend>, Box<dyn Connection>) {
        let (url, connection) = self.fragile_lock_url().unwrap();
        (servers::backend(&url), connection)
    }

    fn lock_url(&self) -> Option<String> {
        Some(unnamed(&(self.url)(&self.server.address())))
    }

    fn fragile_lock_url(&self) -> Option<(String, Box<dyn Connection>)> {
        let proxy = Proxy::before(&self.server.address());
        let url = unnamed(&(self.url)(&proxy.address()));
        Some((url, Box::new(Proxies(Arc::new(vec![proxy])))))
    }

    fn leftovers(&self, environment: &str) -> Vec<String> {
        servers::leftovers(&self.server.raw(), environment)
    }
}

lockconformance::suite! {
    storage: Redis { server: RedisServer::start(), url: |address| lock_url("", address) },
    capabilities: [fifo, handoff_messages, shares, once, marks],
}

lockconformance::list_interrupted_suite! {
    storage: Redis { server: RedisServer::start(), url: |address| lock_url("", address) },
}

/// As a user with exactly the documented rights, over RESP2.
mod least_rights {
    use super::{Redis, RedisServer, lock_url, servers};

    lockconformance::suite! {
        storage: Redis {
            server: RedisServer::with(servers::least_rights("")),
            url: |address| format!("{}&protocol=2", lock_url(servers::USER, address)),
        },
        capabilities: [fifo, handoff_messages, shares, once, marks],
        inessential: #[ignore = "repeats another storage; ./tests/run --long runs it"],
    }

    lockconformance::list_interrupted_suite! {
        storage: Redis {
            server: RedisServer::with(servers::least_rights("")),
            url: |address| format!("{}&protocol=2", lock_url("lister:password@", address)),
        },
    }
}
