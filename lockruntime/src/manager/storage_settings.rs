//! The builder's settings for the storage.

use std::fmt;
use std::sync::Arc;

use super::LockManagerBuilder;
use super::variable::{set, variable};
use crate::backend::Backend;
use crate::error::ConfigError;
use crate::net::credentials::{Credentials, CredentialsSource};
#[cfg(any(feature = "postgres-no-provider", feature = "tls-no-provider"))]
use crate::net::tls::TlsSettings;

impl LockManagerBuilder {
    /// Stores locks in this backend. You can't combine this with a URL.
    ///
    /// For Redis and PostgreSQL, prefer [`url`](Self::url). If the reply to an acquire, release or
    /// withdraw request is late, a manager from a URL keeps waiting for it, for up to a lease. With
    /// this method, the request ends at its timeout and is retried, which adds load to a slow
    /// server. That also applies to a backend from [`backend_from_url`](crate::backend_from_url).
    pub fn backend(mut self, backend: impl Backend) -> Self {
        self.storage.backend = Some(Arc::new(backend));
        #[cfg(feature = "redis")]
        {
            self.storage.client = None;
        }
        self
    }

    /// Uses the Redis server that your `redis::Client` connects to, as in
    /// [`LockManager::from_client`](crate::LockManager::from_client). You can't combine this with a
    /// URL.
    #[cfg(feature = "redis")]
    pub fn client(mut self, client: &redis::Client) -> Self {
        self.storage.client = Some(client.clone());
        self
    }

    /// Authenticates with the credentials that `supply` returns, for rotating passwords and
    /// expiring tokens. Leave the password out of the URL.
    ///
    /// The manager calls `supply` for its first connection, when half of [`Credentials::valid_for`]
    /// has passed, and when a server rejects the credentials. Without `valid_for`, it calls
    /// `supply` for each new connection, at most once a second. All servers get the same
    /// credentials. Held locks aren't affected when the credentials change: open connections to
    /// Redis reauthenticate, and those to PostgreSQL stay authenticated.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use lockruntime::{Credentials, LockManager};
    ///
    /// # async fn token_of_your_cloud() -> std::io::Result<String> { Ok(String::new()) }
    /// async fn credentials() -> std::io::Result<Credentials> {
    ///     let token = token_of_your_cloud().await?;
    ///     Ok(Credentials::new("payments", token).valid_for(Duration::from_mins(15)))
    /// }
    ///
    /// let url = "memory://"; // rediss://host:6379?app=payments&env=prod
    /// let locks = LockManager::builder().url(url).credentials(credentials).build()?;
    /// # Ok::<(), lockruntime::ConfigError>(())
    /// ```
    ///
    /// - Each call runs on its own thread and tokio runtime, so it can't delay renewals. Tasks that
    ///   it spawns end with it. To use your own runtime, spawn on its `Handle` and await the
    ///   result.
    /// - If `supply` fails, panics or hangs, the manager retries, and uses the last credentials
    ///   while they are valid. Lock calls that have no connection get a transient error with the
    ///   function's name and its error message, so keep secrets out of that message.
    /// - If a call takes longer than 3 s, the next one starts concurrently. A call is dropped after
    ///   20 s. One that blocks its thread can't be dropped, and at most 8 run at once, so give
    ///   blocking work a timeout.
    /// - With `memory://`, `supply` is never called.
    ///
    /// To read the password from a file instead, add `?password_file=/run/secrets/redis` to the
    /// URL.
    pub fn credentials<E: fmt::Display>(
        mut self,
        supply: impl AsyncFn() -> Result<Credentials, E> + Send + Sync + 'static,
    ) -> Self {
        self.storage.credentials = Some(CredentialsSource::function("credentials", supply));
        self
    }

    /// Like [`credentials`](Self::credentials), for the sentinels themselves. In a URL, write `?sentinel_password_file=`.
    #[cfg(feature = "sentinel")]
    pub fn sentinel_credentials<E: fmt::Display>(
        mut self,
        supply: impl AsyncFn() -> Result<Credentials, E> + Send + Sync + 'static,
    ) -> Self {
        self.storage.sentinel_credentials =
            Some(CredentialsSource::function("sentinel_credentials", supply));
        self
    }

    /// Sets the certificates for a `rediss://` or `postgres://` URL, as an alternative to naming
    /// files in the URL.
    #[cfg(any(feature = "postgres-no-provider", feature = "tls-no-provider"))]
    pub fn tls(mut self, tls: TlsSettings) -> Self {
        self.storage.tls = Some(tls);
        self
    }

    /// Sets the backend's URL, as in [`LockManager::from_url`](crate::LockManager::from_url). You
    /// can't combine this with [`backend`](Self::backend).
    ///
    /// An empty string counts as unset, here, in this builder's other methods, and in `LOCK_URL`,
    /// `LOCK_APP` and `LOCK_ENV`.
    pub fn url(mut self, url: &str) -> Self {
        self.storage.url = set(url).map(Ok);
        self.storage.url_of = None;
        self
    }

