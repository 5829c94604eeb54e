//! The schedule of faults, from a seed. The seed determines the faults and their times, but not how the machine schedules processes.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::topology::Topology;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// `kill -9` of a worker, which is started again.
    WorkerKilled,
    /// A worker is paused for less than its leases.
    WorkerPausedShort,
    /// A worker is paused for longer than its leases, unless they are [`MILD_LEASE`].
    WorkerPausedLong,
    /// A worker's connections end with a reset. New ones are accepted.
    Cut,
    /// A worker's connections are dropped silently. The next packet gets a reset.
    Forgotten,
    /// A worker's connections are dropped silently. Packets get no reply.
    ForgottenSilently,
    /// A worker's connections end, and new ones are refused.
    Refused,
    /// Everything between a worker and the server is dropped silently.
    BlackHole,
    /// A worker's requests are lost, but not the server's replies.
    RequestsLost,
    /// The server's replies to a worker are lost, but not its requests.
    RepliesLost,
    /// A worker's requests arrive when the fault is over.
    RequestsLate,
    /// The server's replies to a worker arrive when the fault is over.
    RepliesLate,
    /// Each direction takes up to 200 ms.
    Latency,
    /// A round trip takes 200 to 500 ms.
    LongRoundTrips,
    /// Each direction is slow, and then the worker's requests are lost.
    SlowThenSilent,
    /// The reply to one script is lost with its connection.
    OneReplyLost,
    /// One script is lost with its connection.
    OneRequestLost,
    /// Packets between a worker and the server are lost, in both directions.
    Partition,
    /// A worker's packets are lost, but not the server's.
    PartitionOut,
    /// Packets to a worker are lost, but not its own.
    PartitionIn,
    /// Handoff messages to a worker are lost.
    AnnouncementsLost,
    /// `kill -9` of the server, which restarts with its data.
    ServerRestarted,
    /// `kill -9` of the server, which restarts without data.
    ServerRestartedEmpty,
    /// The server is paused.
    ServerPaused,
    /// `CLIENT KILL` of all connections that have no subscription.
    ClientsKilled,
    /// `CLIENT KILL` of all connections that have one.
    SubscribersKilled,
    /// `SCRIPT FLUSH`.
    ScriptsFlushed,
    /// `CLIENT PAUSE`.
    ClientsPaused,
    /// The server has no free memory, and evicts nothing.
    ServerFull,
    /// The server has reached `maxclients`. All clients have to reconnect, and are refused.
    ClientsRefused,
    /// The workers' password changes on all servers, and the connections that used the old one are closed. It excuses nothing.
    PasswordRotated,
    /// `FLUSHALL`.
    DataFlushed,
    /// The server's wall clock is set forward by more than all leases.
    ServerClockForward,
    /// The server's wall clock is set back, but not to before a loss of data. The next fault of the server comes after it has reached the old time again.
    ServerClockBack,
    /// The largest possible minority of the masters is paused.
    MinorityPaused,
    /// So many masters are paused that the rest has no majority.
    MajorityPaused,
    /// `kill -9` of so many masters that the rest has no majority. They restart with their data.
    MajorityRestarted,
    /// `kill -9` of a master, which comes back as a replica of the new one.
    MasterReplaced,
    /// A master is paused until another one has replaced it, and then continues.
    MasterFrozen,
    /// A manual failover to a replica.
    MasterSwapped,
    /// The host name leads to the replica from now on, which becomes the master. The old master becomes its replica, and keeps its
    /// connections.
    NameMoved,
    /// The synchronous replica is paused, so durable commits hang.
    ReplicaPaused,
    /// `kill -9` of PgBouncer, which is started again.
    PoolerRestarted,
    /// Slots move to another master, and back.
    SlotsMoved,
    /// A failover that wasn't planned. It follows from another fault, or the sentinels were paused and took a working master for dead.
    Failover,
}

/// Faults of one worker or its network.
pub const OF_WORKERS: [Kind; 21] = [
    Kind::WorkerKilled,
    Kind::WorkerPausedShort,
    Kind::WorkerPausedLong,
    Kind::Cut,
    Kind::Forgotten,
    Kind::ForgottenSilently,
    Kind::Refused,
    Kind::BlackHole,
    Kind::RequestsLost,
    Kind::RepliesLost,
    Kind::RequestsLate,
    Kind::RepliesLate,
    Kind::Latency,
    Kind::LongRoundTrips,
    Kind::SlowThenSilent,
    Kind::OneReplyLost,
    Kind::OneRequestLost,
    Kind::Partition,
    Kind::PartitionOut,
    Kind::PartitionIn,
    Kind::AnnouncementsLost,
];

