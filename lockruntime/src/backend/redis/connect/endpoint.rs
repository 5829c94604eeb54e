//! A server's address, and the user and settings to connect with.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, TryFutureExt, future};
use redis::aio::{MultiplexedConnection, PubSub};
use redis::io::AsyncDNSResolver;
use redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, ConnectionInfo, ErrorKind, ProtocolVersion,
    RedisConnectionInfo, RedisError, RedisFuture,
};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::failure::Failure;
use super::framing::Limited;
use super::liveness::Liveness;
use super::login::{self, Login, Session};
use super::transport::Transport;
use crate::backend::BackendErrorKind;
use crate::backend::patience::MinWait;
use crate::backend::redis::direct::plain_connection::{PlainConnection, Socket};
use crate::backend::redis::server_error;
use crate::health::Finding;
use crate::net::credentials::Supplier;
#[cfg(feature = "tls-no-provider")]
use crate::net::tls::{self, Tls, Trust};
use crate::os::io_thread::lookup_host;
use crate::os::resolver::Resolver;

/// After this time without a connection, the next attempt begins.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long one attempt may take. Over a slow network, connecting takes several round trips.
pub(crate) const LONGEST_ATTEMPT: Duration = Duration::from_secs(10);
/// The time limit for a query to sentinels or a cluster on a fast network, including the connection.
pub(super) const SHORTEST_ATTEMPT: Duration = Duration::from_millis(500);
/// How long a late answer to a lookup is used. Sentinels have the longest pause between attempts,
/// which is 2 s.
const LATE_ANSWER_LIFE: Duration = Duration::from_secs(3);

/// The TCP keep-alive of every connection. It finds a dead connection before a call needs it, and stops NAT gateways and load
/// balancers from dropping an idle one, which they do after a minute or more.
fn keep_alive() -> TcpKeepalive {
    TcpKeepalive::new()
        .with_time(Duration::from_secs(15))
        .with_interval(Duration::from_secs(5))
}

/// The client library's settings without its own timeouts: callers here have theirs.
pub(crate) fn without_timeouts() -> AsyncConnectionConfig {
    AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None)
}

/// One server, and how to connect to it.
#[derive(Clone)]
pub(crate) struct Endpoint {
    server: ConnectionInfo,
    login: Login,
    pub(crate) address: Arc<str>,
    /// Whether the server pushes messages on the connection that carries requests (RESP3).
    pub(crate) pushes: bool,
    /// Whether to subscribe. Some proxies close the connection then.
    pub(crate) subscribes: bool,
    /// Whether to open a second connection for `WAIT`.
    pub(crate) confirms_replicas: bool,
    /// Whether the user has stated the settings of `fsync` for a server that hides them.
    pub(crate) is_fsync_stated: bool,
    pub(crate) min_wait: MinWait,
    #[cfg(feature = "tls-no-provider")]
    tls: Option<Tls>,
    /// Shared with the servers that this one announces.
    pub(super) resolver: Arc<Resolver>,
    /// If there are any, these addresses are used instead of a lookup.
    pinned: Vec<SocketAddr>,
}

/// Gives the client library addresses that are known already.
struct KnownAddresses(Vec<SocketAddr>);

impl AsyncDNSResolver for KnownAddresses {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        _host: &'b str,
        _port: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        let addresses: Box<dyn Iterator<Item = _> + Send> = Box::new(self.0.iter().copied());
        Box::pin(future::ready(Ok(addresses)))
    }
}

/// A new connection, and the address that it has reached. A Unix socket has none. If the client
/// library has chosen among several, these are all of them.
pub(super) type Reached<T> = (T, Vec<SocketAddr>);

impl Endpoint {
    /// With `supplier`, the password of `server` isn't used.
    pub(crate) fn new(server: ConnectionInfo, supplier: Option<Arc<Supplier>>) -> Self {
        let mut settings = server.redis_settings().clone().set_skip_set_lib_name();
        // without a password, the client library would send no login, and the connection would have the rights of `default`
        if settings.password().is_none() && settings.username().is_some_and(|it| it != "default") {
            settings = settings.set_password("");
        }
        let tcp = server.tcp_settings().clone();
        Self {
            address: server.addr().to_string().into(),
            pushes: settings.protocol() != ProtocolVersion::RESP2,
            server: server.set_tcp_settings(tcp.set_nodelay(true).set_keepalive(keep_alive())),
            login: Login { settings, supplier },
            subscribes: true,
            confirms_replicas: false,
            is_fsync_stated: false,
            min_wait: MinWait::default(),
            #[cfg(feature = "tls-no-provider")]
            tls: None,
            resolver: Arc::new(Resolver::new(SHORTEST_ATTEMPT, LATE_ANSWER_LIFE)),
            pinned: Vec::new(),
        }
    }

