//! Finds the server for one call, and follows redirections.
//!
//! ```text
//! connection() ──► send ──► reply
//!      ▲             │
//!      └─────────────┘ retries_after(error)
//! ```
//!
//! | the server replies | the next attempt |
//! |---|---|
//! | `MOVED` | at once, on the server that it names |
//! | `ASK` | at once, on the server that it names, after `ASKING` |
//! | `TRYAGAIN`, `CLUSTERDOWN` | after a pause |
//! | "not a master" | after a pause, on the new master |
//! | anything else | none: the caller gets the error |
//!
//! Retrying is safe because every script may run twice. All attempts together have one time
//! limit, but the reply to one of them may be awaited for longer: see `late.rs`.

use std::sync::Arc;
use std::time::Duration;

use redis::RedisError;

#[cfg(feature = "cluster")]
use super::cluster::{Cluster, slot_of};
use super::connection::Connection;
use super::late::Wait;
use super::supervisor::Supervisor;
use super::topology::Topology;
use crate::backend::BackendError;
use crate::backend::redis::server_error;
use crate::os::backoff::Backoff;
use crate::os::clock::{self, Moment};
use crate::timing::transfer_time;

/// After this many attempts a redirection is followed only after a pause: servers may redirect in a circle.
#[cfg(feature = "cluster")]
const FAST_RETRIES: u32 = 3;
/// Pauses between attempts, doubling.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(160));

/// The route of one call. See the [module](self).
pub(crate) struct Route<'a> {
    topology: &'a Topology,
    pub(crate) record: &'a str,
    connect: Duration,
    pub(crate) limit: Duration,
    /// A late reply is still awaited until then.
    pub(crate) reply_by: Moment,
    /// The size of a large result in the request or its reply.
    pub(crate) large_result: u64,
    until: Option<Moment>,
    retries: u32,
    /// The server that an `ASK` named.
    #[cfg(feature = "cluster")]
    asking: Option<String>,
}

impl<'a> Route<'a> {
    /// Waits for the first connection for at most `connect`. From then on the call may take `limit`.
    pub(crate) fn new(
        topology: &'a Topology,
        record: &'a str,
        connect: Duration,
        limit: Duration,
    ) -> Self {
        Self {
            topology,
            record,
            connect,
            limit,
            reply_by: Moment::ZERO,
            large_result: 0,
            until: None,
            retries: 0,
            #[cfg(feature = "cluster")]
            asking: None,
        }
    }

    /// The connection for the next attempt.
    pub(crate) async fn connection(&mut self) -> Result<Arc<Connection>, BackendError> {
        let connect = match self.until {
            Some(until) => until.since(clock::now()),
            None => self.connect,
        };
        let connection = match self.topology {
            Topology::Single(supervisor) => supervisor.connection(connect).await,
            #[cfg(feature = "cluster")]
            Topology::Cluster(cluster) => match &self.asking {
                Some(address) => cluster.connection_to(address, connect).await,
                None => cluster.connection(slot_of(self.record), connect).await,
            },
        }?;
        self.until.get_or_insert_with(|| clock::now() + self.limit);
        Ok(connection)
    }

    /// Like [`connection`](Self::connection), but can pass the backlog of a quorum's node.
    pub(crate) async fn connection_to_renew(&mut self) -> Result<Arc<Connection>, BackendError> {
        let supervisor = self.topology.single();
        let Some(connection) = supervisor.and_then(Supervisor::current_for_renewals) else {
            return self.connection().await;
        };
        self.until.get_or_insert_with(|| clock::now() + self.limit);
        Ok(connection)
    }

    /// Whether the next command needs an `ASKING` before it, because the cluster is moving the key to that server.
    pub(crate) fn is_asking(&self) -> bool {
        #[cfg(feature = "cluster")]
        return self.asking.is_some();
        #[cfg(not(feature = "cluster"))]
        false
    }

    pub(crate) fn time_left(&self) -> Duration {
        self.until
            .map_or(self.limit, |until| until.since(clock::now()))
    }

    /// For how long the call has waited, after it was given up.
    pub(crate) fn waited(&self) -> Duration {
        let late = self
            .until
            .map(|until| self.reply_by.min(clock::now()).since(until));
        self.limit + late.unwrap_or_default()
    }

