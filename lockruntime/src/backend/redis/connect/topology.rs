//! The servers behind one URL: a single one, or the masters of a cluster.

use std::time::Duration;

#[cfg(feature = "cluster")]
use super::cluster::{Cluster, slot_of};
use super::connection::Addressed;
use super::supervisor::{Source, Supervisor, Unconfirmed, Written};
use crate::backend::patience::MinWait;
use crate::backend::{BackendError, Notifier};
use crate::health::Health;
use crate::os::clock::Moment;

/// How long a health check waits for a connection.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The servers that hold the locks.
pub(in crate::backend::redis) enum Topology {
    /// One server has all keys.
    Single(Box<Supervisor>),
    /// Each master has some.
    #[cfg(feature = "cluster")]
    Cluster(Box<Cluster>),
}

impl Topology {
    pub(in crate::backend::redis) fn new(source: Source) -> Self {
        Self::Single(Box::new(Supervisor::new(source)))
    }

    /// Marks the server as one node of a quorum.
    #[cfg(feature = "quorum")]
    pub(in crate::backend::redis) fn join_quorum(&mut self) {
        match self {
            Self::Single(supervisor) => supervisor.is_node = true,
            #[cfg(feature = "cluster")]
            Self::Cluster(_) => {}
        }
    }

    /// The addresses, for logs and errors.
    pub(in crate::backend::redis) fn name(&self) -> &str {
        match self {
            Self::Single(supervisor) => supervisor.name(),
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.name(),
        }
    }

    pub(in crate::backend::redis) fn min_wait(&self) -> MinWait {
        match self {
            Self::Single(supervisor) => supervisor.min_wait(),
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.min_wait(),
        }
    }

    /// See [`Backend::part`](crate::backend::Backend::part). The slots are divided evenly, because a master usually has neighbouring ones.
    pub(in crate::backend::redis) fn part(&self, record: &str) -> usize {
        match self {
            Self::Single(_) => {
                let _ = record;
                0
            }
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.part(slot_of(record)),
        }
    }

    /// Whether the server at `address` isn't a master of the cluster any more.
    pub(in crate::backend::redis) fn has_left(&self, address: &str) -> bool {
        match self {
            Self::Single(_) => {
                let _ = address;
                false
            }
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => !cluster.is_master(address),
        }
    }

    /// The supervisor, if one server has all keys.
    pub(in crate::backend::redis) fn single(&self) -> Option<&Supervisor> {
        match self {
            Self::Single(supervisor) => Some(supervisor),
            #[cfg(feature = "cluster")]
            Self::Cluster(_) => None,
        }
    }

    /// See [`Supervisor::unused_record`]. `address` is that of a server with keys.
    pub(in crate::backend::redis) fn unused_record(
        &self,
        address: &str,
        name: &str,
    ) -> Option<String> {
        match self {
            Self::Single(supervisor) => {
                let _ = address;
                supervisor.unused_record(name)
            }
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.unused_record(address, name),
        }
    }

    /// Whether the master of this lock is known to keep its data.
    pub(in crate::backend::redis) fn is_durable(&self, record: &str) -> bool {
        match self {
            Self::Single(supervisor) => {
                let _ = record;
                supervisor.durability.has_pass()
            }
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => (cluster.supervisor_of(slot_of(record)))
                .is_some_and(|supervisor| supervisor.durability.has_pass()),
        }
    }

    /// Waits for the verdict on the master of this lock, for as long as that takes.
    pub(in crate::backend::redis) async fn await_durability(
        &self,
        record: &str,
    ) -> Result<(), BackendError> {
        match self {
            Self::Single(supervisor) => {
                let _ = record;
                supervisor.durability.start();
                supervisor.durability.await_verdict().await
            }
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.await_durability(slot_of(record)).await,
        }
    }

    /// Whether the mark of a call that started at `since` is safe as soon as it is granted.
    pub(in crate::backend::redis) fn is_safe_at_once(&self, since: Moment) -> bool {
        (self.single()).is_some_and(|supervisor| supervisor.durability.is_safe_at_once(since))
    }

    /// Makes one attempt to confirm a mark on its current master.
    pub(in crate::backend::redis) async fn confirm_mark(
        &self,
        mark: &Written,
    ) -> Result<(), Unconfirmed> {
        match self {
            Self::Single(supervisor) => supervisor.confirm_mark(mark).await,
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => {
                let supervisor = cluster.supervisor_of(slot_of(&mark.record));
                let supervisor = supervisor.ok_or(Unconfirmed::OtherMaster)?;
                supervisor.confirm_mark(mark).await
            }
        }
    }

    /// Makes one attempt to confirm what the master at `address` has, however durable it is.
    pub(in crate::backend::redis) async fn confirm_at(
        &self,
        address: &str,
        written: &Written,
    ) -> Result<(), Unconfirmed> {
        match self {
            Self::Single(supervisor) => {
                let _ = address;
                supervisor.confirm(written).await
            }
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => match cluster.supervisor(address) {
                Ok(supervisor) => supervisor.confirm(written).await,
                Err(failure) => Err(Unconfirmed::Failed(failure.into_error(address))),
            },
        }
    }

    /// Whether the server is one node of a quorum, which has no `once`.
    pub(in crate::backend::redis) fn is_node(&self) -> bool {
        self.single().is_some_and(|supervisor| supervisor.is_node)
    }

    /// Keeps the connections open, forever.
    pub(in crate::backend::redis) async fn run(&self, channel: &str, notifier: &Notifier) {
        match self {
            Self::Single(supervisor) => supervisor.run(channel, notifier).await,
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.run(channel, notifier).await,
        }
    }

    /// The connections to all servers that have keys.
    pub(in crate::backend::redis) async fn connections(
        &self,
        limit: Duration,
    ) -> Result<Vec<Addressed>, BackendError> {
        match self {
            Self::Single(supervisor) => {
                let connection = supervisor.connection(limit).await?;
                Ok(vec![(connection.address().into(), Ok(connection))])
            }
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.connections(limit).await,
        }
    }

    pub(in crate::backend::redis) async fn health(&self) -> Result<Health, BackendError> {
        match self {
            Self::Single(supervisor) => supervisor.health(CHECK_TIMEOUT).await,
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.health(CHECK_TIMEOUT).await,
        }
    }
}
