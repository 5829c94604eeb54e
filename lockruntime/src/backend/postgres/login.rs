//! Opens a connection to one host: the socket, TLS and the login.

use std::error::Error as _;
use std::io;
use std::sync::Mutex;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_postgres::config::{ChannelBinding, SslMode as DriverMode, SslNegotiation};
use tokio_postgres::tls::TlsConnect;
use tokio_postgres::{Config, NoTls};

use super::addresses::first_of;
use super::connection::Connection;
use super::failure::{self, Peer};
use super::tls::{self, Done, OTHER_PROTOCOL, Secured};
use super::url::{EXAMPLE, Host};
use super::wishes::Wishes;
use crate::error::{BackendError, BackendErrorKind as Kind, ConfigError};
use crate::health::Finding;
use crate::net::credentials::{PERCENT, without_secret};
use crate::net::lock_url::slipped;
use crate::net::tls::{Scrutiny, Tls, Trust, refusal};
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;
use crate::os::resolver::{Resolver, SlowLookup};
use crate::telemetry::{self, Event};

/// A proxy accepts a connection even if it expects HTTP, or if its server is down.
pub(super) const CHECK_PROXY: &str = "check the address, and that any proxy in front of the server \
    forwards TCP rather than HTTP, and can reach the server";

/// One host of the URL.
pub(super) struct Server {
    host: Host,
    wishes: Wishes,
    /// `None` if TLS is disabled, and for a Unix socket.
    tls: Option<Tls>,
    /// Of the latest connection.
    protection: Mutex<Option<(Moment, Protection)>>,
    resolver: Resolver,
}

