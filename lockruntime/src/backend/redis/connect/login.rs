//! Logs in with credentials that change: on a new connection, and again on an open one.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future;
use redis::aio::MultiplexedConnection;
use redis::{Cmd, ProtocolVersion, RedisConnectionInfo, RedisError, Value};

use super::failure::Failure;
use super::liveness::Liveness;
use crate::backend::BackendErrorKind;
use crate::backend::redis::server_error;
use crate::net::credentials::{Supplied, Supplier, without_secret};
use crate::os::backoff::Backoff;
use crate::os::clock;

/// Pauses between attempts to log in again on an open connection.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// User, password, database and protocol for new connections.
#[derive(Clone)]
pub(super) struct Login {
    pub(super) settings: RedisConnectionInfo,
    /// Supplies user and password instead of `settings`.
    pub(super) supplier: Option<Arc<Supplier>>,
}

/// The credentials with which one connection has logged in.
pub(crate) struct Session {
    login: Login,
    used: Option<Arc<Supplied>>,
}

impl Login {
    /// Opens a connection with `open`. If the server refuses supplied credentials, tries once more with newer ones.
    pub(super) async fn open<T, F>(
        &self,
        open: impl Fn(RedisConnectionInfo) -> F,
    ) -> Result<(T, Session), Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let Some(supplier) = &self.supplier else {
            return Ok((self.attempt(None, &open).await?, self.session(None)));
        };
        let mut supplied = supplier.get().await?;
        let mut outcome = self.attempt(Some(&supplied), &open).await;
        if refusal(&outcome).is_some() {
            let newer = supplier.instead_of(&supplied).await?;
            if !newer.credentials.is_same(&supplied.credentials) {
                outcome = self.attempt(Some(&newer), &open).await;
                supplied = newer;
            }
        }
        if let Some(reason) = refusal(&outcome) {
            return Err(supplier.refused(&reason).into());
        }
        let connection = outcome?;
        supplier.accepted();
        Ok((connection, self.session(Some(supplied))))
    }

    /// Like [`open`](Self::open), but only with the credentials that are there already. Needs no timer.
    pub(super) async fn open_now<T, F>(
        &self,
        open: impl Fn(RedisConnectionInfo) -> F,
    ) -> Result<(T, Session), Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let supplied = match &self.supplier {
            Some(supplier) => Some(supplier.latest().ok_or(Failure::NoReply { tls: false })?),
            None => None,
        };
        let connection = self.attempt(supplied.as_deref(), &open).await?;
        Ok((connection, self.session(supplied)))
    }

    async fn attempt<T, F>(
        &self,
        supplied: Option<&Supplied>,
        open: &impl Fn(RedisConnectionInfo) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let settings = self.with(supplied);
        match open(settings.clone()).await {
            Err(Failure::Redis(error)) => Err(Failure::Redis(discreet(error, &settings))),
            outcome => outcome,
        }
    }

    fn with(&self, supplied: Option<&Supplied>) -> RedisConnectionInfo {
        let settings = self.settings.clone();
        let Some(Supplied { credentials, .. }) = supplied else {
            return settings;
        };
        let settings = settings.set_password(&credentials.password);
        (credentials.user.iter()).fold(settings, RedisConnectionInfo::set_username)
    }

    fn session(&self, used: Option<Arc<Supplied>>) -> Session {
        let login = self.clone();
        Session { login, used }
    }
}

impl Session {
    /// Completes when there are other credentials. Needs no timer.
    pub(crate) async fn outdated(&self) {
        self.newer().await;
    }

    async fn newer(&self) -> (&Arc<Supplier>, Arc<Supplied>) {
        match (&self.login.supplier, &self.used) {
            (Some(supplier), Some(used)) => (supplier, supplier.other_than(used).await),
            _ => future::pending().await,
        }
    }

    /// Logs in again whenever there are other credentials, until the connection ends. A refused `AUTH` leaves the old login as it is.
    pub(super) async fn keep(mut self, mut connection: MultiplexedConnection, liveness: &Liveness) {
        let mut pauses = PAUSES;
        loop {
            let (supplier, newer) = self.newer().await;
            let (old, new) = (
                self.login.with(self.used.as_deref()),
                self.login.with(Some(&newer)),
            );
            // another user may have other rights, and a new connection checks them
            let Some(auth) = auth(&new).filter(|_| old.username() == new.username()) else {
                return liveness.suspect();
            };
            let reply = connection.send_packed_command(&auth).await;
            let Err(error) = reply.and_then(Value::extract_error) else {
                supplier.accepted();
                (self.used, pauses) = (Some(newer), PAUSES);
                continue;
            };
            let Some(reason) = server_error::message(&discreet(error, &new)) else {
                return liveness.suspect();
            };
            clock::sleep(pauses.advance()).await;
            supplier.not_renewed(&newer, &reason).await;
        }
    }
}

/// The command that logs in. `None` without a password.
pub(super) fn auth(settings: &RedisConnectionInfo) -> Option<Cmd> {
    // like HELLO of RESP3, which logs in as `default` even if that user has no password
    let default = (settings.protocol() != ProtocolVersion::RESP2).then_some("default");
    let mut auth = redis::cmd("AUTH");
    auth.arg(settings.username().or(default))
        .arg(settings.password()?);
    Some(auth)
}

/// The server's message, if it refused user or password.
fn refusal<T>(outcome: &Result<T, Failure>) -> Option<String> {
    let Err(Failure::Redis(error)) = outcome else {
        return None;
    };
    let text = server_error::message(error).unwrap_or_else(|| error.to_string());
    // services that check tokens have messages of their own, such as "ERR token has expired"
    let is_unknown = error.code().is_some() && !server_error::is_known(&text);
    let is_forbidden = server_error::kind_of(error) == BackendErrorKind::Permission;
    let refused = is_unknown || is_forbidden && !server_error::is_about_database(&text);
    refused.then_some(text)
}

/// The error without the password. A server that doesn't know `HELLO` or `AUTH` repeats their arguments.
fn discreet(error: RedisError, settings: &RedisConnectionInfo) -> RedisError {
    let Some(text) = server_error::message(&error) else {
        return error;
    };
    let shown = text.split(", with args").next().unwrap_or_default();
    let shown = without_secret(shown, settings.password().unwrap_or_default());
    if shown == text {
        return error;
    }
    let reply = redis::parse_redis_value(format!("-{shown}\r\n").as_bytes());
    let shown = reply.and_then(Value::extract_error).err();
    shown.unwrap_or_else(|| {
        (
            redis::ErrorKind::AuthenticationFailed,
            "authentication failed",
        )
            .into()
    })
}
