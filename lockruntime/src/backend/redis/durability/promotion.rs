//! Decides how many replicas must confirm a mark. It reads no clock, sends nothing, and compares no
//! addresses, because servers can announce other ones than they connect from.
//!
//! 1. A replica counts until the sentinels or the cluster declare it down, because it can be
//!    promoted although its master has lost it. They learn of a new one late, so a replica that the
//!    master's `INFO` shows in sync counts too.
//! 2. Sentinel promotes the best priority, and then the highest offset. A cluster prefers the
//!    highest offset. So one replica of the best priority has to confirm. `WAIT` doesn't say who
//!    has, so each linked replica of a worse priority adds one. So does each replica in sync beyond
//!    those of the best priority, because Sentinel may not list it, or not reach it.
//! 3. Sentinel also promotes a replica that has never been in sync, if it has no other. A new or
//!    restarted one doesn't count, because no wait could give it the earlier marks. But the old
//!    master of a planned failover looks the same, and has those marks. So they all count for a
//!    promoted master, until a replica has confirmed a mark.
//!
//! Take the priorities 10, 100 and 0. If all three replicas are linked, any two confirmations may
//! lack the first replica, which Sentinel would promote, so the mark needs three.
//!
//! In each function, `info` is the master's reply to `INFO replication`.

#[cfg(any(feature = "cluster", feature = "sentinel"))]
use redis::Value;

use crate::backend::redis::info::field;
#[cfg(any(feature = "cluster", feature = "sentinel"))]
use crate::backend::redis::reply;

/// For a URL that names one server. Nobody tells us whom a failover would choose.
pub(crate) fn count_needed_by_url(info: &str) -> usize {
    let hides_replicas = field(info, "connected_slaves").is_none();
    usize::from(hides_replicas || count_online(info) > 0)
}

/// A replica as one sentinel sees it.
#[cfg(feature = "sentinel")]
#[derive(Clone, Copy, Debug)]
pub(crate) struct Replica {
    /// The lowest wins. `None` if it is never promoted.
    priority: Option<u64>,
    is_linked: bool,
    /// It is known to have lost its link. A replica that the sentinel hasn't asked yet is neither.
    is_cut_off: bool,
    is_in_first_sync: bool,
    is_down: bool,
}

#[cfg(feature = "sentinel")]
impl Replica {
    /// Reads a reply to `SENTINEL REPLICAS`. A sentinel that refuses it is taken to have one replica.
    pub(crate) fn read_all(replicas: &Value) -> Vec<Self> {
        let replicas = reply::sequence(replicas).unwrap_or(&[Value::Nil]);
        replicas.iter().map(Self::read).collect()
    }

    fn read(fields: &Value) -> Self {
        let text = |name| reply::field(fields, name).and_then(reply::text);
        let number = |name| reply::field(fields, name).and_then(reply::number);
        // After a failover, Sentinel lists a crashed master afresh, and only flags it after another
        // `down-after-milliseconds`.
        let is_silent = number("last-ok-ping-reply").is_some_and(|millis| millis > 1_000);
        let has_never_replied = is_silent && text("runid") == Some("");
        let priority = number("slave-priority").unwrap_or(1);
        Self {
            priority: (priority > 0).then_some(priority),
            is_linked: text("master-link-status") == Some("ok"),
            is_cut_off: number("master-link-down-time").is_some_and(|millis| millis > 0),
            is_in_first_sync: text("master-link-down-time").is_some_and(|it| it.starts_with('-')),
            is_down: has_never_replied || text("flags").is_some_and(|it| it.contains("s_down")),
        }
    }
}

/// What decides beside a sentinel's list of replicas.
#[cfg(feature = "sentinel")]
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trust {
    /// Most sentinels have named this master. Otherwise the others may be cut off from us, and
    /// promote a replica that is only down for those that we reach.
    pub(crate) has_majority: bool,
    /// A replica has confirmed a mark on the current connection.
    pub(crate) has_confirmed: bool,
}

