//! A server's address, and the user and settings to connect with.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use redis::aio::{MultiplexedConnection, PubSub};
use redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, ConnectionInfo, ErrorKind, ProtocolVersion,
    RedisConnectionInfo, RedisError,
};
use socket2::TcpKeepalive;

use super::failure::Failure;
use super::plain_connection::PlainConnection;
#[cfg(feature = "tls")]
use super::tls::{Tls, Trust};

/// The TCP keep-alive of every connection. It finds a dead connection before a call needs it, and stops NAT gateways and load
/// balancers from dropping an idle one, which they do after a minute or more.
pub(super) fn keep_alive() -> TcpKeepalive {
    TcpKeepalive::new()
        .with_time(Duration::from_secs(15))
        .with_interval(Duration::from_secs(5))
}

/// The client library's settings without its own timeouts: callers here have theirs.
pub(super) fn without_timeouts() -> AsyncConnectionConfig {
    AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None)
}

/// One server, and how to connect to it.
#[derive(Clone)]
pub(in crate::backend::redis) struct Endpoint {
    client: Client,
    pub(in crate::backend::redis) address: Arc<str>,
    /// Whether the server pushes messages on the connection that carries requests (RESP3).
    pub(super) pushes: bool,
    /// Whether to subscribe. Some proxies close the connection then.
    pub(in crate::backend::redis) subscribes: bool,
    /// Whether to open a second connection for `WAIT`.
    pub(in crate::backend::redis) confirms_replicas: bool,
    #[cfg(feature = "tls")]
    tls: Option<Tls>,
}

impl Endpoint {
    pub(in crate::backend::redis) fn new(server: ConnectionInfo) -> Result<Self, RedisError> {
        let address = server.addr().to_string().into();
        let settings = server.redis_settings().clone().set_skip_set_lib_name();
        let pushes = settings.protocol() != ProtocolVersion::RESP2;
        let tcp = server.tcp_settings().clone();
        let tcp = tcp.set_nodelay(true).set_keepalive(keep_alive());
        let client = Client::open(server.set_redis_settings(settings).set_tcp_settings(tcp))?;
        Ok(Self {
            client,
            address,
            pushes,
            subscribes: true,
            confirms_replicas: false,
            #[cfg(feature = "tls")]
            tls: None,
        })
    }

    /// The same server over TLS.
    #[cfg(feature = "tls")]
    pub(in crate::backend::redis) fn over_tls(
        mut self,
        trust: &Trust,
    ) -> Result<Self, crate::error::ConfigError> {
        if let ConnectionAddr::Tcp(host, port) = self.client.get_connection_info().addr() {
            self.tls = Some(trust.server(host, *port)?);
        }
        Ok(self)
    }