/// Faults that need a separate network, see [`enter_own_network`](crate::fault::enter_own_network). Without one they are skipped and
/// counted, and the proxy's faults replace them.
pub const OF_PACKETS: [Kind; 3] = [Kind::Partition, Kind::PartitionOut, Kind::PartitionIn];

/// Stalls, pauses and delays. They lose nothing and last three seconds at most, so a lock with
/// [`MILD_LEASE`] has to survive them.
pub const MILD: [Kind; 10] = [
    Kind::WorkerPausedShort,
    Kind::WorkerPausedLong,
    Kind::RequestsLate,
    Kind::RepliesLate,
    Kind::Latency,
    Kind::LongRoundTrips,
    Kind::ServerPaused,
    Kind::ClientsPaused,
    Kind::MajorityPaused,
    Kind::ReplicaPaused,
];

/// The lease of every call in a run with only [`MILD`] faults. It is the library's default.
pub const MILD_LEASE: Duration = Duration::from_secs(30);

/// The time between rare faults. A node of a quorum that lost its data counts again after a minute, and only one may be missing at a time.
pub const BETWEEN_RARE: Duration = Duration::from_secs(63);

/// How far the server's clock is set forward: more than all leases, presence timeouts and requests.
pub const CLOCK_FORWARD: Duration = Duration::from_secs(5);

impl Kind {
    /// Its name in reports and files.
    #[must_use]
    pub fn name(self) -> String {
        format!("{self:?}")
    }

    /// The kind with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Topology::ALL
            .into_iter()
            .flat_map(Topology::kinds)
            .chain([Self::Failover])
            .find(|kind| kind.name() == name)
    }

    /// Whether a living waiter may lose its place, because it gets no replies or its ticket is lost.
    #[must_use]
    pub fn costs_places(self) -> bool {
        !matches!(
            self,
            Self::ClientsKilled
                | Self::PasswordRotated
                | Self::SubscribersKilled
                | Self::ScriptsFlushed
                | Self::AnnouncementsLost
                | Self::Cut
                | Self::Forgotten
        )
    }

    /// Whether a worker can renew again as soon as it is over. Such a fault costs a lease only if it is long enough, like a stall.
    #[must_use]
    pub fn only_delays(self) -> bool {
        matches!(
            self,
            Self::WorkerPausedShort | Self::Latency | Self::OneReplyLost | Self::OneRequestLost
        )
    }

    /// Whether it can hold up a request for more than one more round trip.
    #[must_use]
    pub fn delays_requests(self) -> bool {
        !matches!(self, Self::AnnouncementsLost | Self::ScriptsFlushed)
    }

    /// Whether a call may fail because of this fault. Short faults don't affect calls that can wait. A broken connection to a reachable
    /// server only needs a reconnect, and doesn't affect any call.
    #[must_use]
    pub fn costs_calls(self, can_wait: bool) -> bool {
        let reconnects = matches!(self, Self::Forgotten | Self::ForgottenSilently);
        let passes = matches!(
            self,
            Self::ClientsRefused | Self::LongRoundTrips | Self::NameMoved | Self::ServerFull
        );
        !(reconnects || passes && can_wait)
    }

    /// The shortest and longest duration in milliseconds.
    fn length(self) -> (u64, u64) {
        match self {
            Self::Cut
            | Self::ClientsKilled
            | Self::SubscribersKilled
            | Self::ScriptsFlushed
            | Self::DataFlushed
            | Self::ServerClockForward => (0, 1),
            Self::PasswordRotated => (0, 60),
            Self::WorkerPausedShort => (100, 450),
            Self::WorkerPausedLong => (2_100, 3_000),
            Self::OneReplyLost | Self::OneRequestLost => (1_000, 1_500),
            Self::WorkerKilled
            | Self::ClientsPaused
            | Self::ClientsRefused
            | Self::Forgotten
            | Self::ServerFull => (200, 700),
            Self::ServerRestarted | Self::ServerRestartedEmpty | Self::PoolerRestarted => (0, 800),
            Self::ServerPaused
            | Self::ReplicaPaused
            | Self::Failover
            | Self::MinorityPaused
            | Self::MajorityPaused
            | Self::MajorityRestarted => (100, 2_000),
            // at least: they last until all servers have settled
            Self::MasterReplaced | Self::MasterFrozen => (3_000, 4_000),
            Self::MasterSwapped | Self::NameMoved => (1_500, 2_500),
            Self::SlotsMoved => (100, 300),
            Self::Latency | Self::AnnouncementsLost => (500, 1_500),
            Self::SlowThenSilent | Self::LongRoundTrips => (1_500, 3_000),
            Self::ForgottenSilently => (500, 1_500),
            Self::Refused
            | Self::BlackHole
            | Self::Partition
            | Self::PartitionOut
            | Self::PartitionIn
            | Self::ServerClockBack
            | Self::RequestsLost
            | Self::RepliesLost
            | Self::RequestsLate
            | Self::RepliesLate => (200, 1_800),
        }
    }
}

