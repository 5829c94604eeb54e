//! Opens a connection to one host: the socket, TLS and the login.

use std::error::Error as _;
use std::io;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_postgres::config::{SslMode as DriverMode, SslNegotiation};
use tokio_postgres::tls::TlsConnect;
use tokio_postgres::{Config, NoTls};

use super::connection::Connection;
use super::failure::{self, Peer};
use super::tls::{self, Done, Secured};
use super::url::{Host, SslMode};
use crate::credentials::without_secret;
use crate::error::{BackendError, BackendErrorKind as Kind, ConfigError};
use crate::tls::{Tls, Trust, refusal};

/// One host of the URL.
pub(super) struct Server {
    host: Host,
    mode: SslMode,
    /// `None` if TLS is disabled, and for a Unix socket.
    tls: Option<Tls>,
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
        mode: SslMode,
        trust: Option<&Trust>,
    ) -> Result<Self, ConfigError> {
        let trust = trust.filter(|_| !host.is_socket());
        let tls = trust.map(|trust| trust.server(&host.name)).transpose()?;
        Ok(Self { host, mode, tls })
    }

    pub(super) fn address(&self) -> String {
        self.host.address()
    }

    pub(super) fn error(&self, kind: Kind, message: &str) -> BackendError {
        failure::at(&self.address(), kind, message)
    }

    pub(super) async fn log_in(&self, login: &Config) -> Result<Connection, Refusal> {
        if self.host.is_socket() {
            return self.over_socket(login).await;
        }
        let (with_tls, may_differ) = tls::attempts(self.mode);
        let mut stream = self.dial().await?;
        let is_secure = with_tls && self.offer(&mut stream).await?;
        if with_tls && !is_secure && !may_differ {
            let message = "the server has no TLS; set ssl = on there, or use sslmode=disable on a network that you trust";
            return Err(self.error(Kind::Tls, message).into());
        }
        let first = match self.start(stream, is_secure, login).await {
            Err(first) if first.of_transport && may_differ && is_secure == with_tls => first,
            outcome => return outcome,
        };
        let mut stream = self.dial().await?;
        if !with_tls && !self.offer(&mut stream).await? {
            return Err(first);
        }
        let second = self.start(stream, !with_tls, login).await;
        second.map_err(|second| {
            let how = if with_tls { "without" } else { "with" };
            let message = format!("{}; and {how} TLS: {}", first.error, second.error);
            let error = BackendError::new(second.error.kind(), message);
            Refusal { error, ..second }
        })
    }

    async fn dial(&self) -> Result<TcpStream, BackendError> {
        let stream = TcpStream::connect((&*self.host.name, self.host.port)).await;
        let stream = stream.and_then(|stream| stream.set_nodelay(true).map(|()| stream));
        stream.map_err(|error| self.unreachable(&error))
    }

    async fn offer(&self, stream: &mut TcpStream) -> Result<bool, BackendError> {
        tls::offer(stream)
            .await
            .map_err(|error| self.unreachable(&error))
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
        let message = "this system has no Unix sockets; give a host name";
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
            .map_err(|error| self.unreachable(&error))?;
        // so the driver doesn't ask for TLS again
        login
            .ssl_mode(DriverMode::Require)
            .ssl_negotiation(SslNegotiation::Direct);
        self.greet(Secured(stream), Done, &login).await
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
            (None, Some(cause)) => match cause.downcast_ref() {
                Some(cause) => self.unreachable(cause),
                None => {
                    let advice = "check the password and channel_binding; the server must ask for SCRAM, MD5, a password or a certificate";
                    peer.error(
                        Kind::Permission,
                        &format!("the login failed: {cause}; {advice}"),
                    )
                }
            },
            _ => peer.failure(&error).error,
        };
        // a server that asks another service may quote what it was given
        let password = String::from_utf8_lossy(login.get_password().unwrap_or_default());
        let is_password = error.code().is_some_and(|code| code.code() == "28P01");
        Err(Refusal {
            of_transport: told.kind() == Kind::Tls || of_login && !is_password,
            error: BackendError::new(told.kind(), without_secret(&told.to_string(), &password)),
            of_login,
        })
    }

    fn unreachable(&self, error: &io::Error) -> BackendError {
        match refusal(error) {
            Some(reason) => {
                let advice = "check sslmode, sslrootcert, sslcert and the host's name";
                self.error(
                    Kind::Tls,
                    &format!("the TLS handshake failed: {reason}; {advice}"),
                )
            }
            None => self.error(
                Kind::Unreachable,
                &format!("there is no connection: {error}"),
            ),
        }
    }
}