/// How a connection is protected, and the finding if that is less than its URL asks for.
type Protection = (&'static str, Option<Finding>);

/// The protection of the latest connection to any of these servers.
pub(super) fn protection(servers: &[Server]) -> Result<String, Finding> {
    let all = servers.iter().filter_map(|it| lock(&it.protection).clone());
    let latest = all.max_by_key(|(at, _)| *at);
    let (protection, finding) = latest.map_or(("unknown", None), |(_, latest)| latest);
    finding.map_or_else(|| Ok(protection.to_owned()), Err)
}

/// Why there is no connection.
pub(super) struct Refusal {
    pub(super) error: BackendError,
    /// Other credentials may help.
    pub(super) of_login: bool,
    /// It may help to turn TLS on, or off.
    of_transport: bool,
}

impl From<BackendError> for Refusal {
    fn from(error: BackendError) -> Self {
        Self {
            of_transport: error.kind() == Kind::Tls,
            of_login: false,
            error,
        }
    }
}

impl Server {
    pub(super) fn new(
        host: Host,
        wishes: Wishes,
        trust: Option<&Trust>,
        resolver: Resolver,
    ) -> Result<Self, ConfigError> {
        let trust = trust.filter(|_| !host.is_socket());
        let tls = trust.map(|trust| trust.server(&host.name)).transpose()?;
        Ok(Self {
            host,
            wishes,
            tls,
            protection: Mutex::default(),
            resolver,
        })
    }

    pub(super) fn address(&self) -> String {
        self.host.address()
    }

    pub(super) fn error(&self, kind: Kind, message: &str) -> BackendError {
        failure::at(&self.address(), kind, message)
    }

    pub(super) fn find_slow_lookup(&self) -> Option<SlowLookup> {
        self.resolver.find_slow_lookup(None)
    }

    /// The end of a message about a failed request for TLS. It is empty for a remote host, because
    /// that would get the password and the locks unencrypted.
    pub(super) fn advise_on_local_proxy(&self) -> String {
        let (asks_for_tls, _) = tls::attempts(self.wishes.mode);
        if !asks_for_tls || !self.host.is_loopback() {
            return String::new();
        }
        let unset = self.wishes.mode_variable;
        let unset = unset.map_or_else(String::new, |name| format!("unset {name} and "));
        format!(
            "; only if this address is a local proxy that encrypts by itself, {unset}use \
             sslmode=disable"
        )
    }

    pub(super) async fn log_in(&self, login: &Config) -> Result<Connection, Refusal> {
        self.negotiate(login).await.map_err(|refusal| {
            let kind = refusal.error.kind();
            let may_be_binding = kind == Kind::Permission && self.wishes.channel_binding;
            if self.wishes.variables.is_empty() || kind != Kind::Tls && !may_be_binding {
                return refusal;
            }
            // The URL alone doesn't explain the failure.
            let variables = self.wishes.variables.join(", ");
            let message = format!("{}; besides the URL, check {variables}", refusal.error);
            let error = BackendError::new(kind, message);
            Refusal { error, ..refusal }
        })
    }

    async fn negotiate(&self, login: &Config) -> Result<Connection, Refusal> {
        if self.host.is_socket() {
            let connection = self.over_socket(login).await?;
            self.note("none, over a Unix socket", None);
            return Ok(connection);
        }
        let (with_tls, may_differ) = tls::attempts(self.wishes.mode);
        let (stream, is_secure) = self.dial(with_tls).await?;
        if with_tls && !is_secure && !may_differ {
            let message = format!(
                "the server doesn't support TLS; set ssl = on in its configuration, and enable TLS \
                 on any proxy in front of it{}",
                self.advise_on_local_proxy()
            );
            return Err(self.error(Kind::Tls, &message).into());
        }
        let first = match self.start(stream, is_secure, login).await {
            Err(first) if first.of_transport && may_differ && is_secure == with_tls => first,
            Err(refusal) => return Err(refusal),
            Ok(connection) => {
                self.note(self.described(with_tls, is_secure), None);
                return Ok(connection);
            }
        };
        let (stream, is_secure) = self.dial(!with_tls).await?;
        if !with_tls && !is_secure {
            return Err(first);
        }
        let connection = self
            .start(stream, is_secure, login)
            .await
            .map_err(|second| {
                let how = if with_tls { "without" } else { "with" };
                let message = format!("{}; and {how} TLS: {}", first.error, second.error);
                let error = BackendError::new(second.error.kind(), message);
                Refusal { error, ..second }
            })?;
        let fallback = with_tls.then(|| {
            format!(
                "the connection isn't encrypted, because TLS failed ({}); correct that, and set \
                 sslmode=require to refuse unencrypted connections{}",
                first.error,
                self.advise_on_local_proxy()
            )
        });
        self.note(self.described(true, is_secure), fallback);
        Ok(connection)
    }

    fn described(&self, was_offered: bool, is_secure: bool) -> &'static str {
        match self.tls.as_ref().filter(|_| is_secure).map(Tls::scrutiny) {
            Some(Scrutiny::Name) => "TLS; the server's CA and host name are verified",
            Some(Scrutiny::Authority) => "TLS; the server's CA is verified, but not its host name",
            Some(Scrutiny::Nothing) => "TLS; the server's certificate isn't verified",
            None if was_offered => "none, because the server doesn't support TLS",
            None => "none, as configured in the URL",
        }
    }

    /// Keeps the protection of a new connection, and warns when it begins to fall short.
    fn note(&self, protection: &'static str, problem: Option<String>) {
        let finding = problem.map(Finding::other);
        let before = lock(&self.protection).replace((clock::now(), (protection, finding.clone())));
        if let Some(finding) = &finding
            && before.is_none_or(|(_, (_, finding))| finding.is_none())
        {
            let address = &self.address();
            telemetry::emit(&Event::Found { address, finding });
        }
    }

    /// A socket to one of the host's addresses, and whether the server agrees to TLS if it is asked for it.
    async fn dial(&self, asks_for_tls: bool) -> Result<(TcpStream, bool), BackendError> {
        let attempt = |address| async move {
            let mut stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let is_secure = asks_for_tls && self.offer_tls(&mut stream).await?;
            Ok((stream, is_secure))
        };
        let Host { name, port, ip } = &self.host;
        let dialed = match ip {
            Some(ip) => attempt((*ip, *port).into()).await,
            None => match self.resolver.look_up(name, *port).await {
                Ok(addresses) => first_of(addresses, attempt).await,
                Err(error) => Err(error),
            },
        };
        dialed.map_err(|error| {
            // A proxy can accept a connection and reset it before `connect` has returned.
            if error.kind() == io::ErrorKind::ConnectionReset {
                self.explain_broken_login(&error)
            } else {
                self.unreachable(&error)
            }
        })
    }

    async fn offer_tls(&self, stream: &mut TcpStream) -> io::Result<bool> {
        tls::offer(stream).await.map_err(|error| {
            // Whatever speaks another protocol would also refuse a login without TLS.
            let advice = if error.kind() == io::ErrorKind::InvalidData {
                String::new()
            } else {
                self.advise_on_local_proxy()
            };
            io::Error::other(format!("{error}; {CHECK_PROXY}{advice}"))
        })
    }

    #[cfg(unix)]
    async fn over_socket(&self, login: &Config) -> Result<Connection, Refusal> {
        let stream = tokio::net::UnixStream::connect(self.address()).await;
        let stream = stream.map_err(|error| self.unreachable(&error))?;
        self.greet(stream, NoTls, login.clone().ssl_mode(DriverMode::Disable))
            .await
    }

    #[cfg(not(unix))]
    async fn over_socket(&self, _: &Config) -> Result<Connection, Refusal> {
        let message = "this platform doesn't support Unix sockets; use a host name";
        Err(self.error(Kind::Unsupported, message).into())
    }

    async fn start(
        &self,
        stream: TcpStream,
        is_secure: bool,
        login: &Config,
    ) -> Result<Connection, Refusal> {
        let mut login = login.clone();
        let Some(tls) = self.tls.as_ref().filter(|_| is_secure) else {
            return self
                .greet(stream, NoTls, login.ssl_mode(DriverMode::Disable))
                .await;
        };
        let stream = tls
            .secure(stream)
            .await
            .map_err(|error| self.explain_broken_login(&error))?;
        let must_bind = login.get_channel_binding() == ChannelBinding::Require;
        let stream = Secured { stream, must_bind };
        if self.wishes.tls_1_3 && !stream.is_tls_1_3() {
            let message = "the server only supports TLS 1.2; raise its ssl_max_protocol_version, \
                or lower the client's ssl_min_protocol_version";
            return Err(self.error(Kind::Tls, message).into());
        }
        // so the driver doesn't ask for TLS again
        login
            .ssl_mode(DriverMode::Require)
            .ssl_negotiation(SslNegotiation::Direct);
        self.greet(stream, Done, &login).await
    }

    async fn greet<S, T>(&self, stream: S, tls: T, login: &Config) -> Result<Connection, Refusal>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        T: TlsConnect<S, Stream: Send + 'static>,
    {
        let peer = Peer {
            address: self.address(),
            role: login.get_user().unwrap_or_default().to_owned(),
            migrates: false,
        };
        let error = match login.connect_raw(stream, tls).await {
            Ok(parts) => return Ok(Connection::new(parts, peer)),
            Err(error) => error,
        };
        let of_login = error.as_db_error().is_some_and(failure::is_refused_login);
        let told = match (error.as_db_error(), error.source()) {
            (None, Some(cause)) => match cause.downcast_ref::<io::Error>() {
                // The socket is open, so only the driver's lookup of the user can fail like this.
                Some(cause)
                    if login.get_user().is_none() && cause.kind() == io::ErrorKind::NotFound =>
                {
                    let message = format!(
                        "the URL has no user, and this process's user has no name ({cause}); name \
                         a user, as in {EXAMPLE}"
                    );
                    self.error(Kind::Unreachable, &message)
                }
                Some(cause) => self.explain_broken_login(cause),
                None => {
                    let advice = login_advice(&cause.to_string());
                    peer.error(
                        Kind::Permission,
                        &format!("authentication failed: {cause}; {advice}"),
                    )
                }
            },
            _ if error.is_closed() => {
                self.explain_broken_login(&io::Error::other(error.to_string()))
            }
            _ => peer.failure(&error).error,
        };
        // a server that asks another service may quote what it was given
        let password = String::from_utf8_lossy(login.get_password().unwrap_or_default());
        let is_password = error.code().is_some_and(|code| code.code() == "28P01");
        let hint = if is_password { PERCENT } else { "" };
        let message = without_secret(&format!("{told}{hint}"), &password);
        // The server also quotes an option that it refuses.
        let message = slipped::hide_password(&message);
        Err(Refusal {
            of_transport: told.kind() == Kind::Tls || of_login && !is_password,
            error: BackendError::new(told.kind(), message),
            of_login,
        })
    }

    /// The error for a socket that was open, and has failed before the login was complete.
    fn explain_broken_login(&self, error: &io::Error) -> BackendError {
        if refusal(error).is_some() {
            return self.unreachable(error);
        }
        // The driver takes the start of an HTTP response for the length of a message.
        let text = error.to_string();
        let cause = text.replace("bytes remaining on stream", OTHER_PROTOCOL);
        let message = format!("failed to connect: {cause}; {CHECK_PROXY}");
        self.error(Kind::Unreachable, &message)
    }

    fn unreachable(&self, error: &io::Error) -> BackendError {
        match refusal(error) {
            Some(reason) => {
                let advice = "check sslmode, sslrootcert, sslcert and the host name";
                self.error(
                    Kind::Tls,
                    &format!("the TLS handshake failed: {reason}; {advice}"),
                )
            }
            None => self.error(Kind::Unreachable, &format!("failed to connect: {error}")),
        }
    }
}

