//! Decides how many replicas must confirm a mark. It reads no clock, sends nothing, and compares no
//! addresses, because servers can announce other ones than they connect from.
//!
//! 1. A mark waits for every follower that is [in sync](count_in_sync), so it doesn't matter which
//!    of them is promoted. One that is too slow is left behind, but never below the *minimum*.
//! 2. A replica counts for the minimum until most sentinels or the cluster declare it down, because
//!    it can be promoted although it is loading, hidden or without a link.
//! 3. Sentinel promotes the best priority, and then the highest offset, so its minimum is one
//!    replica of the best priority. `WAIT` doesn't say who has confirmed, so each other follower adds
//!    one, whether a sentinel lists it as linked or only `INFO` shows it.
//! 4. A master may be cut off together with some replicas, while another one is promoted. So each
//!    replica has to confirm in a cluster, and on Sentinel unless most sentinels name this master.
//!
//! Take the priorities 10, 100 and 0. If all three replicas are linked, any two confirmations may
//! lack the first replica, which Sentinel would promote, so the mark needs three.
//!
//! In each function, `info` is the master's reply to `INFO replication`.

#[cfg(feature = "sentinel")]
use std::collections::HashSet;

#[cfg(any(feature = "cluster", feature = "sentinel"))]
use redis::Value;

use crate::backend::redis::info::field;
#[cfg(any(feature = "cluster", feature = "sentinel"))]
use crate::backend::redis::reply;

/// For a URL that names one server. Nobody tells us whom a failover would choose.
pub(super) fn count_minimum_by_url(info: &str) -> usize {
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
    is_down: bool,
}

#[cfg(feature = "sentinel")]
impl Replica {
    /// Stands for those with `replica-announced no`, of which a sentinel only tells the number. It
    /// only counts if no listed replica can be promoted.
    const HIDDEN: Self = Self {
        priority: Some(u64::MAX),
        is_linked: false,
        is_cut_off: false,
        is_down: false,
    };

    /// Reads a reply to `SENTINEL REPLICAS`, from a sentinel that knows `total` replicas. One that
    /// refuses it is taken to have one replica.
    pub(crate) fn read_all(replicas: &Value, total: u64) -> Vec<Self> {
        let entries = reply::sequence(replicas).unwrap_or(&[Value::Nil]);
        let mut ids = HashSet::new();
        let mut replicas = Vec::new();
        for fields in entries {
            let replica = Self::read(fields);
            let id = reply::field(fields, "runid").and_then(reply::text);
            // A server can be listed under two addresses, but it only confirms once.
            let can_confirm = replica.is_linked && !replica.is_down;
            let is_duplicate = can_confirm && id.is_some_and(|id| !ids.insert(id));
            if !is_duplicate {
                replicas.push(replica);
            }
        }
        if total > entries.len() as u64 {
            replicas.push(Self::HIDDEN);
        }
        replicas
    }

    pub(super) fn is_hidden(&self) -> bool {
        self.priority == Self::HIDDEN.priority
    }

    pub(super) fn may_be_promoted(&self) -> bool {
        self.priority.is_some() && !self.is_down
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
            is_down: has_never_replied || text("flags").is_some_and(|it| it.contains("s_down")),
        }
    }
}

/// `has_majority` says that most sentinels have named this master. Otherwise the others may be cut
/// off from us, and promote a replica that is down or unknown for those that we reach.
#[cfg(feature = "sentinel")]
pub(super) fn count_minimum_by_sentinel(
    info: &str,
    replicas: &[Replica],
    has_majority: bool,
) -> usize {
    // Rule 2.
    let counting = replicas.iter().filter(|it| !(has_majority && it.is_down));
    // Rule 3.
    let best = counting.clone().filter_map(|it| it.priority).min();
    let is_worse = |it: &&Replica| it.is_linked && (best.is_none() || it.priority != best);
    let worse = counting.clone().filter(is_worse).count();
    let in_sync = count_in_sync(info);
    if best.is_some() {
        let preferred = counting.filter(|it| it.priority == best);
        let may_be_in_sync = |it: &&Replica| !it.is_down && !it.is_cut_off;
        let unknown = in_sync.saturating_sub(preferred.clone().filter(may_be_in_sync).count());
        // Rule 4.
        let needed = if has_majority { 1 } else { preferred.count() };
        needed + worse.max(unknown)
    } else if in_sync > worse {
        1 + worse
    } else {
        usize::from(!has_majority)
    }
}