/// A fault to come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Planned {
    /// Time after the start.
    pub at: Duration,
    /// What.
    pub kind: Kind,
    /// The worker; `None` for the server.
    pub worker: Option<usize>,
    /// How long.
    pub length: Duration,
    /// A random number for choices within the fault.
    pub choice: u64,
}

impl Planned {
    /// A line for people.
    #[must_use]
    pub fn line(&self) -> String {
        let target = self
            .worker
            .map_or_else(|| "server".to_owned(), |worker| format!("worker {worker}"));
        format!(
            "{:>9.3} s  {:<20} {target:<9} {:>5} ms",
            self.at.as_secs_f64(),
            self.kind.name(),
            self.length.as_millis()
        )
    }
}

/// The part of the run after which there are no faults.
pub const QUIET_FROM: f64 = 0.8;

/// Two lists of faults, for the workers and for the server. Each is sorted and has no overlaps. There are no faults in the last fifth of
/// the run.
///
/// The faults come in rounds. Each round has every kind once, and three deaths. Rare faults come in between. `only` selects kinds; empty
/// means all.
#[must_use]
pub fn plan(
    topology: Topology,
    seed: u64,
    time: Duration,
    workers: usize,
    only: &[Kind],
) -> (Vec<Planned>, Vec<Planned>) {
    let selected = |kinds: &[Kind]| -> Vec<Kind> {
        let selected = |kind: &&Kind| only.is_empty() || only.contains(kind);
        kinds.iter().filter(selected).copied().collect()
    };
    let mut random = StdRng::seed_from_u64(seed);
    let until = time.mul_f64(QUIET_FROM);
    let of_workers = lane(
        &mut random,
        &selected(topology.of_workers()),
        &[],
        until,
        250,
        |random| Some(random.random_range(0..workers)),
    );
    let (often, rare) = (selected(topology.of_servers()), selected(topology.rare()));
    let of_the_servers = lane(&mut random, &often, &rare, until, 1_200, |_| None);
    (of_workers, of_the_servers)
}

/// The same for `only` [`MILD`] faults. They are further apart, because a queue needs time to get
/// going again, and a fault shows nothing unless it hits a function.
#[must_use]
pub fn plan_mild(
    topology: Topology,
    seed: u64,
    time: Duration,
    workers: usize,
    only: &[Kind],
) -> (Vec<Planned>, Vec<Planned>) {
    let selected = |kinds: &[Kind]| -> Vec<Kind> {
        let kinds = kinds.iter().copied();
        kinds.filter(|kind| only.contains(kind)).collect()
    };
    let mut kinds = selected(topology.of_workers());
    // Only a long pause makes even a short function outlast a waiter's presence.
    if kinds.contains(&Kind::WorkerPausedLong) {
        kinds.extend([Kind::WorkerPausedLong; 2]);
    }
    let mut random = StdRng::seed_from_u64(seed);
    let until = time.mul_f64(QUIET_FROM);
    let of_workers = lane(&mut random, &kinds, &[], until, 1_000, |random| {
        Some(random.random_range(0..workers))
    });
    let kinds = selected(topology.of_servers());
    let of_servers = lane(&mut random, &kinds, &[], until, 6_000, |_| None);
    (of_workers, of_servers)
}