    /// The same server over TLS.
    #[cfg(feature = "tls-no-provider")]
    pub(crate) fn over_tls(mut self, trust: &Trust) -> Result<Self, crate::error::ConfigError> {
        if let ConnectionAddr::Tcp(host, _) = self.server.addr() {
            self.tls = Some(trust.server(host)?);
        }
        Ok(self)
    }

    /// A server that this one or its group announces, with the same user and settings.
    #[cfg(any(feature = "cluster", feature = "sentinel"))]
    pub(super) fn at(&self, host: &str, port: u16) -> Result<Self, Failure> {
        let address = ConnectionAddr::Tcp(host.to_owned(), port);
        Ok(Self {
            address: address.to_string().into(),
            server: self.server.clone().set_addr(address),
            #[cfg(feature = "tls-no-provider")]
            tls: (self.tls.as_ref().map(|tls| tls.announced(host)).transpose())
                .map_err(|error| Failure::Tls(error.to_string()))?,
            ..self.clone()
        })
    }

    /// The same server at these addresses, wherever its name leads. TLS still verifies the name.
    pub(super) fn pinned_to(&self, addresses: &[SocketAddr]) -> Self {
        Self {
            pinned: addresses.to_vec(),
            ..self.clone()
        }
    }

    /// The host and the port, unless the host is an IP address or a Unix socket.
    pub(super) fn host_name(&self) -> Option<(&str, u16)> {
        let (ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }) =
            self.server.addr()
        else {
            return None;
        };
        host.parse::<IpAddr>().is_err().then_some((host, *port))
    }

    /// The failure that a connection isn't open in time.
    pub(super) fn no_reply(&self) -> Failure {
        let tls = self.has_tls();
        self.awaits_credentials()
            .or_else(|| self.awaits_lookup())
            .unwrap_or(Failure::NoReply { tls })
    }

    /// The failure of connections that wait for the lookup of this server's name, if any do.
    pub(crate) fn awaits_lookup(&self) -> Option<Failure> {
        let (host, _) = self.host_name()?;
        let lookup = self.resolver.find_slow_lookup(Some(host));
        lookup.map(Failure::SlowLookup)
    }

    /// The same for this server and all that it has announced.
    #[cfg(any(feature = "cluster", feature = "sentinel"))]
    pub(super) fn awaits_any_lookup(&self) -> Option<Failure> {
        let lookup = self.resolver.find_slow_lookup(None);
        lookup.map(Failure::SlowLookup)
    }

    fn has_tls(&self) -> bool {
        #[cfg(feature = "tls-no-provider")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls-no-provider"))]
        false
    }

    /// The failure of connections that wait for credentials, if any do.
    pub(crate) fn awaits_credentials(&self) -> Option<Failure> {
        Some(self.login.supplier.as_ref()?.awaited()?.into())
    }

    /// Whether connections currently log in as the user `default`, or not at all.
    pub(super) fn is_of_default_user(&self) -> bool {
        let supplied = self.login.supplier.as_ref().and_then(|it| it.latest());
        let user = supplied
            .as_ref()
            .and_then(|it| it.credentials.user.as_deref());
        let user = user.or(self.login.settings.username());
        user.is_none_or(|user| user == "default")
    }

    /// Whether user and password can change.
    pub(super) fn has_supplier(&self) -> bool {
        self.login.supplier.is_some()
    }

    /// Waits until there are credentials for a new connection.
    pub(super) async fn prepare(&self) -> Result<(), Failure> {
        match &self.login.supplier {
            Some(supplier) => supplier.get().await.map(drop).map_err(Failure::from),
            None => Ok(()),
        }
    }

    /// Renews the credentials in time, forever. Events have `name` as their address.
    pub(super) async fn keep_credentials_fresh(&self, name: &str) {
        match &self.login.supplier {
            Some(supplier) => supplier.keep_fresh(name).await,
            None => future::pending().await,
        }
    }

    /// The finding that credentials can't be renewed at the moment.
    pub(super) fn credentials_finding(&self) -> Option<Finding> {
        self.login.supplier.as_ref()?.finding()
    }

    /// Connects and logs in.
    pub(super) async fn connect(&self) -> Result<(MultiplexedConnection, Session), Failure> {
        let ((connection, _), session) = self.connect_with(without_timeouts(), None).await?;
        Ok((connection, session))
    }

    /// Connects and logs in. Each reply on the socket ends the silence of `liveness`.
    pub(super) async fn connect_with(
        &self,
        config: AsyncConnectionConfig,
        liveness: Option<&Arc<Liveness>>,
    ) -> Result<(Reached<MultiplexedConnection>, Session), Failure> {
        let open = |settings| self.multiplexed(settings, config.clone(), liveness);
        self.login.open(open).await
    }

    /// Connects to a server that may be a stranger, so a refused login says nothing about the
    /// credentials.
    pub(super) async fn connect_quietly(&self) -> Result<MultiplexedConnection, Failure> {
        let open = |settings| self.open(settings, without_timeouts(), None);
        let ((connection, _), _) = self.login.open_now(open).await?;
        Ok(connection)
    }

    /// Connects and logs in on a runtime of the application, which may have no timer. Without the client library, if possible.
    pub(crate) async fn connect_directly(
        &self,
        config: AsyncConnectionConfig,
    ) -> Result<(Transport, Session), Failure> {
        // The resolver needs a timer.
        let addresses = match self.host_name() {
            Some((host, port)) => lookup_host(host, port).await?.collect(),
            None => Vec::new(),
        };
        let server = &self.pinned_to(&addresses);
        let config = &config;
        let open = |settings| async move {
            Ok(match catch_panic(server.socket()).await? {
                Some((socket, _)) => Transport::Plain(plain(socket, &settings).await?),
                None => {
                    let (connection, _) =
                        server.multiplexed(settings, config.clone(), None).await?;
                    Transport::Multiplexed(connection)
                }
            })
        };
        self.login.open_now(open).await
    }

    /// Opens a connection that only receives messages.
    pub(super) async fn listen(&self) -> Result<(PubSub, Session), Failure> {
        let open = |settings: RedisConnectionInfo| async move {
            let opens = catch_panic(async {
                Ok(match self.socket().await? {
                    Some((socket, _)) => PubSub::new(&settings, Limited::new(socket)).await?,
                    None => self.client(settings.clone())?.get_async_pubsub().await?,
                })
            });
            self.explained(&settings, opens.await).await
        };
        self.login.open(open).await
    }

    async fn multiplexed(
        &self,
        settings: RedisConnectionInfo,
        config: AsyncConnectionConfig,
        liveness: Option<&Arc<Liveness>>,
    ) -> Result<Reached<MultiplexedConnection>, Failure> {
        let opened = self.open(settings.clone(), config, liveness).await;
        self.explained(&settings, opened).await
    }

    async fn explained<T>(
        &self,
        settings: &RedisConnectionInfo,
        opened: Result<T, Failure>,
    ) -> Result<T, Failure> {
        match opened {
            Err(Failure::Redis(error)) if error.kind() == ErrorKind::AuthenticationFailed => {
                Err(self.login_failure(settings).await.unwrap_or(error.into()))
            }
            connected => connected,
        }
    }

    /// Why the server refused the login. Over RESP2 the client library hides the server's message, and a server that has reached
    /// `maxclients` looks like a wrong password. So this connects without a login, and sends `AUTH` itself.
    async fn login_failure(&self, settings: &RedisConnectionInfo) -> Option<Failure> {
        let auth = login::auth(settings)?.get_packed_command();
        let mut socket = match self.socket().await {
            Ok(socket) => BufReader::new(Limited::new(socket?.0)),
            Err(failure) => return Some(failure),
        };
        // a server without room writes its error and closes, so the write may fail
        drop(socket.write_all(&auth).await.and(socket.flush().await));
        let mut line = Vec::new();
        if let Err(error) = socket.read_until(b'\n', &mut line).await {
            return Some(error.into());
        }
        let reply = redis::parse_redis_value(&line).and_then(redis::Value::extract_error);
        let passed = "the server rejected one login but accepted the next; `maxclients` may have \
                      been reached";
        Some(reply.map_or_else(Failure::Redis, |_| std::io::Error::other(passed).into()))
    }

    async fn open(
        &self,
        settings: RedisConnectionInfo,
        config: AsyncConnectionConfig,
        liveness: Option<&Arc<Liveness>>,
    ) -> Result<Reached<MultiplexedConnection>, Failure> {
        catch_panic(async {
            let Some((socket, peer)) = self.socket().await? else {
                let client = self.client(settings)?;
                let addresses = self.find_addresses().await?;
                let config = config.set_dns_resolver(KnownAddresses(addresses.clone()));
                let connecting = client.get_multiplexed_async_connection_with_config(&config);
                return Ok((connecting.await?, addresses));
            };
            let socket = Limited::reporting_to(socket, liveness.cloned());
            let opened = MultiplexedConnection::new_with_config(&settings, socket, config).await;
            let (connection, driver) = opened.map_err(|error| self.handshake_failure(error))?;
            #[expect(
                clippy::disallowed_methods,
                reason = "the client library leaves this connection's driver to us; it ends with its connection"
            )]
            drop(tokio::spawn(driver));
            Ok((connection, peer))
        })
        .await
    }

    /// Recognizes a server or proxy that doesn't know `HELLO`.
    fn handshake_failure(&self, error: RedisError) -> Failure {
        let kind = server_error::kind_of(&error);
        if self.pushes && kind == BackendErrorKind::Unsupported {
            Failure::NoHello { closed: false }
        } else if self.pushes && kind == BackendErrorKind::Unreachable {
            Failure::NoHello { closed: true }
        } else {
            error.into()
        }
    }

    /// `None` if only the client library can connect: an application's own client has TLS.
    async fn socket(&self) -> Result<Option<Reached<Box<dyn Socket>>>, Failure> {
        let socket: Reached<Box<dyn Socket>> = match self.server.addr() {
            ConnectionAddr::Tcp(..) => {
                let (stream, peer) = tcp(self.find_addresses().await?).await?;
                #[cfg(feature = "tls-no-provider")]
                if let Some(tls) = &self.tls {
                    let failure =
                        |error| tls::refusal(&error).map_or_else(|| error.into(), Failure::Tls);
                    let stream = tls.secure(stream).await.map_err(failure)?;
                    return Ok(Some((Box::new(stream), peer)));
                }
                (Box::new(stream), peer)
            }
            #[cfg(unix)]
            ConnectionAddr::Unix(path) => {
                let stream = tokio::net::UnixStream::connect(path).await?;
                (Box::new(stream), Vec::new())
            }
            ConnectionAddr::TcpTls { .. } | _ => return Ok(None),
        };
        Ok(Some(socket))
    }

    async fn find_addresses(&self) -> io::Result<Vec<SocketAddr>> {
        match self.server.addr() {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }
                if self.pinned.is_empty() =>
            {
                self.resolver.look_up(host, *port).await
            }
            ConnectionAddr::Tcp(..)
            | ConnectionAddr::TcpTls { .. }
            | ConnectionAddr::Unix(_)
            | _ => Ok(self.pinned.clone()),
        }
    }

    fn client(&self, settings: RedisConnectionInfo) -> Result<Client, RedisError> {
        Client::open(self.server.clone().set_redis_settings(settings))
    }
}

