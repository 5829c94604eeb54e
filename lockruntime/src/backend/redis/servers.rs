//! Builds a backend from the servers in a URL.

use std::sync::Arc;
use std::time::Duration;

use redis::{Client, ConnectionInfo, IntoConnectionInfo, ProtocolVersion, RedisError};
use url::Url;

use super::RedisBackend;
#[cfg(feature = "cluster")]
use super::connect::Cluster;
#[cfg(feature = "sentinel")]
use super::connect::Sentinels;
use super::connect::{Endpoint, Source, Topology};
use super::durability::replicas::Replicas;
use crate::backend::patience::MinWait;
use crate::error::ConfigError;
use crate::net::credentials::{CredentialsSource, Supplier};
use crate::net::lock_url::slipped;
#[cfg(feature = "tls-no-provider")]
use crate::net::tls::{TlsFiles, TlsSettings, Trust};

/// Servers, each with its own URL `redis://user:password@host:port/database`.
pub(crate) struct Servers {
    infos: Vec<ConnectionInfo>,
    supplier: Option<Arc<Supplier>>,
    #[cfg(feature = "tls-no-provider")]
    trust: Option<Trust>,
    /// How many replicas must confirm a grant before it counts.
    pub(crate) replicas: Option<usize>,
    /// How long a key's counter lasts, unless that is the default.
    pub(crate) counter_life: Option<Duration>,
    /// Whether to subscribe to handoff messages.
    pub(crate) subscribe: bool,
    pub(crate) is_fsync_stated: bool,
    pub(crate) min_wait: MinWait,
}

impl Servers {
    pub(crate) fn new<'a>(
        urls: impl IntoIterator<Item = &'a Url>,
        protocol: ProtocolVersion,
        credentials: Option<CredentialsSource>,
    ) -> Result<Self, ConfigError> {
        let infos = urls.into_iter().map(|url| {
            let server = url.as_str().into_connection_info().map_err(unreadable)?;
            refuse_slipped_passwords(&server)?;
            let settings = server.redis_settings().clone().set_protocol(protocol);
            Ok(server.set_redis_settings(settings))
        });
        Ok(Self {
            infos: infos.collect::<Result<_, ConfigError>>()?,
            supplier: credentials.map(Supplier::new),
            #[cfg(feature = "tls-no-provider")]
            trust: None,
            replicas: None,
            counter_life: None,
            subscribe: true,
            is_fsync_stated: false,
            min_wait: MinWait::default(),
        })
    }

    /// Connects over TLS. `files`: where `settings` came from, if they can change.
    #[cfg(feature = "tls-no-provider")]
    pub(crate) fn over_tls(
        mut self,
        settings: TlsSettings,
        files: Option<TlsFiles>,
    ) -> Result<Self, ConfigError> {
        let hosts = self.infos.iter().filter_map(|info| {
            let redis::ConnectionAddr::Tcp(host, _) = info.addr() else {
                return None;
            };
            Some(host.as_str())
        });
        self.trust = Some(Trust::new(settings, files, hosts)?);
        Ok(self)
    }

    /// One backend per server.
    pub(crate) fn apart(self) -> Result<Vec<RedisBackend>, ConfigError> {
        let endpoints = self
            .infos
            .iter()
            .map(|info| self.endpoint(info.clone(), self.supplier.clone()));
        endpoints
            .map(|endpoint| Ok(self.backend(Topology::new(Source::Server(Box::new(endpoint?))))))
            .collect()
    }

    /// The master that these sentinels name. `user`, `password` and `credentials` are those of the sentinels.
    #[cfg(feature = "sentinel")]
    pub(crate) fn master(
        self,
        name: &str,
        user: Option<&str>,
        password: Option<&str>,
        credentials: Option<CredentialsSource>,
    ) -> Result<RedisBackend, ConfigError> {
        // RESP2 is enough here, and old sentinels know nothing else
        let plain = redis::RedisConnectionInfo::default().set_protocol(ProtocolVersion::RESP2);
        let plain = user
            .into_iter()
            .fold(plain, |plain, user| plain.set_username(user));
        let plain = password
            .into_iter()
            .fold(plain, |plain, password| plain.set_password(password));
        let supplier = credentials.map(Supplier::new);
        let sentinels = self.infos.iter().map(|info| {
            self.endpoint(
                info.clone().set_redis_settings(plain.clone()),
                supplier.clone(),
            )
        });
        let sentinels: Vec<_> = sentinels.collect::<Result<_, _>>()?;
        let first = sentinels.first().cloned().ok_or_else(no_host)?;
        let sentinels = Sentinels::new(name, sentinels, [first, self.first()?]);
        Ok(self.backend(Topology::new(Source::Master(Box::new(sentinels)))))
    }

    /// The cluster that these servers belong to.
    #[cfg(feature = "cluster")]
    pub(crate) fn cluster(self) -> Result<RedisBackend, ConfigError> {
        let seeds = self.infos.iter().map(|info| info.addr().to_string().into());
        let cluster = Cluster::new(seeds.collect(), self.first()?);
        Ok(self.backend(Topology::Cluster(Box::new(cluster))))
    }

    fn endpoint(
        &self,
        info: ConnectionInfo,
        supplier: Option<Arc<Supplier>>,
    ) -> Result<Endpoint, ConfigError> {
        let mut endpoint = Endpoint::new(info, supplier);
        endpoint.subscribes = self.subscribe;
        endpoint.min_wait = self.min_wait;
        endpoint.is_fsync_stated = self.is_fsync_stated;
        endpoint.confirms_replicas = self.replicas.is_some();
        #[cfg(feature = "tls-no-provider")]
        if let Some(trust) = &self.trust {
            return endpoint.over_tls(trust);
        }
        Ok(endpoint)
    }

    /// The first server. All the others have the same user and settings.
    #[cfg(any(feature = "cluster", feature = "sentinel"))]
    fn first(&self) -> Result<Endpoint, ConfigError> {
        let first = self.infos.first().cloned();
        self.endpoint(first.ok_or_else(no_host)?, self.supplier.clone())
    }

    fn backend(&self, topology: Topology) -> RedisBackend {
        RedisBackend::on(
            topology,
            self.replicas.map(Replicas::new),
            self.counter_life,
        )
    }
}