    /// Waits for the reply to one attempt. `None` if it is given up.
    pub(crate) fn await_reply<T>(
        &self,
        connection: &Connection,
        call: impl Future<Output = T>,
    ) -> impl Future<Output = Option<T>> {
        let is_patient = self.reply_by > Moment::ZERO;
        let mut wait = Wait::new(if is_patient {
            self.limit
        } else {
            self.time_left()
        });
        wait.reply_by = self.reply_by;
        // Other connections take a share of a slow link.
        wait.allowance = transfer_time(self.large_result * 3 / 2);
        connection.await_reply(wait, call, || self.refresh())
    }

    /// In a cluster, another server may have the key by now.
    fn refresh(&self) {
        match self.topology {
            Topology::Single(_) => {}
            #[cfg(feature = "cluster")]
            Topology::Cluster(cluster) => cluster.refresh(),
        }
    }

    /// Converts the error of the last attempt.
    pub(crate) fn explain(&self, connection: &Connection, error: RedisError) -> BackendError {
        #[cfg(feature = "cluster")]
        if matches!(self.topology, Topology::Cluster(_)) && server_error::is_elsewhere(&error) {
            let redirect = error.redirect_node();
            if redirect.is_some_and(|(to, _)| full_address(to, connection) == connection.address())
            {
                return redirected_to_itself(connection.address(), error);
            }
            return server_error::slot_is_moving(connection.address(), error);
        }
        server_error::failed(connection.address(), error)
    }

    /// Whether to retry after this error. Returns after the pause, if one is needed.
    pub(crate) async fn retries_after(
        &mut self,
        connection: &Connection,
        error: &RedisError,
    ) -> bool {
        match self.topology {
            // the supervisor looks up the master again
            Topology::Single(_) if connection.is_retired() || server_error::is_no_master(error) => {
                connection.retire();
                self.pause().await
            }
            Topology::Single(_) => false,
            #[cfg(feature = "cluster")]
            Topology::Cluster(cluster) => self.redirected(cluster, connection, error).await,
        }
    }

    #[cfg(feature = "cluster")]
    async fn redirected(
        &mut self,
        cluster: &Cluster,
        connection: &Connection,
        error: &RedisError,
    ) -> bool {
        self.asking = None;
        match (error.code(), error.redirect_node()) {
            (Some("MOVED"), Some((to, slot))) => {
                cluster.moved(slot, &full_address(to, connection));
                self.retry().await
            }
            (Some("ASK"), Some((to, _))) => {
                self.asking = Some(full_address(to, connection));
                self.retry().await
            }
            (Some("TRYAGAIN" | "CLUSTERDOWN"), _) => {
                cluster.refresh();
                self.pause().await
            }
            _ if connection.is_retired() || server_error::is_no_master(error) => {
                cluster.refresh();
                self.pause().await
            }
            _ => {
                if error.is_io_error() || error.is_connection_dropped() {
                    cluster.refresh();
                }
                false
            }
        }
    }

    /// Retries at once, or after a pause if there were many redirections.
    #[cfg(feature = "cluster")]
    async fn retry(&mut self) -> bool {
        if self.retries >= FAST_RETRIES {
            return self.pause().await;
        }
        self.retries += 1;
        !self.time_left().is_zero()
    }

    /// Returns `false` if the time limit would end during the pause.
    async fn pause(&mut self) -> bool {
        let pause = PAUSES.after(self.retries);
        self.retries += 1;
        if self.time_left() <= pause {
            return false;
        }
        clock::sleep(pause).await;
        true
    }
}

/// The error for a redirection to the address that was asked. A node doesn't name itself, so
/// another one has probably replied.
#[cfg(feature = "cluster")]
fn redirected_to_itself(address: &str, error: RedisError) -> BackendError {
    let text = server_error::message(&error).unwrap_or_default();
    let message = format!(
        "Redis at {address} redirects this key to that same address ({text}); unless its slot is \
         moving, a proxy or a service mesh sends this address to another node, so check that each \
         node has its own address, and that it leads to that node"
    );
    BackendError::new(crate::backend::BackendErrorKind::NotReady, message)
}

/// The address in a redirection. A server may leave out the host if it is its own, and writes `?` if it knows no name.
#[cfg(feature = "cluster")]
fn full_address(to: &str, connection: &Connection) -> String {
    let port = to.trim_start_matches('?').strip_prefix(':');
    match (port, connection.address().rsplit_once(':')) {
        (Some(port), Some((host, _))) => format!("{host}:{port}"),
        _ => to.to_owned(),
    }
}
