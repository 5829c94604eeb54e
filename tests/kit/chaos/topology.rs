//! The kinds of servers, their faults, and the effects that these may have.

use super::plan::{Kind, OF_WORKERS};

/// The servers of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Topology {
    /// One server.
    #[default]
    Standalone,
    /// A master and its replica behind one host name, which always leads to the current master.
    Managed,
    /// Five independent masters.
    Quorum,
    /// A master with two replicas, and three sentinels.
    Sentinel,
    /// Three masters, each with a replica.
    Cluster,
    /// PostgreSQL with a synchronous replica, and PgBouncer.
    Postgres,
}

const OF_ONE_SERVER: [Kind; 13] = [
    Kind::ServerRestarted,
    Kind::ServerRestartedEmpty,
    Kind::ServerPaused,
    Kind::ClientsKilled,
    Kind::SubscribersKilled,
    Kind::ScriptsFlushed,
    Kind::ClientsPaused,
    Kind::ClientsRefused,
    Kind::ServerFull,
    Kind::PasswordRotated,
    Kind::DataFlushed,
    Kind::ServerClockForward,
    Kind::ServerClockBack,
];

/// Faults of a single server affect the master.
const OF_A_NAME: [Kind; 8] = [
    Kind::NameMoved,
    Kind::ClientsKilled,
    Kind::SubscribersKilled,
    Kind::ScriptsFlushed,
    Kind::ClientsPaused,
    Kind::ClientsRefused,
    Kind::ServerFull,
    Kind::PasswordRotated,
];

/// Faults of a single server affect one of the masters.
const OF_A_QUORUM: [Kind; 14] = [
    Kind::ServerRestarted,
    Kind::ServerPaused,
    Kind::ClientsKilled,
    Kind::SubscribersKilled,
    Kind::ScriptsFlushed,
    Kind::ClientsPaused,
    Kind::ClientsRefused,
    Kind::ServerFull,
    Kind::PasswordRotated,
    Kind::ServerClockForward,
    Kind::ServerClockBack,
    Kind::MinorityPaused,
    Kind::MajorityPaused,
    Kind::MajorityRestarted,
];

/// Faults of a single server affect the master.
const OF_SENTINELS: [Kind; 10] = [
    Kind::MasterReplaced,
    Kind::MasterFrozen,
    Kind::MasterSwapped,
    Kind::ClientsKilled,
    Kind::SubscribersKilled,
    Kind::ScriptsFlushed,
    Kind::ClientsPaused,
    Kind::ClientsRefused,
    Kind::ServerFull,
    Kind::PasswordRotated,
];

/// Faults of a single server affect any of the masters.
const OF_A_CLUSTER: [Kind; 11] = [
    Kind::MasterReplaced,
    Kind::MasterFrozen,
    Kind::MasterSwapped,
    Kind::SlotsMoved,
    Kind::ClientsKilled,
    Kind::SubscribersKilled,
    Kind::ScriptsFlushed,
    Kind::ClientsPaused,
    Kind::ClientsRefused,
    Kind::ServerFull,
    Kind::PasswordRotated,
];

const OF_POSTGRES: [Kind; 9] = [
    Kind::ServerRestarted,
    Kind::ServerPaused,
    Kind::ReplicaPaused,
    Kind::MasterReplaced,
    Kind::MasterFrozen,
    Kind::PoolerRestarted,
    Kind::ClientsKilled,
    Kind::SubscribersKilled,
    Kind::ClientsRefused,
];

impl Topology {
    /// All of them.
    pub const ALL: [Self; 6] = [
        Self::Standalone,
        Self::Managed,
        Self::Quorum,
        Self::Sentinel,
        Self::Cluster,
        Self::Postgres,
    ];

    /// Its name in arguments and files.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Standalone => "standalone",
            Self::Managed => "managed",
            Self::Quorum => "quorum",
            Self::Sentinel => "sentinel",
            Self::Cluster => "cluster",
            Self::Postgres => "postgres",
        }
    }

    /// The topology with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|topology| topology.name() == name)
    }

    /// Faults of workers and their network.
    #[must_use]
    pub fn of_workers(self) -> &'static [Kind] {
        &OF_WORKERS
    }

    /// Faults of servers.
    #[must_use]
    pub fn of_servers(self) -> &'static [Kind] {
        match self {
            Self::Standalone => &OF_ONE_SERVER,
            Self::Managed => &OF_A_NAME,
            Self::Quorum => &OF_A_QUORUM,
            Self::Sentinel => &OF_SENTINELS,
            Self::Cluster => &OF_A_CLUSTER,
            Self::Postgres => &OF_POSTGRES,
        }
    }

    /// Rare faults of servers.
    #[must_use]
    pub fn rare(self) -> &'static [Kind] {
        match self {
            Self::Standalone | Self::Managed | Self::Sentinel | Self::Cluster | Self::Postgres => {
                &[]
            }
            Self::Quorum => &[Kind::ServerRestartedEmpty, Kind::DataFlushed],
        }
    }

    /// All its faults.
    pub fn kinds(self) -> impl Iterator<Item = Kind> {
        [self.of_workers(), self.of_servers(), self.rare()]
            .into_iter()
            .flatten()
            .copied()
    }

    /// After how many heartbeats a waiter gets a free lock without a handoff message.
    #[must_use]
    pub fn attempts_for_a_free_lock(self) -> u8 {
        match self {
            Self::Quorum => 2,
            Self::Standalone | Self::Managed | Self::Sentinel | Self::Cluster | Self::Postgres => 1,
        }
    }

    /// Whether to check that waiters get the lock in the order of their arrival. A quorum doesn't guarantee that, and with failovers no
    /// single server sees all arrivals.
    #[must_use]
    pub fn keeps_order(self) -> bool {
        matches!(self, Self::Standalone | Self::Postgres)
    }

    /// Whether the server may have lost the lock after this fault, or ended it early. Then the old holder and a new one may run at the same
    /// time for one lease.
    ///
    /// On a quorum, a master that lost its data doesn't count, but a master whose clock was set does, see
    /// [`forgets_alone`](Self::forgets_alone).
    #[must_use]
    pub fn forgets(self, kind: Kind) -> bool {
        match self {
            Self::Standalone => matches!(
                kind,
                Kind::ServerRestartedEmpty | Kind::DataFlushed | Kind::ServerClockForward
            ),
            // the replica has caught up before it becomes the master
            Self::Managed => false,
            // each grant is on the disk and on the replica before its reply
            Self::Postgres => false,
            Self::Quorum => kind == Kind::ServerClockForward,
            // a replica may lack its master's latest writes
            Self::Sentinel | Self::Cluster => matches!(
                kind,
                Kind::MasterReplaced | Kind::MasterFrozen | Kind::MasterSwapped | Kind::Failover
            ),
        }
    }

    /// Whether one such fault is enough. On a quorum there must be other faults at the same time, so that the holder doesn't have all
    /// masters.
    #[must_use]
    pub fn forgets_alone(self) -> bool {
        self != Self::Quorum
    }
}