#[cfg(feature = "sentinel")]
pub(crate) fn count_needed_by_sentinel(info: &str, replicas: &[Replica], trust: Trust) -> usize {
    // Rule 3.
    let was_promoted = field(info, "second_repl_offset") != Some("-1");
    let awaits_old_master = was_promoted && !trust.has_confirmed;
    let is_out = |it: &Replica| it.is_down || (it.is_in_first_sync && !awaits_old_master);
    let counting = (replicas.iter()).filter(|it| !(trust.has_majority && is_out(it)));
    // Rule 2.
    let best = counting.clone().filter_map(|it| it.priority).min();
    let is_worse = |it: &&Replica| it.is_linked && (best.is_none() || it.priority != best);
    let worse = counting.clone().filter(is_worse).count();
    let in_sync = count_in_sync(info);
    if best.is_some() {
        let may_be_in_sync = |it: &&Replica| it.priority == best && !it.is_down && !it.is_cut_off;
        let unknown = in_sync.saturating_sub(counting.filter(may_be_in_sync).count());
        1 + worse.max(unknown)
    } else if in_sync > worse {
        1 + worse
    } else {
        0
    }
}

/// `slots` is the master's own reply to `CLUSTER SLOTS`, if it was asked. That reply omits a replica
/// that has failed or has never been in sync. `slot` is one of that master's.
#[cfg(feature = "cluster")]
pub(crate) fn count_needed_in_cluster(info: &str, slots: Option<&Value>, slot: u16) -> usize {
    let ranges = slots.and_then(reply::sequence).unwrap_or_default();
    let has_no_replica = ranges.iter().filter_map(reply::sequence).any(|range| {
        matches!(range, [Value::Int(first), Value::Int(last), _master]
            if (*first..=*last).contains(&slot.into()))
    });
    usize::from(!has_no_replica || count_in_sync(info) > 0)
}

/// No wait can get more confirmations than this, unless another replica attaches.
pub(crate) fn count_online(info: &str) -> usize {
    list_online(info).count()
}

fn list_online(info: &str) -> impl Iterator<Item = &str> {
    info.lines().filter(|line| line.contains(",state=online,"))
}

/// A replica is also online while it loads its first data, and for a minute after it began to hang.
#[cfg(any(feature = "cluster", feature = "sentinel"))]
fn count_in_sync(info: &str) -> usize {
    let replies = |line: &str| line.split(',').any(|it| matches!(it, "lag=0" | "lag=1"));
    let in_sync = list_online(info).filter(|line| replies(line) && !line.contains(",offset=0,"));
    in_sync.count()
}

#[cfg(all(test, feature = "cluster", feature = "sentinel"))]
mod tests {
    use super::*;

    const IN_SYNC: &str = "slave0:ip=a,port=1,state=online,offset=7,lag=0\r\n";
    const HUNG: &str = "slave0:ip=a,port=1,state=online,offset=7,lag=5\r\n";
    const LOADING: &str = "slave0:ip=a,port=1,state=online,offset=0,lag=0\r\n";
    const SYNCING: &str = "slave0:ip=a,port=1,state=wait_bgsave,offset=0,lag=0\r\n";
    const PROMOTED: &str = "second_repl_offset:9\r\n";

    const LINKED: &str = "slave-priority=100 master-link-status=ok";
    const CUT: &str = "slave-priority=100 master-link-status=err master-link-down-time=3000";
    const DOWN: &str = "slave-priority=100 master-link-status=ok flags=s_down,slave";
    const NEW: &str = "slave-priority=100 master-link-status=err master-link-down-time=-1000";
    const BEST: &str = "slave-priority=10 master-link-status=ok";
    const BACKUP: &str = "slave-priority=0 master-link-status=ok";

    const USUAL: Trust = Trust {
        has_majority: true,
        has_confirmed: false,
    };

    /// The first of two lines with one name counts.
    fn count(info: &str, replicas: &[&str], trust: Trust) -> usize {
        let entry = |text: &&str| {
            let words = text.split([' ', '=']);
            Value::Array(words.map(|it| Value::BulkString(it.into())).collect())
        };
        let replicas = Replica::read_all(&Value::Array(replicas.iter().map(entry).collect()));
        count_needed_by_sentinel(&format!("{info}second_repl_offset:-1"), &replicas, trust)
    }