    /// Another server, with the same user and settings.
    #[cfg(any(feature = "cluster", feature = "sentinel"))]
    pub(super) fn at(&self, host: &str, port: u16) -> Result<Self, Failure> {
        let address = ConnectionAddr::Tcp(host.to_owned(), port);
        let server = self.client.get_connection_info().clone().set_addr(address);
        let mut endpoint = Self::new(server)?;
        endpoint.subscribes = self.subscribes;
        endpoint.confirms_replicas = self.confirms_replicas;
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            let endpoint = endpoint.over_tls(&tls.trust);
            return endpoint.map_err(|error| Failure::Tls(error.to_string()));
        }
        Ok(endpoint)
    }

    /// The failure that the server gave no reply in time.
    pub(super) fn no_reply(&self) -> Failure {
        #[cfg(feature = "tls")]
        let tls = self.tls.is_some();
        #[cfg(not(feature = "tls"))]
        let tls = false;
        Failure::NoReply { tls }
    }

    /// Connects and logs in.
    pub(super) async fn connect(
        &self,
        config: AsyncConnectionConfig,
    ) -> Result<MultiplexedConnection, Failure> {
        match self.open(&self.client, config).await {
            Err(Failure::Redis(error)) if error.kind() == ErrorKind::AuthenticationFailed => {
                Err(self.login_failure().await.unwrap_or(error.into()))
            }
            connected => connected,
        }
    }

    /// Connects and logs in over plain TCP, without the client library. `None` if the server is reached in another way.
    pub(super) async fn connect_plainly(&self) -> Option<Result<PlainConnection, Failure>> {
        let info = self.client.get_connection_info();
        #[cfg(feature = "tls")]
        if self.tls.is_some() {
            return None;
        }
        let ConnectionAddr::Tcp(host, port) = info.addr() else {
            return None;
        };
        Some(catch_panic(plain_connection(host, *port, info.redis_settings())).await)
    }

    /// Why the server refused the login. Over RESP2 the client library hides the server's message, and a server that has reached
    /// `maxclients` looks like a wrong password. So this connects without a login, and sends `AUTH` itself.
    async fn login_failure(&self) -> Option<Failure> {
        let info = self.client.get_connection_info();
        let login = info.redis_settings();
        let mut auth = redis::cmd("AUTH");
        auth.arg(login.username()).arg(login.password()?);
        let no_login = redis::RedisConnectionInfo::default()
            .set_protocol(login.protocol())
            .set_skip_set_lib_name();
        let client = Client::open(info.clone().set_redis_settings(no_login)).ok()?;
        let mut connection = match self.open(&client, without_timeouts()).await {
            Ok(connection) => connection,
            Err(failure) => return Some(failure),
        };
        let reply = connection.send_packed_command(&auth).await;
        let error = reply.and_then(redis::Value::extract_error).err();
        error.map(Failure::Redis)
    }

    /// Opens a connection with the login of `client`, over TLS if the endpoint uses it.
    async fn open(
        &self,
        client: &Client,
        config: AsyncConnectionConfig,
    ) -> Result<MultiplexedConnection, Failure> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            let stream = tls.connect().await?;
            let settings = client.get_connection_info().redis_settings();
            let (connection, driver) =
                MultiplexedConnection::new_with_config(settings, stream, config).await?;
            #[expect(
                clippy::disallowed_methods,
                reason = "the client library leaves this connection's driver to us; it ends with its connection"
            )]
            drop(tokio::spawn(driver));
            return Ok(connection);
        }
        catch_panic(client.get_multiplexed_async_connection_with_config(&config)).await
    }

    /// Opens a connection that only receives messages.
    pub(super) async fn listen(&self) -> Result<PubSub, Failure> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            let stream = tls.connect().await?;
            let settings = self.client.get_connection_info().redis_settings();
            return Ok(PubSub::new(settings, stream).await?);
        }
        catch_panic(self.client.get_async_pubsub()).await
    }
}

async fn plain_connection(
    host: &str,
    port: u16,
    login: &RedisConnectionInfo,
) -> Result<PlainConnection, RedisError> {
    let connection = PlainConnection::open(host, port).await?;
    if let Some(password) = login.password() {
        // like HELLO of RESP3, which logs in as `default` even if that user has no password
        let default = (login.protocol() != ProtocolVersion::RESP2).then_some("default");
        let mut auth = redis::cmd("AUTH");
        auth.arg(login.username().or(default)).arg(password);
        connection.send(&auth).await?.extract_error()?;
    }
    if login.db() != 0 {
        let mut select = redis::cmd("SELECT");
        select.arg(login.db());
        connection.send(&select).await?.extract_error()?;
    }
    Ok(connection)
}

/// Turns a panic of the client library into an error, so that it doesn't end the watchdog. The library panics if an application's own
/// client uses TLS without a crypto provider.
async fn catch_panic<T>(
    connecting: impl Future<Output = Result<T, RedisError>>,
) -> Result<T, Failure> {
    match AssertUnwindSafe(connecting).catch_unwind().await {
        Ok(result) => Ok(result?),
        Err(_) => Err(Failure::Redis(RedisError::from((
            ErrorKind::InvalidClientConfig,
            "the client library panicked while it connected; does TLS have a crypto provider?",
        )))),
    }
}
