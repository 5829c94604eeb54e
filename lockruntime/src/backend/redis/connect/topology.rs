//! The servers behind one URL: a single one, or the masters of a cluster.

use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "cluster")]
use super::cluster::{Cluster, slot_of};
use super::connection::Addressed;
use super::supervisor::{Source, Supervisor};
use crate::backend::patience::MinWait;
use crate::backend::{BackendError, Notifier};
use crate::health::Health;

/// How long a health check waits for a connection.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The servers that hold the locks.
pub(crate) enum Topology {
    /// One server has all keys.
    Single(Arc<Supervisor>),
    /// Each master has some.
    #[cfg(feature = "cluster")]
    Cluster(Box<Cluster>),
}

impl Topology {
    pub(crate) fn new(source: Source) -> Self {
        Self::Single(Arc::new(Supervisor::new(source)))
    }

    /// Marks the server as one node of a quorum.
    #[cfg(feature = "quorum")]
    pub(crate) fn join_quorum(&mut self) {
        match self {
            Self::Single(supervisor) => {
                let supervisor = Arc::get_mut(supervisor).expect("a new topology isn't shared");
                supervisor.is_node = true;
            }
            #[cfg(feature = "cluster")]
            Self::Cluster(_) => {}
        }
    }

    /// The addresses, for logs and errors.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Single(supervisor) => supervisor.name(),
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.name(),
        }
    }

    pub(crate) fn min_wait(&self) -> MinWait {
        match self {
            Self::Single(supervisor) => supervisor.min_wait(),
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.min_wait(),
        }
    }

    /// See [`Backend::part`](crate::backend::Backend::part). The slots are divided evenly, because a master usually has neighbouring ones.
    pub(crate) fn part(&self, record: &str) -> usize {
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
    pub(crate) fn has_left(&self, address: &str) -> bool {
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
    pub(crate) fn single(&self) -> Option<&Supervisor> {
        match self {
            Self::Single(supervisor) => Some(supervisor),
            #[cfg(feature = "cluster")]
            Self::Cluster(_) => None,
        }
    }

    /// See [`Supervisor::unused_record`]. `address` is that of a server with keys.
    pub(crate) fn unused_record(&self, address: &str, name: &str) -> Option<String> {
        match self {
            Self::Single(supervisor) => {
                let _ = address;
                supervisor.unused_record(name)
            }
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.unused_record(address, name),
        }
    }

    /// The supervisor of this lock's master. `None` while a cluster has no master for its slot.
    pub(crate) fn master_of(&self, record: &str) -> Option<Arc<Supervisor>> {
        match self {
            Self::Single(supervisor) => {
                let _ = record;
                Some(Arc::clone(supervisor))
            }
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.supervisor_of(slot_of(record)),
        }
    }

    /// The supervisor of the master at `address`.
    pub(crate) fn master_at(&self, address: &str) -> Result<Arc<Supervisor>, BackendError> {
        match self {
            Self::Single(supervisor) => {
                let _ = address;
                Ok(Arc::clone(supervisor))
            }
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => {
                let supervisor = cluster.supervisor(address);
                supervisor.map_err(|failure| failure.into_error(address))
            }
        }
    }

    /// The supervisors of all masters that are known so far.
    pub(crate) fn masters(&self) -> Vec<Arc<Supervisor>> {
        match self {
            Self::Single(supervisor) => vec![Arc::clone(supervisor)],
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.supervisors(),
        }
    }

    /// Whether the server is one node of a quorum, which has no `once`.
    pub(crate) fn is_node(&self) -> bool {
        self.single().is_some_and(|supervisor| supervisor.is_node)
    }

    /// Keeps the connections open, forever.
    pub(crate) async fn run(&self, channel: &str, notifier: &Notifier) {
        match self {
            Self::Single(supervisor) => supervisor.run(channel, notifier).await,
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.run(channel, notifier).await,
        }
    }

    /// The connections to all servers that have keys.
    pub(crate) async fn connections(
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

    pub(crate) async fn health(&self) -> Result<Health, BackendError> {
        match self {
            Self::Single(supervisor) => supervisor.health(CHECK_TIMEOUT).await,
            #[cfg(feature = "cluster")]
            Self::Cluster(cluster) => cluster.health(CHECK_TIMEOUT).await,
        }
    }
}
