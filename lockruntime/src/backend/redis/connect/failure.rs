//! Why an attempt to connect failed.

use std::sync::Arc;

use redis::RedisError;

use crate::backend::redis::rights::Missing;
use crate::backend::redis::server_error;
use crate::backend::{BackendError, BackendErrorKind};
use crate::health::Health;
use crate::net::credentials::NoCredentials;
use crate::os::resolver::SlowLookup;

/// A TCP proxy accepts a connection even if its server is down, and then closes it or stays silent.
const CHECK_PROXY: &str = "that any proxy in front of it can reach it";

/// Why an attempt to connect failed.
#[derive(Clone)]
pub(crate) enum Failure {
    /// No reply in time. With `tls` it may be the handshake that got none.
    NoReply {
        tls: bool,
    },
    SlowLookup(SlowLookup),
    /// The open connection has too many unanswered requests for another one.
    Backlog,
    /// An error of the client library or the server.
    Redis(RedisError),
    /// The server or a proxy refused `HELLO`, or `closed` the connection at it.
    NoHello {
        closed: bool,
    },
    Credentials(NoCredentials),
    /// The TLS handshake failed.
    #[cfg(feature = "tls-no-provider")]
    Tls(String),
    /// The user may connect, but lacks rights that every lock needs.
    Rights(Missing),
    /// The server at this address is a replica. Its host name may soon resolve to the master.
    /// The text is its reply to `INFO`, which shows how it could lose data after a promotion.
    Replica(Box<Health>, Option<Arc<str>>),
    /// None of the possible masters is one. A failover may still be running.
    NoMaster,
    /// The address of a cluster's node has gone to a server outside that cluster.
    #[cfg(feature = "cluster")]
    OtherCluster,
    /// The cluster lists a node with port 0.
    #[cfg(feature = "cluster")]
    NoAddress,
    /// No sentinel replied. The last one's error, if there was one.
    #[cfg(feature = "sentinel")]
    NoSentinel(Option<RedisError>),
    /// The sentinels know no master of this name.
    #[cfg(feature = "sentinel")]
    UnknownMaster,
}

impl Failure {
    pub(crate) fn into_error(self, address: &str) -> BackendError {
        match self {
            Self::NoReply { tls } => {
                let (how, what) = if tls {
                    (" over TLS", ", that TLS is enabled on that port,")
                } else {
                    ("", "")
                };
                BackendError::new(
                    BackendErrorKind::Unreachable,
                    format!(
                        "Redis at {address} isn't responding to a new connection{how}; check the \
                         address{what} and the network, and {CHECK_PROXY}"
                    ),
                )
            }
            Self::SlowLookup(lookup) => BackendError::new(
                BackendErrorKind::Unreachable,
                format!("Redis at {address} can't be reached: {lookup}"),
            ),
            #[cfg(feature = "cluster")]
            Self::OtherCluster => BackendError::new(
                BackendErrorKind::Unreachable,
                format!(
                    "Redis at {address} can't be reached: a node's address belongs to a server \
                     outside the cluster now; check that the addresses in the URL lead to running nodes"
                ),
            ),
            #[cfg(feature = "cluster")]
            Self::NoAddress => BackendError::new(
                BackendErrorKind::Unreachable,
                "the cluster lists one of its nodes with port 0; if CLUSTER NODES shows `noaddr`, \
                 the cluster has lost the address of that node, so restore it or promote its \
                 replica; if the nodes only accept TLS, set `tls-cluster yes` in the \
                 configuration of each, restart them, and then run CLUSTER MEET on one node with \
                 the address and TLS port of each other node",
            ),
            Self::Backlog => BackendError::new(
                BackendErrorKind::Timeout,
                format!(
                    "Redis at {address} hasn't replied for several seconds, so this request isn't \
                     sent until it does; check whether it is paused or overloaded"
                ),
            ),
            Self::Redis(error) if was_closed(&error) => BackendError::new(
                BackendErrorKind::Unreachable,
                format!(
                    "Redis at {address} can't be reached: it closed a new connection ({error}); \
                     check the address, that it is running, and {CHECK_PROXY}"
                ),
            ),
            Self::Redis(error) => server_error::failed(address, error),
            Self::NoHello { closed: true } => BackendError::new(
                BackendErrorKind::Unreachable,
                format!(
                    "Redis at {address} can't be reached: it closed the connection after the \
                     first command, HELLO; check that it is running, {CHECK_PROXY}, and whether \
                     it requires rediss://; for a proxy without RESP3, such as twemproxy, add \
                     ?protocol=2 to the URL"
                ),
            ),
            Self::NoHello { closed: false } => BackendError::new(
                BackendErrorKind::Unsupported,
                format!(
                    "Redis at {address}, or a proxy in front of it, doesn't support HELLO and \
                     RESP3; add ?protocol=2 to the URL"
                ),
            ),
            Self::Credentials(NoCredentials(kind, reason)) => BackendError::new(
                kind,
                format!("failed to authenticate to Redis at {address}: {reason}"),
            ),
            #[cfg(feature = "tls-no-provider")]
            Self::Tls(error) => server_error::tls(address, &error),
            Self::Replica(..) => server_error::replica(address),
            Self::NoMaster => BackendError::new(
                BackendErrorKind::NotReady,
                format!(
                    "{address} currently has no master; either a failover is in progress, or no \
                     replica can be promoted"
                ),
            ),
            #[cfg(feature = "sentinel")]
            Self::NoSentinel(Some(error))
                if server_error::kind_of(&error) == BackendErrorKind::Permission =>
            {
                BackendError::new(
                    BackendErrorKind::Permission,
                    format!(
                        "authentication failed or permission denied on the sentinels of {address} \
                         ({error}); check sentinel_user and sentinel_password in the URL"
                    ),
                )
            }
            #[cfg(feature = "sentinel")]
            Self::NoSentinel(Some(error))
                if server_error::kind_of(&error) == BackendErrorKind::Unsupported =>
            {
                BackendError::new(
                    BackendErrorKind::Unreachable,
                    format!(
                        "no sentinel of {address} is responding, and one address points to a \
                         server that isn't a sentinel; sentinels usually listen on port 26379"
                    ),
                )
            }
            #[cfg(feature = "sentinel")]
            Self::NoSentinel(error) => {
                let cause = error
                    .filter(RedisError::is_io_error)
                    .map_or_else(String::new, |error| format!(" ({error})"));
                BackendError::new(
                    BackendErrorKind::Unreachable,
                    format!(
                        "no sentinel of {address} is responding{cause}; check the addresses, that \
                         the sentinels are running, and that any proxy in front of them can reach \
                         them"
                    ),
                )
            }
            #[cfg(feature = "sentinel")]
            Self::UnknownMaster => BackendError::new(
                BackendErrorKind::Unreachable,
                format!(
                    "the sentinels of {address} don't monitor a master with this name; check the \
                     name in the URL's path"
                ),
            ),
            Self::Rights(missing) => {
                BackendError::new(missing.kind(), format!("Redis at {address}: {missing}"))
            }
        }
    }
}

/// Whether the other end has accepted the connection, and then closed it without a reason.
fn was_closed(error: &RedisError) -> bool {
    error.is_connection_dropped()
        && !error.is_connection_refusal()
        && server_error::kind_of(error) == BackendErrorKind::Unreachable
}

impl From<RedisError> for Failure {
    fn from(error: RedisError) -> Self {
        Self::Redis(error)
    }
}

impl From<NoCredentials> for Failure {
    fn from(reason: NoCredentials) -> Self {
        Self::Credentials(reason)
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::Redis(error.into())
    }
}