fn lane(
    random: &mut StdRng,
    kinds: &[Kind],
    rare: &[Kind],
    until: Duration,
    pause: u64,
    mut target: impl FnMut(&mut StdRng) -> Option<usize>,
) -> Vec<Planned> {
    let mut at = Duration::from_millis(500);
    let mut planned: Vec<Planned> = Vec::new();
    let (mut next_rare, mut rare) = (at, rare.iter().cycle());
    if kinds.is_empty() && rare.clone().next().is_none() {
        return planned;
    }
    loop {
        if kinds.is_empty() {
            at = at.max(next_rare);
        }
        let mut round = kinds.to_vec();
        // more deaths, because their effects only show by chance
        if kinds.contains(&Kind::WorkerKilled) {
            round.extend([Kind::WorkerKilled; 2]);
        }
        round.shuffle(random);
        let mut round = round.into_iter();
        while let Some(kind) = if at >= next_rare
            && let Some(kind) = rare.next()
        {
            next_rare = at + BETWEEN_RARE;
            Some(*kind)
        } else {
            round.next()
        } {
            let (from, to) = kind.length();
            let length = Duration::from_millis(random.random_range(from..to));
            if at + length > until {
                return planned;
            }
            planned.push(Planned {
                at,
                kind,
                worker: target(random),
                length,
                choice: random.random(),
            });
            at += length + Duration::from_millis(random.random_range(pause / 2..pause * 3 / 2));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_fixes_the_plan_and_its_end_is_quiet() {
        let time = Duration::from_secs(120);
        for topology in Topology::ALL {
            let (workers, servers) = plan(topology, 7, time, 4, &[]);
            assert_eq!(
                (workers.clone(), servers.clone()),
                plan(topology, 7, time, 4, &[])
            );
            assert_ne!(workers, plan(topology, 8, time, 4, &[]).0);
            for lane in [&workers, &servers] {
                assert!(lane.is_sorted_by_key(|fault| fault.at));
                for pair in lane.windows(2) {
                    assert!(pair[0].at + pair[0].length < pair[1].at);
                }
                let last = lane.last().unwrap();
                assert!(last.at + last.length <= time.mul_f64(QUIET_FROM));
            }
            for kind in topology.kinds() {
                assert_eq!(Kind::named(&kind.name()), Some(kind));
                let least = if topology.rare().contains(&kind) {
                    1
                } else {
                    3
                };
                let lanes = workers.iter().chain(&servers);
                assert!(
                    lanes.filter(|fault| fault.kind == kind).count() >= least,
                    "{topology:?}: {kind:?}"
                );
            }
        }
    }

    #[test]
    fn rare_faults_are_far_apart() {
        let (_, servers) = plan(Topology::Quorum, 3, Duration::from_secs(600), 4, &[]);
        let rare = Topology::Quorum.rare();
        let rare: Vec<_> = servers
            .iter()
            .filter(|fault| rare.contains(&fault.kind))
            .collect();
        assert!(rare.len() >= 6, "{}", rare.len());
        for pair in rare.windows(2) {
            assert_ne!(pair[0].kind, pair[1].kind);
            assert!(pair[1].at - pair[0].at >= BETWEEN_RARE);
        }
    }

    #[test]
    fn chosen_kinds_come_alone() {
        let time = Duration::from_secs(200);
        for topology in Topology::ALL {
            for kind in topology.kinds() {
                let (workers, servers) = plan(topology, 1, time, 4, &[kind]);
                let mut planned = workers.iter().chain(&servers).peekable();
                assert!(planned.peek().is_some(), "{topology:?}: {kind:?}");
                assert!(planned.all(|fault| fault.kind == kind));
            }
        }
    }

    #[test]
    fn the_short_run_has_every_kind() {
        for topology in Topology::ALL {
            let (workers, servers) = plan(topology, 1, Duration::from_secs(40), 4, &[]);
            let planned: Vec<_> = (workers.iter().chain(&servers))
                .map(|fault| fault.kind)
                .collect();
            let missing: Vec<_> = topology
                .kinds()
                .filter(|kind| !planned.contains(kind) && !topology.rare().contains(kind))
                .collect();
            assert_eq!(missing, [], "{topology:?}");
        }
    }
}