impl RedisBackend {
    /// Uses the server of an application's own client, with its user, database, protocol and TLS.
    pub(crate) fn from_client(
        client: &Client,
        credentials: Option<CredentialsSource>,
        is_fsync_stated: bool,
    ) -> Result<Self, ConfigError> {
        let server = client.get_connection_info().clone();
        refuse_slipped_passwords(&server)?;
        let mut endpoint = Endpoint::new(server, credentials.map(Supplier::new));
        endpoint.is_fsync_stated = is_fsync_stated;
        let topology = Topology::new(Source::Server(Box::new(endpoint)));
        Ok(Self::on(topology, None, None))
    }
}

/// Our messages quote the address, and a server may quote the user.
fn refuse_slipped_passwords(server: &ConnectionInfo) -> Result<(), ConfigError> {
    let user = server.redis_settings().username().unwrap_or_default();
    slipped::refuse_password_in_name("lock URL's user", user)?;
    if let redis::ConnectionAddr::Unix(path) = server.addr() {
        return slipped::refuse_password_in_path("lock URL's socket path", path);
    }
    slipped::refuse_password("lock URL's host", &server.addr().to_string())
}

#[cfg(any(feature = "cluster", feature = "sentinel"))]
fn no_host() -> ConfigError {
    ConfigError::new("the lock URL has no host")
}

/// Drops the library's message, which may contain the URL and so the password.
fn unreadable(_: RedisError) -> ConfigError {
    ConfigError::new(
        "invalid Redis URL; use redis://user:password@host:6379/0, and encode a % in the password \
         as %25",
    )
}