    /// Reads the URL from the `LOCK_URL` environment variable, as in
    /// [`LockManager::from_env`](crate::LockManager::from_env). If the variable isn't set,
    /// [`build`](Self::build) returns an error.
    ///
    /// ```no_run
    /// let wait = std::time::Duration::from_secs(5);
    /// let locks = lockruntime::LockManager::builder().from_env().wait(wait).build()?;
    /// # Ok::<(), lockruntime::ConfigError>(())
    /// ```
    pub fn from_env(mut self) -> Self {
        let not_set = || {
            ConfigError::new(
                "LOCK_URL is not set or is empty; set it to redis://host:6379?app=billing&env=prod \
                 or postgres://user@host/database?app=billing&env=prod, with your own names, or to \
                 memory:// for a single process",
            )
        };
        self.storage.url_of = Some("LOCK_URL");
        self.storage.url = Some(variable("LOCK_URL").and_then(|url| url.ok_or_else(not_set)));
        self
    }

    /// Creates the backend, and drops it before it connects.
    #[cfg(fuzzing)]
    pub(crate) fn open_storage(self) -> Result<(), ConfigError> {
        self.storage.open().map(drop)
    }

    /// Like [`url`](Self::url), with the source of the URL for errors.
    #[cfg(feature = "cli")]
    pub(crate) fn url_of(mut self, source: &'static str, url: &str) -> Self {
        self = self.url(url);
        self.storage.url_of = Some(source);
        self
    }

    /// Waits at least this long for a connection or a reply.
    #[cfg(feature = "cli")]
    pub(crate) fn min_wait(mut self, time: std::time::Duration) -> Self {
        self.storage.min_wait = crate::backend::patience::MinWait(time);
        self.release_timeout(time)
    }

    /// Names the standbys of PostgreSQL that no failover promotes, such as read replicas, so that
    /// calls with `on_interrupted = "refuse"` don't [wait for them](crate::guide::postgres#standbys).
    /// The environment variable `LOCK_NEVER_PROMOTED` adds more, separated by commas.
    ///
    /// Give the name of a standby's replication slot. Its `application_name` only counts without one.
    /// `"*"` stands for all standbys. **If you promote a standby that you have named, a retry can
    /// pay again**, so don't give a name that another standby shares, such as `walreceiver`.
    ///
    /// ```
    /// let builder = lockruntime::LockManager::builder().never_promoted(["reports_slot"]);
    /// ```
    ///
    /// Other backends ignore it. One from [`backend_from_url`](crate::backend_from_url) only reads
    /// the variable.
    pub fn never_promoted(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.storage.never_promoted = names.into_iter().map(Into::into).collect();
        self
    }

    /// Acquires a lock only if at least this many replicas have stored it. Otherwise the lock is
    /// released, and the call's error has the kind
    /// [`NotReplicated`](crate::BackendErrorKind::NotReplicated). Renewals are confirmed in the
    /// same way: if too few replicas store the renewals, the lock is lost when its lease expires.
    /// In a URL, write `?confirm_replicas=1`.
    ///
    /// This setting works with a single Redis that has replicas, with Sentinel and with Cluster. A
    /// failover can still lose the lock if the promoted replica hasn't stored the lock. To rule
    /// that out, pass the total number of replicas.
    pub fn confirm_replicas(mut self, replicas: usize) -> Self {
        self.storage.confirm_replicas = Some(replicas);
        self
    }
}

impl super::LockManager {
    /// Creates a manager for the server that your `redis::Client` (version 1 of the `redis` crate)
    /// connects to.
    ///
    /// The manager copies the client's address, user, database, protocol and TLS settings, and
    /// opens its own connections. It needs `LOCK_APP` and `LOCK_ENV`. To give those names in your
    /// code, use the builder's [`client`](LockManagerBuilder::client).
    ///
    /// If the client uses TLS, you must install a process-wide rustls crypto provider, or every
    /// call returns an error.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the client's settings can't be used, or a name is missing.
    #[cfg(feature = "redis")]
    pub fn from_client(client: &redis::Client) -> Result<Self, ConfigError> {
        Self::builder().client(client).build()
    }
}

#[cfg(all(test, feature = "quorum"))]
mod tests {
    use std::time::Duration;

    use crate::manager::LockManager;

    #[test]
    fn a_lease_that_the_backend_does_not_give_is_refused_when_the_manager_is_built() {
        let build = |seconds| {
            LockManager::builder()
                .url("redlock://127.0.0.1:1,127.0.0.1:2,127.0.0.1:3?app=a&env=b")
                .lease(Duration::from_secs(seconds))
                .build()
        };
        build(60).unwrap();
        let error = build(61).unwrap_err().to_string();
        assert_eq!(
            error,
            "the lease 61s is too long for this backend; it must be at most 60s"
        );
    }
}