/// Counts the replicas of `slot` in a master's own reply to `CLUSTER SLOTS`. Only a majority of the
/// masters can remove one from that reply. An unreadable reply is taken to list one.
#[cfg(feature = "cluster")]
pub(super) fn count_listed(slots: &Value, slot: u16) -> usize {
    let ranges = reply::sequence(slots).unwrap_or_default();
    for range in ranges.iter().filter_map(reply::sequence) {
        if let [Value::Int(first), Value::Int(last), _master, replicas @ ..] = range
            && (*first..=*last).contains(&slot.into())
        {
            return replicas.len();
        }
    }
    1
}

/// `CLUSTER SLOTS` omits a replica that is new or loading, so `INFO` counts beside `listed`.
#[cfg(feature = "cluster")]
pub(super) fn count_minimum_in_cluster(info: &str, listed: usize) -> usize {
    let has_follower = list_online(info).any(is_loading) || count_in_sync(info) > 0;
    listed.max(usize::from(has_follower))
}

/// No wait can get more confirmations than this, unless another replica attaches.
pub(super) fn count_online(info: &str) -> usize {
    list_online(info).count()
}

/// A follower is also online while it loads, and for a minute after it began to hang. `lag` only
/// measures its silence, so one that is in sync can still be far behind.
pub(super) fn count_in_sync(info: &str) -> usize {
    let replies = |line: &str| line.split(',').any(|it| matches!(it, "lag=0" | "lag=1"));
    let in_sync = list_online(info).filter(|line| replies(line) && !is_loading(line));
    in_sync.count()
}

fn list_online(info: &str) -> impl Iterator<Item = &str> {
    let online = info.lines().filter(|line| line.contains(",state=online,"));
    online.filter(|line| !is_watcher(line))
}

/// A client of `SYNC`, such as `redis-cli --replica`, names no port and never confirms.
pub(crate) fn is_watcher(line: &str) -> bool {
    line.contains(",port=0,state=online,offset=0,")
}

/// A follower that loads can be silent for seconds, so its `lag` says nothing.
fn is_loading(line: &str) -> bool {
    line.contains(",offset=0,")
}

#[cfg(all(test, feature = "cluster", feature = "sentinel"))]
mod tests {
    use super::*;

    const IN_SYNC: &str = "slave0:ip=a,port=1,state=online,offset=7,lag=0\r\n";
    const HUNG: &str = "slave0:ip=a,port=1,state=online,offset=7,lag=5\r\n";
    const LOADING: &str = "slave0:ip=a,port=1,state=online,offset=0,lag=0\r\n";
    const SYNCING: &str = "slave0:ip=a,port=1,state=wait_bgsave,offset=0,lag=0\r\n";
    const WATCHER: &str = "slave0:ip=a,port=0,state=online,offset=0,lag=0\r\n";

    const LINKED: &str = "slave-priority=100 master-link-status=ok";
    const CUT: &str = "slave-priority=100 master-link-status=err master-link-down-time=3000";
    const DOWN: &str = "slave-priority=100 master-link-status=ok flags=s_down,slave";
    const NEW: &str = "slave-priority=100 master-link-status=err master-link-down-time=-1000";
    const BEST: &str = "slave-priority=10 master-link-status=ok";
    const BACKUP: &str = "slave-priority=0 master-link-status=ok";

    fn read(replicas: &[&str], total: u64) -> Vec<Replica> {
        let entry = |text: &&str| {
            let words = text.split([' ', '=']);
            Value::Array(words.map(|it| Value::BulkString(it.into())).collect())
        };
        Replica::read_all(&Value::Array(replicas.iter().map(entry).collect()), total)
    }

