//! A master with three sentinels, as a user with exactly the documented rights. All cases share the servers.

use std::sync::{Arc, LazyLock};

use lockconformance::{Connection, Storage};
use lockruntime::backend::Backend;
use tests::server::Settings;
use tests::topology::{Network, Sentinel, Topology};
use tests::wire::ENVIRONMENT;

use crate::processes::across_processes;
use crate::servers::{self, Proxies, USER};

static SERVERS: LazyLock<Sentinel> = LazyLock::new(|| {
    let data = servers::least_rights("+role");
    Sentinel::with(&data, &Settings::default(), &[]).as_user(USER, "")
});

struct Shared;

impl Storage for Shared {
    fn backend(&self) -> Arc<dyn Backend> {
        servers::backend(&SERVERS.url_in(ENVIRONMENT))
    }

    fn fragile(&self) -> (Arc<dyn Backend>, Box<dyn Connection>) {
        let network = Network::to_sentinel(&SERVERS);
        let backend = servers::backend(&network.url());
        (backend, Box::new(Proxies(Arc::new(network.proxies))))
    }

    fn leftovers(&self, environment: &str) -> Vec<String> {
        let masters = SERVERS.masters();
        (masters.iter())
            .flat_map(|master| servers::leftovers(master, environment))
            .collect()
    }
}

lockconformance::suite! {
    storage: Shared,
    capabilities: [fifo, handoff_messages, shares, once, marks],
    inessential: #[ignore = "repeats another storage; ./tests/run --long runs it"],
}

struct Listing;

impl Storage for Listing {
    fn backend(&self) -> Arc<dyn Backend> {
        servers::as_lister(&SERVERS.url_in(ENVIRONMENT))
    }
}

lockconformance::list_interrupted_suite! { storage: Listing }

across_processes!((Shared, SERVERS.url_in(ENVIRONMENT)));
