//! PostgreSQL, as a role with exactly the documented rights: directly, and through PgBouncer. All cases share the servers.

use std::sync::{Arc, LazyLock};

use lockconformance::{APP, Connection, Storage};
use lockruntime::backend::Backend;
use tests::fault::Proxy;
use tests::logs;
use tests::postgres::{DATABASE, Pooler, PostgresServer, ROLE, url};
use tests::server::unnamed;
use tests::wire::ENVIRONMENT;

use crate::processes::across_processes;
use crate::servers::{self, Proxies};

/// Many cases run at the same time, and each has several managers.
static SERVER: LazyLock<PostgresServer> =
    LazyLock::new(|| PostgresServer::start(&["max_connections=1000"]));
static POOLER: LazyLock<Pooler> = LazyLock::new(|| SERVER.pooler(&[ROLE]));

/// Has the address for requests. `LISTEN` always goes to the server.
struct Postgres(String);

fn url_at(requests: &str, listener: &str) -> String {
    format!(
        "{}&connections=2&listen={listener}&app={APP}&env={ENVIRONMENT}",
        unnamed(&url(requests, DATABASE))
    )
}

impl Postgres {
    fn with_url(address: String) -> (Self, String) {
        let url = url_at(&address, &SERVER.address());
        (Self(address), url)
    }
}

impl Storage for Postgres {
    fn backend(&self) -> Arc<dyn Backend> {
        servers::backend(&self.lock_url().unwrap())
    }

    fn fragile(&self) -> (Arc<dyn Backend>, Box<dyn Connection>) {
        let (url, connection) = self.fragile_lock_url().unwrap();
        (servers::backend(&url), connection)
    }

    fn lock_url(&self) -> Option<String> {
        Some(unnamed(&url_at(&self.0, &SERVER.address())))
    }

    fn fragile_lock_url(&self) -> Option<(String, Box<dyn Connection>)> {
        let requests = Proxy::before(&self.0);
        let listener = Proxy::before(&SERVER.address());
        let url = unnamed(&url_at(&requests.address(), &listener.address()));
        Some((url, Box::new(Proxies(Arc::new(vec![requests, listener])))))
    }

    fn leftovers(&self, environment: &str) -> Vec<String> {
        assert_eq!(logs::panics(), Vec::<String>::new());
        SERVER.left_behind(DATABASE, &format!("lib_lock:{APP}:{environment}:"))
    }
}

lockconformance::suite! {
    storage: Postgres(SERVER.address()),
    capabilities: [fifo, handoff_messages, shares, once, marks],
}

lockconformance::list_interrupted_suite! { storage: Postgres(SERVER.address()) }

across_processes!(Postgres::with_url(SERVER.address()));

/// In transaction mode. Each statement goes to another process of the server.
mod pooled {
    use super::{POOLER, Postgres, across_processes};

    lockconformance::suite! {
        storage: Postgres(POOLER.address()),
        capabilities: [fifo, handoff_messages, shares, once, marks],
        inessential: #[ignore = "long"],
    }

    lockconformance::list_interrupted_suite! { storage: Postgres(POOLER.address()) }

    across_processes!(Postgres::with_url(POOLER.address()));
}