/// What to do if the driver itself ends a login. Its errors differ only in their texts.
fn login_advice(cause: &str) -> &'static str {
    if cause.contains("iteration count") {
        "set scram_iterations to 100000 or less, and then set the role's password again"
    } else if cause.contains("channel binding") {
        "channel_binding=require needs TLS, SCRAM authentication, and a certificate signed with \
         RSA or ECDSA"
    } else {
        "check the password; the server must use SCRAM, MD5, password or certificate \
         authentication"
    }
}

#[cfg(test)]
mod tests {
    use super::super::connect::Connector;
    use super::super::url::Location;

    #[test]
    fn only_a_local_address_that_is_asked_for_tls_gets_the_advice_to_disable_it() {
        for (url, is_advised) in [
            ("postgres://localhost/db", true),
            ("postgres://127.0.0.1/db?sslmode=require", true),
            ("postgres://[::1]/db", true),
            ("postgres://localhost/db?sslmode=disable", false),
            ("postgres://db.example/db?sslmode=require", false),
            ("postgres://localhost.example/db", false),
            ("postgres://192.0.2.1/db", false),
            ("postgres://localhost/db?hostaddr=192.0.2.1", false),
        ] {
            let connector = Connector::new(&Location::of_text(url).unwrap(), None, None).unwrap();
            let advice = connector.servers.first().unwrap().advise_on_local_proxy();
            assert_eq!(advice.contains("sslmode=disable"), is_advised, "{url}");
        }
    }
}
