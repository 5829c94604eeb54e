//! Why an attempt to connect failed.

use redis::RedisError;

use crate::backend::redis::rights::Missing;
use crate::backend::redis::server_error;
use crate::backend::{BackendError, BackendErrorKind};
use crate::health::Health;

/// Why an attempt to connect failed.
#[derive(Clone)]
pub(in crate::backend::redis) enum Failure {
    /// No reply in time. With `tls` it may be the handshake that got none.
    NoReply { tls: bool },
    /// An error of the client library or the server.
    Redis(RedisError),
    /// The TLS handshake failed.
    #[cfg(feature = "tls")]
    Tls(String),
    /// The user may connect, but lacks rights that every lock needs.
    Rights(Missing),
    /// The server at this address is a replica. Its host name may soon resolve to the master.
    Replica(Box<Health>),
    /// None of the possible masters is one. A failover may still be running.
    NoMaster,
    /// No sentinel replied. The last one's error, if there was one.
    #[cfg(feature = "sentinel")]
    NoSentinel(Option<RedisError>),
    /// The sentinels know no master of this name.
    #[cfg(feature = "sentinel")]
    UnknownMaster,
}

impl Failure {
    pub(in crate::backend::redis) fn into_error(self, address: &str) -> BackendError {
        match self {
            Self::NoReply { tls } => {
                let (how, what) = if tls {
                    (" over TLS", ", that it speaks TLS there,")
                } else {
                    ("", "")
                };
                BackendError::new(
                    BackendErrorKind::Unreachable,
                    format!(
                        "Redis at {address} doesn't reply to a new connection{how}; check the address{what} and the network between"
                    ),
                )
            }
            Self::Redis(error) => server_error::failed(address, error),
            #[cfg(feature = "tls")]
            Self::Tls(error) => server_error::tls(address, &error),
            Self::Replica(_) => server_error::replica(address),
            Self::NoMaster => BackendError::new(
                BackendErrorKind::NotReady,
                format!(
                    "{address} has no master at this moment; a failover is under way, or its replicas can't be promoted"
                ),
            ),
            #[cfg(feature = "sentinel")]
            Self::NoSentinel(Some(error))
                if server_error::kind_of(&error) == BackendErrorKind::Permission =>
            {
                BackendError::new(
                    BackendErrorKind::Permission,
                    format!(
                        "the sentinels of {address} refused user, password or a right ({error}); check sentinel_user and sentinel_password in \
                     the URL"
                    ),
                )
            }
            #[cfg(feature = "sentinel")]
            Self::NoSentinel(_) => BackendError::new(
                BackendErrorKind::Unreachable,
                format!(
                    "no sentinel of {address} replies; check the addresses and that they are running"
                ),
            ),
            #[cfg(feature = "sentinel")]
            Self::UnknownMaster => BackendError::new(
                BackendErrorKind::Unreachable,
                format!(
                    "the sentinels of {address} know no master of this name; check the URL's path"
                ),
            ),
            Self::Rights(missing) => {
                BackendError::new(missing.kind(), format!("Redis at {address}: {missing}"))
            }
        }
    }
}

impl From<RedisError> for Failure {
    fn from(error: RedisError) -> Self {
        Self::Redis(error)
    }
}
