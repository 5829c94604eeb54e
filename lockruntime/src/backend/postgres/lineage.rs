//! Keeps a manager whose URL has several hosts from moving to a primary that lacks its locks and
//! results: one that a failover has replaced, or one of another cluster.
//!
//! A primary's *lineage* is its cluster's system identifier and its timeline, which each promotion
//! raises. The manager's *home* is the latest primary that has granted or renewed one of its locks.
//!
//! 1. **Another host only passes with the home's cluster, and no earlier timeline.**
//! 2. **Only a grant makes a home.** Otherwise a stranger without our schema, or a copy that was
//!    promoted for a test, would lock the real primary out just because the manager has met it.
//! 3. **The home's own host always passes.** If it would fail rule 1, it was upgraded, restored or
//!    pointed elsewhere. The other hosts may have changed in the same way, so until the next grant,
//!    they also pass if they fit its new lineage. That also holds if it has returned as a standby,
//!    and for another host that has led to the same running server, as a second pooler does.
//! 4. **A server that doesn't tell its lineage passes**, as Aurora must.
//! 5. **A connection through a pooler asks again**, because it can outlive its server. Otherwise
//!    `pg_upgrade` behind two poolers would make the second one look like another cluster.
//!
//! All of this is in memory, so a new process takes the first primary that it finds, as libpq does.

use std::cmp::Ordering;
use std::sync::Mutex;

use super::grants::{ServerId, server_id};
use super::value::Row;
use crate::os::mutex::lock;

/// The timeline comes from the name of the current log file, because the control file only has a
/// promotion after the next checkpoint. With `now`, this can replace the check of a connection.
pub(super) const QUESTION: &str = concat!(
    "SELECT (date_part('epoch', clock_timestamp()) * 1000000)::bigint AS now, ",
    server_id!(),
    " AS server, system_identifier AS cluster,
      CASE WHEN NOT pg_is_in_recovery()
           THEN ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint END AS timeline
      FROM pg_control_system()"
);

#[derive(Clone, Copy, Debug)]
pub(super) struct Lineage {
    /// The server that has answered.
    pub(super) server: ServerId,
    cluster: i64,
    /// `None` on a standby.
    timeline: Option<u64>,
}

/// What one server is to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    OtherCluster,
    EarlierTimeline,
    /// Also if one of the two is a standby.
    SameTimeline,
    LaterTimeline,
}

impl Relation {
    /// Whether the server may have all that the other one has stored.
    pub(super) fn may_be_successor(self) -> bool {
        matches!(self, Self::SameTimeline | Self::LaterTimeline)
    }
}

impl Lineage {
    /// Reads the reply to [`QUESTION`].
    pub(super) fn read(row: &Row) -> Option<Self> {
        Some(Self {
            server: row.get("server").ok()?,
            cluster: row.get("cluster").ok()?,
            timeline: row.optional("timeline").ok()?,
        })
    }

    fn is_same_server(self, other: Self) -> bool {
        (self.cluster, self.server) == (other.cluster, other.server)
    }

    pub(super) fn compare_with(self, other: Self) -> Relation {
        if self.cluster != other.cluster {
            return Relation::OtherCluster;
        }
        let timelines = self.timeline.zip(other.timeline);
        match timelines.map(|(own, other)| own.cmp(&other)) {
            Some(Ordering::Less) => Relation::EarlierTimeline,
            Some(Ordering::Equal) | None => Relation::SameTimeline,
            Some(Ordering::Greater) => Relation::LaterTimeline,
        }
    }
}

/// The manager's home, if it has one.
#[derive(Default)]
pub(super) struct Home(Mutex<Option<Granter>>);

struct Granter {
    address: String,
    lineage: Lineage,
    /// What its host has answered since, if that is no successor (rule 3).
    changed: Option<Lineage>,
}

impl Granter {
    fn may_pass_to(&self, other: Lineage) -> bool {
        let mut known = self.changed.into_iter().chain([self.lineage]);
        known.any(|own| other.compare_with(own).may_be_successor())
    }

    fn move_to(&mut self, address: &str, successor: Lineage) {
        address.clone_into(&mut self.address);
        // A pooler can send the question to a standby, which is no home.
        if successor.timeline.is_some() {
            (self.lineage, self.changed) = (successor, None);
        }
    }
}

impl Home {
    pub(super) fn lineage(&self) -> Option<Lineage> {
        lock(&self.0).as_ref().map(|home| home.lineage)
    }

    pub(super) fn is_at(&self, address: &str) -> bool {
        lock(&self.0)
            .as_ref()
            .is_some_and(|home| home.address == address)
    }