    #[test]
    fn each_linked_replica_of_a_worse_priority_adds_a_confirmation() {
        for (replicas, needed) in [
            (&[LINKED][..], 1),
            (&[LINKED, LINKED], 1),
            (&[LINKED, BACKUP], 2),
            (&[CUT, BACKUP], 2),
            (&[BEST, LINKED, BACKUP], 3),
            (&[BEST, CUT], 1),
            (&[BEST, DOWN], 1),
            (&[BACKUP], 0),
        ] {
            assert_eq!(count(IN_SYNC, replicas, USUAL), needed, "{replicas:?}");
        }
    }

    #[test]
    fn a_replica_in_sync_that_the_list_does_not_explain_may_be_a_worse_one() {
        let unreachable_backup = "slave-priority=0 master-link-status=ok flags=s_down,slave";
        for (info, replicas, needed) in [
            (IN_SYNC.to_owned(), &[CUT][..], 2),
            (IN_SYNC.to_owned(), &[CUT, unreachable_backup], 2),
            (IN_SYNC.repeat(2), &[LINKED], 2),
            (IN_SYNC.to_owned(), &[LINKED, CUT], 1),
            (format!("{IN_SYNC}{HUNG}"), &[LINKED, DOWN], 1),
        ] {
            assert_eq!(count(&info, replicas, USUAL), needed, "{replicas:?}");
        }
    }

    #[test]
    fn a_replica_counts_until_most_sentinels_see_it_down() {
        let crashed_master = "slave-priority=100 runid= last-ok-ping-reply=1500";
        let minority = Trust {
            has_majority: false,
            ..USUAL
        };
        assert_eq!(count("", &[CUT], USUAL), 1);
        assert_eq!(count(HUNG, &[DOWN], USUAL), 0);
        assert_eq!(count(PROMOTED, &[crashed_master], USUAL), 0);
        assert_eq!(count("", &[DOWN], minority), 1);
    }

    #[test]
    fn a_replica_in_sync_counts_before_the_sentinels_list_it() {
        for (info, needed) in [(IN_SYNC, 1), (HUNG, 0), (LOADING, 0), (SYNCING, 0)] {
            assert_eq!(count(info, &[], USUAL), needed, "{info}");
            assert_eq!(count(info, &[DOWN], USUAL), needed, "{info}");
        }
    }

    #[test]
    fn a_replica_in_its_first_sync_only_counts_if_it_may_be_the_former_master() {
        let confirmed = Trust {
            has_confirmed: true,
            ..USUAL
        };
        assert_eq!(count(SYNCING, &[NEW], USUAL), 0);
        assert_eq!(count(PROMOTED, &[NEW], USUAL), 1);
        assert_eq!(count(PROMOTED, &[NEW], confirmed), 0);
    }

    #[test]
    fn a_sentinel_that_hides_its_replicas_is_taken_to_have_one() {
        let denied = redis::parse_redis_value(b"-NOPERM no permissions\r\n").unwrap();
        let replicas = Replica::read_all(&denied);
        assert_eq!(count_needed_by_sentinel("", &replicas, USUAL), 1);
    }

    #[test]
    fn a_cluster_needs_one_confirmation_unless_the_master_lists_no_replica_for_the_slot() {
        let range = |first, last, servers| {
            let mut range = vec![Value::Int(first), Value::Int(last)];
            range.extend(vec![Value::Array(Vec::new()); servers]);
            Value::Array(range)
        };
        let slots = Value::Array(vec![range(0, 9, 1), range(10, 19, 3)]);
        for (info, slots, slot, needed) in [
            ("", Some(&slots), 9, 0),
            (HUNG, Some(&slots), 9, 0),
            (IN_SYNC, Some(&slots), 9, 1),
            ("", Some(&slots), 10, 1),
            ("", Some(&slots), 20, 1),
            ("", None, 9, 1),
        ] {
            assert_eq!(count_needed_in_cluster(info, slots, slot), needed, "{slot}");
        }
    }

    #[test]
    fn a_plain_url_needs_one_confirmation_unless_info_shows_no_online_replica() {
        for (replica, needed) in [("", 0), (SYNCING, 0), (HUNG, 1), (IN_SYNC, 1)] {
            let info = format!("connected_slaves:1\r\n{replica}");
            assert_eq!(count_needed_by_url(&info), needed, "{replica}");
        }
        assert_eq!(count_needed_by_url("role:master\r\n"), 1);
    }
}
