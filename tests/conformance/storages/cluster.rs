//! A cluster of three masters and their replicas, as a user with exactly the documented rights. All cases share the servers.

use std::sync::{Arc, LazyLock};

use lockconformance::{Connection, Storage};
use lockruntime::backend::Backend;

use tests::topology::{Cluster, Network, Topology};
use tests::wire::ENVIRONMENT;

use crate::processes::across_processes;
use crate::servers::{self, Proxies, USER};

static SERVERS: LazyLock<Cluster> =
    LazyLock::new(|| Cluster::with(&servers::least_rights("+cluster|slots +asking")).as_user(USER));

struct Shared;

impl Storage for Shared {
    fn backend(&self) -> Arc<dyn Backend> {
        servers::backend(&SERVERS.url_in(ENVIRONMENT))
    }

    fn fragile(&self) -> (Arc<dyn Backend>, Box<dyn Connection>) {
        let network = Network::to_cluster(&SERVERS);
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
