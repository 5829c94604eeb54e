//! A quorum of independent masters, each behind its own proxy.

use std::sync::Arc;

use lockruntime::LockManager;

use crate::fault::Proxy;
use crate::server::{Settings, manager_builder};
use crate::wire::{APP, ENVIRONMENT};
use crate::{RedisServer, calls, timing};

/// The masters and their proxies, in the same order.
#[derive(Debug)]
pub struct Masters {
    /// The servers.
    pub servers: Vec<RedisServer>,
    /// The proxies.
    pub proxies: Arc<Vec<Proxy>>,
    /// The part of a URL before the hosts, `user:password@`.
    user: &'static str,
}

impl Masters {
    /// Starts `count` empty masters.
    #[must_use]
    pub fn start(count: usize) -> Self {
        Self::with((0..count).map(|_| Settings::default()))
    }

    /// Starts one master for each of the settings.
    pub fn with(settings: impl IntoIterator<Item = Settings>) -> Self {
        let servers: Vec<_> = settings.into_iter().map(RedisServer::with).collect();
        let proxies = servers
            .iter()
            .map(|server| Proxy::before(&server.address()));
        Self {
            proxies: Arc::new(proxies.collect()),
            servers,
            user: "",
        }
    }

    /// Sets the managers' user, `user:password@`.
    #[must_use]
    pub fn as_user(mut self, user: &'static str) -> Self {
        self.user = user;
        self
    }

    /// A URL of the masters, without the proxies.
    #[must_use]
    pub fn url(&self) -> String {
        let hosts: Vec<_> = self.servers.iter().map(RedisServer::address).collect();
        redlock(self.user, &hosts)
    }

    /// A URL of the masters through the proxies.
    #[must_use]
    pub fn proxied_url(&self) -> String {
        let hosts: Vec<_> = self.proxies.iter().map(Proxy::address).collect();
        redlock(self.user, &hosts)
    }

    /// A manager that connects to the masters directly.
    #[must_use]
    pub fn manager(&self) -> LockManager {
        manager_builder(&self.url())
            .wait(timing::long_wait())
            .build()
            .expect("the kit's URLs are valid")
    }

    /// Connects a manager to all masters, and takes a lock once. A master that the first call of a new quorum misses doesn't count for a
    /// minute.
    pub async fn connect(&self, locks: &LockManager) {
        let all_reply =
            async || (locks.health().await).is_ok_and(|health| health.findings.is_empty());
        timing::until_async("all masters reply", all_reply).await;
        calls::connect(locks).await;
    }

    /// Makes one proxy refuse connections, and waits until this manager knows.
    pub async fn fail(&self, master: usize, locks: &LockManager) {
        self.proxies.get(master).expect("it exists").refuse();
        let is_known = async || (locks.health().await).is_ok_and(|health| !health.is_sound());
        timing::until_async("the manager knows of the failure", is_known).await;
    }

    /// A manager that connects through the proxies.
    #[must_use]
    pub fn fragile_manager(&self) -> LockManager {
        manager_builder(&self.proxied_url())
            .wait(timing::long_wait())
            .build()
            .expect("the kit's URLs are valid")
    }
}

/// A URL of these masters. `user` is `user:password@` or empty.
#[must_use]
pub fn redlock(user: &str, hosts: &[String]) -> String {
    let hosts = hosts.join(",");
    format!("redlock://{user}{hosts}?app={APP}&env={ENVIRONMENT}")
}