    fn count(info: &str, replicas: &[&str]) -> usize {
        count_minimum_by_sentinel(info, &read(replicas, 0), true)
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
            assert_eq!(count(IN_SYNC, replicas), needed, "{replicas:?}");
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
            assert_eq!(count(&info, replicas), needed, "{replicas:?}");
        }
    }

    #[test]
    fn a_replica_counts_until_most_sentinels_see_it_down() {
        let crashed_master = "slave-priority=100 runid= last-ok-ping-reply=1500";
        assert_eq!(count("", &[CUT]), 1);
        assert_eq!(count(SYNCING, &[NEW]), 1);
        assert_eq!(count(HUNG, &[DOWN]), 0);
        assert_eq!(count("", &[crashed_master]), 0);
    }

    #[test]
    fn without_most_sentinels_each_replica_that_may_be_promoted_has_to_confirm() {
        for (info, replicas, needed) in [
            ("", &[][..], 1),
            ("", &[DOWN], 1),
            (IN_SYNC, &[LINKED, CUT], 2),
            (IN_SYNC, &[LINKED, DOWN], 2),
            (&IN_SYNC.repeat(2), &[LINKED, LINKED], 2),
        ] {
            let minimum = count_minimum_by_sentinel(info, &read(replicas, 0), false);
            assert_eq!(minimum, needed, "{replicas:?}");
        }
    }

    #[test]
    fn a_replica_in_sync_counts_before_the_sentinels_list_it() {
        for (info, needed) in [(IN_SYNC, 1), (HUNG, 0), (LOADING, 0), (SYNCING, 0)] {
            assert_eq!(count(info, &[]), needed, "{info}");
            assert_eq!(count(info, &[DOWN]), needed, "{info}");
        }
    }

    #[test]
    fn a_hidden_replica_counts_unless_a_listed_one_can_be_promoted() {
        assert_eq!(count_minimum_by_sentinel("", &read(&[], 1), true), 1);
        assert_eq!(count_minimum_by_sentinel("", &read(&[DOWN], 2), true), 1);
        assert_eq!(
            count_minimum_by_sentinel(IN_SYNC, &read(&[LINKED], 2), true),
            1
        );
    }

    #[test]
    fn a_replica_with_two_addresses_counts_once() {
        let backup = format!("{BACKUP} runid=a");
        assert_eq!(count(&IN_SYNC.repeat(2), &[LINKED, &backup, &backup]), 2);
    }

    #[test]
    fn a_sentinel_that_hides_its_replicas_is_taken_to_have_one() {
        let denied = redis::parse_redis_value(b"-NOPERM no permissions\r\n").unwrap();
        let replicas = Replica::read_all(&denied, 0);
        assert_eq!(count_minimum_by_sentinel("", &replicas, true), 1);
    }

    #[test]
    fn a_cluster_needs_each_replica_that_the_master_lists_for_the_slot() {
        let range = |first, last, servers| {
            let mut range = vec![Value::Int(first), Value::Int(last)];
            range.extend(vec![Value::Array(Vec::new()); servers]);
            Value::Array(range)
        };
        let slots = Value::Array(vec![range(0, 9, 1), range(10, 19, 3)]);
        for (slot, needed) in [(9, 0), (10, 2), (20, 1)] {
            let listed = count_listed(&slots, slot);
            assert_eq!(count_minimum_in_cluster("", listed), needed, "{slot}");
        }
    }

    #[test]
    fn a_cluster_needs_one_confirmation_while_an_unlisted_replica_loads() {
        let silent = LOADING.replace("lag=0", "lag=3");
        for (info, needed) in [(IN_SYNC, 1), (&silent, 1), (HUNG, 0), (WATCHER, 0)] {
            assert_eq!(count_minimum_in_cluster(info, 0), needed, "{info}");
        }
    }

    #[test]
    fn a_plain_url_needs_one_confirmation_unless_info_shows_no_online_replica() {
        for (replica, needed) in [("", 0), (WATCHER, 0), (SYNCING, 0), (HUNG, 1), (IN_SYNC, 1)] {
            let info = format!("connected_slaves:1\r\n{replica}");
            assert_eq!(count_minimum_by_url(&info), needed, "{replica}");
        }
        assert_eq!(count_minimum_by_url("role:master\r\n"), 1);
    }
}
