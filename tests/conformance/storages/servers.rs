//! What the storages on Redis servers have in common.

use std::sync::Arc;
use std::time::Duration;

use lockconformance::{APP, Connection};
use lockruntime::backend::Backend;
use tests::fault::{Flow, Proxy};
use tests::server::{Raw, Settings, documented_rights};
use tests::{logs, tidy};

/// The part of a URL that names the user of [`least_rights`].
pub(crate) const USER: &str = "locks:password@";

/// A server with a user who has exactly the documented rights, and `more`. The user of
/// [`as_lister`] also has `+scan`.
pub(crate) fn least_rights(more: &str) -> Settings {
    let rights = documented_rights(APP, "*").join(" ");
    Settings::default()
        .line(&format!("user locks on >password {rights} {more}"))
        .line(&format!("user lister on >password {rights} {more} +scan"))
}

/// A backend like that of `url`, whose user may also list.
pub(crate) fn as_lister(url: &str) -> Arc<dyn Backend> {
    assert!(url.contains(USER), "{url}");
    backend(&url.replace(USER, "lister:password@"))
}

pub(crate) fn backend(url: &str) -> Arc<dyn Backend> {
    logs::listen();
    lockruntime::backend_from_url(&tests::server::unnamed(url)).unwrap()
}

/// The proxies between one backend and all its servers.
pub(crate) struct Proxies(pub(crate) Arc<Vec<Proxy>>);

impl Connection for Proxies {
    fn cut(&self) {
        self.0.iter().for_each(Proxy::black_hole);
    }

    fn stall(&self) {
        for proxy in &*self.0 {
            proxy.flow(Flow::Hold, Flow::Pass);
        }
    }

    fn heal(&self) {
        self.0.iter().for_each(Proxy::heal);
    }
}

/// The keys of an environment on one server. Counters, presences and tombstones may stay until they expire, and markers stay.
pub(crate) fn leftovers(server: &Raw, environment: &str) -> Vec<String> {
    assert_eq!(logs::panics(), Vec::<String>::new());
    let expires =
        |key: &str| (server.left(key)).is_none_or(|left| left <= Duration::from_secs(3_601));
    let may_stay =
        |key: &str| key.ends_with(":n") || key.ends_with(":p") || tidy::is_tombstone(server, key);
    let mut keys = server.keys(&format!("lib_*:{environment}:*"));
    keys.retain(|key| !(tidy::is_marker(key) || may_stay(key) && expires(key)));
    keys
}