    /// Says why the manager must not use the primary at `address` (rules 1 and 4).
    pub(super) fn find_objection(&self, address: &str, found: Option<Lineage>) -> Option<String> {
        let found = found?;
        let home = lock(&self.0);
        let home = home.as_ref().filter(|home| home.address != address)?;
        if home.may_pass_to(found) {
            return None;
        }
        let (cause, advice) = if found.cluster == home.lineage.cluster {
            (
                "is on an earlier timeline than",
                "stop this server, which a failover has replaced",
            )
        } else {
            (
                "belongs to another cluster than",
                "remove this host from the URL. Only if `pg_upgrade` has made this cluster from \
                 yours, restart this process instead",
            )
        };
        let own_address = &home.address;
        Some(format!(
            "this primary {cause} {own_address}, which has granted this process's locks, so it \
             may lack their results, and the manager doesn't move to it. Bring {own_address} or one \
             of its standbys back as the primary, and {advice}. A restart of this process accepts \
             {address}, where the retry of a missing result pays again, so first read \"PostgreSQL \
             was restored\" in `lockruntime::guide::recovery`"
        ))
    }

    /// Takes note of what a host has just answered (rule 3).
    pub(super) fn note_answer(&self, address: &str, found: Lineage) {
        if let Some(home) = &mut *lock(&self.0)
            && (home.address == address || home.lineage.is_same_server(found))
        {
            if found.compare_with(home.lineage).may_be_successor() {
                home.move_to(address, found);
            } else {
                home.changed = Some(found);
            }
        }
    }

    /// Takes note of a grant or a renewal (rule 2).
    pub(super) fn note_grant(&self, address: &str, granter: Option<Lineage>) {
        let mut place = lock(&self.0);
        match (&mut *place, granter) {
            (None, Some(lineage)) => {
                *place = Some(Granter {
                    address: address.to_owned(),
                    lineage,
                    changed: None,
                });
            }
            // A late reply of the old primary must not undo a failover.
            (Some(home), Some(lineage)) if home.may_pass_to(lineage) => {
                home.move_to(address, lineage);
            }
            // Nothing is known of the new home, so nothing can be said of its successors.
            (Some(home), None) if home.address != address => *place = None,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a host's name, and then its cluster and its timeline, if it tells them. A name in
    /// upper case is a second pooler before the same server.
    fn read_host(text: &str) -> (&str, Option<Lineage>) {
        let (address, numbers) = text.split_at(1);
        let lineage = numbers.split_once('.').map(|(cluster, timeline)| Lineage {
            server: address.to_lowercase().as_bytes()[0].into(),
            cluster: cluster.parse().unwrap(),
            timeline: timeline.parse().ok(),
        });
        (address, lineage)
    }

    #[test]
    fn another_host_only_passes_if_it_may_succeed_the_latest_granter() {
        for (history, candidate, passes) in [
            ("", "b2.1", true),
            ("grant a1.2", "b1.2", true),
            ("grant a1.2", "b1.3", true),
            ("grant a1.2", "b1.1", false),
            ("grant a1.2", "b2.3", false),
            ("grant a1.2", "b", true),
            ("grant a1.2", "a2.1", true),
            // A primary that has granted nothing locks nobody out.
            ("answer a2.1", "b1.1", true),
            ("grant a1.1, answer b1.2", "c1.1", true),
            // A failover, a late reply of the old primary, and a switchover back.
            ("grant a1.1, grant b1.2", "a1.1", false),
            ("grant a1.1, grant b1.2, grant a1.1", "a1.1", false),
            ("grant a1.1, grant b1.2", "a1.3", true),
            // An upgrade or a restore on the home's host, with and without a grant since.
            ("grant a1.5, answer a2.1", "b2.2", true),
            ("grant a1.5, answer a2.1", "b1.6", true),
            ("grant a1.5, answer a1.2", "b1.3", true),
            ("grant a1.5, answer a2.1, grant a2.1", "b1.5", false),
            // Such a change lets no stranger and no replaced primary pass.
            ("grant a1.2, answer a2.1", "b3.1", false),
            ("grant a1.2, answer a2.", "b3.1", false),
            ("grant a1.2, answer a2.", "b1.1", false),
            ("grant a1.2, answer a2., grant b2.1", "c1.2", false),
            ("grant a1.2, answer a2.1, grant b1.3", "a2.1", false),
            // An upgrade behind a second pooler, and one after which the home is a standby.
            ("grant a1.1, answer A1.1", "A2.1", true),
            ("grant a1.1, answer A1.1", "b2.1", false),
            ("grant a1.1, answer a2.", "b2.1", true),
            // The home's pooler follows a failover, or sends the question to a standby.
            ("grant a1.1, answer a1.2", "b1.1", false),
            ("grant a1.2, answer a1., grant a1.", "b1.1", false),
            // A granter that doesn't tell its lineage.
            ("grant a1.2, grant a", "b1.1", false),
            ("grant a1.2, grant b", "c2.1", true),
        ] {
            let home = Home::default();
            for (event, host) in history.split(", ").filter_map(|it| it.split_once(' ')) {
                let (address, lineage) = read_host(host);
                if event == "grant" {
                    home.note_grant(address, lineage);
                } else {
                    home.note_answer(address, lineage.unwrap());
                }
            }
            let (address, lineage) = read_host(candidate);
            let objection = home.find_objection(address, lineage);
            assert_eq!(objection.is_none(), passes, "{candidate} after {history}");
        }
    }
}
