//! The master's replicas, as each sentinel has last listed them.

use std::sync::Mutex;
use std::time::Duration;

use super::promotion::{self, Replica};
use crate::os::clock::Moment;
use crate::os::mutex::lock;

/// What one sentinel says about its master.
#[derive(Clone, Default)]
pub(crate) struct View {
    pub(crate) replicas: Vec<Replica>,
    /// It leads a failover, and has yet to see its chosen replica promoted.
    pub(crate) is_promoting: bool,
    /// Its `down-after-milliseconds`.
    pub(crate) down_after: Duration,
}

/// How the sentinels have answered one query.
#[derive(Clone, Copy, Default)]
pub(crate) struct Poll {
    pub(crate) asked_at: Moment,
    /// How many have named the newest master, and how many another server.
    pub(crate) votes: usize,
    pub(crate) against: usize,
    pub(crate) has_majority: bool,
}

#[derive(Default)]
pub(crate) struct ReplicaViews(Mutex<Latest>);

#[derive(Default)]
struct Latest {
    /// The address of the master whose views these are.
    master: String,
    views: Vec<View>,
    poll: Poll,
}

impl ReplicaViews {
    /// Takes the `views` of the sentinels that name this master. Without any, the last ones stay.
    pub(crate) fn learn(&self, master: String, views: Vec<View>, poll: Poll) {
        let mut latest = lock(&self.0);
        latest.poll = poll;
        if !views.is_empty() {
            latest.master = master;
            latest.views = views;
        }
    }

    /// The highest minimum by any sentinel's list, because any may lead the failover. `None` until
    /// they have named this master, and while one replaces it.
    pub(super) fn count_minimum(&self, master: &str, info: &str) -> Option<usize> {
        let latest = lock(&self.0);
        if latest.master != master || latest.is_promoting() {
            return None;
        }
        let has_majority = latest.poll.has_majority;
        let lists = latest.views.iter().map(|view| &view.replicas);
        let minimums = lists.map(|it| promotion::count_minimum_by_sentinel(info, it, has_majority));
        minimums.max()
    }

    /// The most replicas that any sentinel could promote.
    pub(crate) fn count_candidates(&self) -> usize {
        let count = |view: &View| {
            view.replicas
                .iter()
                .filter(|it| it.may_be_promoted())
                .count()
        };
        lock(&self.0).views.iter().map(count).max().unwrap_or(0)
    }

    pub(super) fn asked_at(&self) -> Moment {
        lock(&self.0).poll.asked_at
    }

    /// The longest `down-after-milliseconds` of any sentinel.
    pub(crate) fn down_after(&self) -> Option<Duration> {
        lock(&self.0).views.iter().map(|view| view.down_after).max()
    }

    /// Says what keeps the writes of this master unconfirmed, and what to do.
    pub(super) fn explain(&self, master: &str) -> String {
        let latest = lock(&self.0);
        let Poll { votes, against, .. } = latest.poll;
        let mut replicas = latest.views.iter().flat_map(|view| &view.replicas);
        if latest.master != master {
            "No sentinel that replies names this server as the current master. If that outlasts a \
             failover, compare SENTINEL GET-MASTER-ADDR-BY-NAME on each sentinel"
                .to_owned()
        } else if latest.is_promoting() {
            "A sentinel is promoting a replica. If that lasts, check the replica that its log names \
             after +selected-slave"
                .to_owned()
        } else if !latest.poll.has_majority {
            let remedy = if against > 0 {
                format!(
                    "the sentinels disagree, and {against} name another server. Compare SENTINEL \
                     GET-MASTER-ADDR-BY-NAME on each"
                )
            } else {
                "most sentinels are unreachable. Let this host reach each address in SENTINEL \
                 SENTINELS"
                    .to_owned()
            };
            format!(
                "Only {votes} sentinel(s) name this master, so at least one replica has to confirm, \
                 and each that they list, even if it is down: {remedy}. If a replica or a sentinel \
                 has gone for good, run SENTINEL RESET on each sentinel, 30 s apart"
            )
        } else if replicas.any(Replica::is_hidden) {
            "Check INFO replication on each replica. The sentinels also know one with \
             `replica-announced no`, which counts even if it is down. If it has gone for good, run \
             SENTINEL RESET on each sentinel, 30 s apart"
                .to_owned()
        } else {
            "A replica counts until most sentinels see it down, so check INFO replication on each, \
             and repair or stop one that lags or has no link. Keep two of the same priority, so that \
             one may fail"
                .to_owned()
        }
    }
}

impl Latest {
    fn is_promoting(&self) -> bool {
        self.views.iter().any(|view| view.is_promoting)
    }
}