async fn tcp(addresses: Vec<SocketAddr>) -> io::Result<Reached<TcpStream>> {
    let attempt = |address| TcpStream::connect(address).map_ok(move |stream| (stream, address));
    let attempts: Vec<_> = addresses.into_iter().map(attempt).map(Box::pin).collect();
    if attempts.is_empty() {
        return Err(io::ErrorKind::AddrNotAvailable.into());
    }
    // all at once, because an address without a route takes minutes to fail
    let ((stream, address), _) = future::select_ok(attempts).await?;
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_keepalive(&keep_alive())?;
    Ok((stream, vec![address]))
}

async fn plain(
    socket: Box<dyn Socket>,
    settings: &RedisConnectionInfo,
) -> Result<PlainConnection, Failure> {
    let connection = PlainConnection::new(socket);
    if let Some(auth) = login::auth(settings) {
        connection.send(&auth).await?.extract_error()?;
    }
    if settings.db() != 0 {
        let mut select = redis::cmd("SELECT");
        select.arg(settings.db());
        connection.send(&select).await?.extract_error()?;
    }
    Ok(connection)
}

/// Turns a panic into an error, so that it doesn't end the watchdog. Tokio panics on a runtime without I/O. The client library panics if
/// an application's own client uses TLS without a crypto provider.
async fn catch_panic<T>(
    connecting: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let panic = match AssertUnwindSafe(connecting).catch_unwind().await {
        Ok(result) => return result,
        Err(panic) => panic,
    };
    match panic.downcast::<String>() {
        // That client looks its host up through tokio, which panics at the limit on threads.
        Ok(text) if text.contains("can't spawn") => Err(io::Error::other(*text).into()),
        Ok(_) | Err(_) => Err(Failure::Redis(RedisError::from((
            ErrorKind::InvalidClientConfig,
            "the Redis client panicked while connecting; check that a TLS crypto provider is \
             installed",
        )))),
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[tokio::test]
    async fn an_address_that_drops_packets_does_not_hide_the_next() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let full = socket.listen(0).unwrap();
        let dropping = full.local_addr().unwrap();
        let _fills_its_backlog = TcpStream::connect(dropping).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let good = listener.local_addr().unwrap();
        let connected = crate::os::clock::within(LONGEST_ATTEMPT, tcp(vec![dropping, good]));
        let (stream, peer) = connected.await.unwrap().unwrap();
        assert_eq!(stream.peer_addr().unwrap(), good);
        assert_eq!(peer, [good]);
    }
}
