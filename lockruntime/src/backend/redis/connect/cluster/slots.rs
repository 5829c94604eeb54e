//! Which server of a cluster has which keys.
//!
//! Every server reports a map of 16,384 slots and their masters. These maps can differ for a moment, so:
//!
//! 1. The map that most servers report counts, because a server that was cut off reports an old one.
//! 2. A replica that reports itself as the new master of a silent one counts before most servers know it.
//! 3. A `MOVED` reply for one slot counts until most servers report a new master for that slot.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use redis::Value;

use crate::backend::redis::reply;

const SLOTS: u16 = 16_384;
/// A cluster forgets the address of a node once another one answers there, and then lists it with
/// port 0 and no host. It stays in the map under this name, because its keys aren't simply absent.
const NO_ADDRESS: &str = "noaddr:0";

/// The slot of a key: that of its hash tag, if it has one.
pub(crate) fn slot_of(key: &str) -> u16 {
    let tag = key
        .split_once('{')
        .and_then(|(_, rest)| Some(rest.split_once('}')?.0))
        .filter(|tag| !tag.is_empty());
    crc16(tag.unwrap_or(key).as_bytes()) % SLOTS
}

/// CRC-16/XMODEM, like the servers.
fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc, byte| {
        (0..8).fold(crc ^ (u16::from(*byte) << 8), |crc, _| {
            let carry = crc & 0x8000 != 0;
            (crc << 1) ^ if carry { 0x1021 } else { 0 }
        })
    })
}

/// The known masters of all slots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Slots {
    /// First and last slot, and their master. Sorted, without overlaps.
    ranges: Vec<(u16, u16, Arc<str>)>,
    /// Single slots that a `MOVED` reply named (invariant 3).
    moved: HashMap<u16, Arc<str>>,
    replicas: BTreeSet<Arc<str>>,
}

impl Slots {
    /// Reads the reply to `CLUSTER SLOTS` of the server at `source`.
    pub(super) fn read(reply: &Value, source: &str) -> Option<Self> {
        let own_host = source.rsplit_once(':')?.0;
        let mut slots = Self::default();
        for range in reply::sequence(reply)? {
            let [first, last, nodes @ ..] = reply::sequence(range)? else {
                return None;
            };
            let mut nodes = nodes.iter().map(|node| {
                let [host, port, ..] = reply::sequence(node)? else {
                    return None;
                };
                // a server leaves out its own host if it doesn't know it
                let host = reply::text(host).filter(|host| !host.is_empty() && *host != "?");
                let port = reply::number(port)?;
                if port == 0 {
                    return Some(NO_ADDRESS.into());
                }
                Some(format!("{}:{port}", host.unwrap_or(own_host)).into())
            });
            let (first, last) = (reply::number(first)?, reply::number(last)?);
            let (first, last) = (u16::try_from(first).ok()?, u16::try_from(last).ok()?);
            slots.ranges.push((first, last, nodes.next()??));
            slots.replicas.extend(nodes.flatten());
        }
        slots.ranges.sort();
        // join neighbours, so that equal maps compare equal
        slots.ranges.dedup_by(|next, before| {
            let joins = next.2 == before.2 && next.0 == before.1 + 1;
            if joins {
                before.1 = next.1;
            }
            joins
        });
        (!slots.ranges.is_empty()).then_some(slots)
    }

    /// The map that counts (invariants 1 and 2). Each comes with the server that reported it.
    pub(super) fn of_most(maps: &[(Arc<str>, Self)]) -> Option<Self> {
        let count = |map: &Self| {
            let same = maps.iter().filter(|(_, other)| other.ranges == map.ranges);
            same.count()
        };
        let (_, most) = maps.iter().max_by_key(|(_, map)| count(map))?;
        let promoted = maps.iter().find(|(server, map)| {
            most.replicas.contains(server) && map.has_taken_over(server, most, maps)
        });
        Some(promoted.map_or(most, |(_, map)| map).clone())
    }

    /// Invariant 2: whether this replica has slots now whose master, as most servers know it, doesn't reply. Most servers learn of
    /// it within a second.
    fn has_taken_over(&self, server: &str, most: &Self, maps: &[(Arc<str>, Self)]) -> bool {
        self.ranges.iter().any(|(first, _, master)| {
            let before = most.in_ranges(*first);
            **master == *server
                && before.is_some_and(|at| maps.iter().all(|(other, _)| other != at))
        })
    }

    pub(super) fn master_of(&self, slot: u16) -> Option<&Arc<str>> {
        let moved = self.moved.get(&slot);
        moved.or_else(|| self.in_ranges(slot))
    }

    /// One of this master's slots, which `choice` selects. `None` if it has none.
    pub(super) fn pick_slot(&self, address: &str, choice: usize) -> Option<u16> {
        let ranges = self.ranges.iter().filter(|(_, _, at)| **at == *address);
        let listed = ranges.flat_map(|(first, last, _)| *first..=*last);
        let candidates = listed.chain(self.moved.keys().copied());
        let skipped = choice.checked_rem(candidates.clone().count())?;
        let mut in_turn = candidates.clone().skip(skipped).chain(candidates);
        in_turn.find(|slot| self.master_of(*slot).is_some_and(|at| **at == *address))
    }

    /// Takes a new map, and keeps the single slots of invariant 3. Returns whether anything changed.
    pub(super) fn learn(&mut self, mut found: Self) -> bool {
        let servers = found.servers();
        let still_counts = |(slot, to): &(&u16, &Arc<str>)| {
            let reported = found.in_ranges(**slot);
            reported == self.in_ranges(**slot) && reported != Some(*to) && servers.contains(*to)
        };
        let moved = self.moved.iter().filter(still_counts);
        found.moved = moved.map(|(slot, to)| (*slot, Arc::clone(to))).collect();
        let changed = *self != found;
        *self = found;
        changed
    }

    fn in_ranges(&self, slot: u16) -> Option<&Arc<str>> {
        let after = self.ranges.partition_point(|(first, _, _)| *first <= slot);
        let (_, last, master) = self.ranges.get(after.checked_sub(1)?)?;
        (slot <= *last).then_some(master)
    }

    /// Takes a `MOVED` reply.
    pub(super) fn moved(&mut self, slot: u16, to: &str) {
        let to = if to.ends_with(":0") { NO_ADDRESS } else { to };
        self.moved.insert(slot, to.into());
    }

    pub(super) fn masters(&self) -> BTreeSet<Arc<str>> {
        let moved = self.moved.values();
        let ranges = self.ranges.iter().map(|(_, _, master)| master);
        ranges.chain(moved).cloned().collect()
    }

    /// Masters and replicas.
    pub(super) fn servers(&self) -> BTreeSet<Arc<str>> {
        let mut servers = self.masters();
        servers.extend(self.replicas.iter().cloned());
        servers
    }

    /// How many slots have no master.
    pub(super) fn uncovered(&self) -> u16 {
        let covered = self.ranges.iter().map(|(first, last, _)| last - first + 1);
        SLOTS.saturating_sub(covered.sum())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bulk(text: &str) -> Value {
        Value::BulkString(text.as_bytes().to_vec())
    }

    fn range(first: i64, last: i64, nodes: &[(&str, i64)]) -> Value {
        let nodes = nodes
            .iter()
            .map(|(host, port)| Value::Array(vec![bulk(host), Value::Int(*port), bulk("id")]));
        let mut range = vec![Value::Int(first), Value::Int(last)];
        range.extend(nodes);
        Value::Array(range)
    }

    fn map(ranges: Vec<Value>) -> Slots {
        Slots::read(&Value::Array(ranges), "h:1").unwrap()
    }

    /// Otherwise the maps of two servers would differ, and each change would repeat all releases.
    #[test]
    fn a_node_without_an_address_has_one_name_whoever_reports_it() {
        let reply = Value::Array(vec![range(0, 16_383, &[("", 0)])]);
        let mut slots = Slots::read(&reply, "a:1").unwrap();
        assert_eq!(Slots::read(&reply, "b:1").unwrap(), slots);
        slots.moved(7, "b:0");
        assert_eq!(slots.masters(), [NO_ADDRESS.into()].into());
    }

    /// The numbers are from a real server's `CLUSTER KEYSLOT`.
    #[test]
    fn slots_equal_the_servers() {
        for (key, slot) in [
            ("123456789", 12_739),
            ("foo", 12_182),
            ("{foo}bar", 12_182),
            ("bar{foo}{x}", 12_182),
            ("", 0),
        ] {
            assert_eq!(slot_of(key), slot, "{key}");
        }
        // an empty tag and an unclosed one don't count
        assert_eq!(slot_of("{}foo"), crc16(b"{}foo") % SLOTS);
        assert_eq!(slot_of("{foo"), crc16(b"{foo") % SLOTS);
    }

    #[test]
    fn all_keys_of_a_lock_have_one_slot() {
        for key in ["boleto:42", "%7Ba%7Db", "a b", "日本", "%00%0A"] {
            let record = format!("lib_lock:app:prod:{key}");
            let keys = crate::backend::redis::keys::of(&record);
            let slots: BTreeSet<_> = keys.iter().map(|key| slot_of(key)).collect();
            assert_eq!(slots.len(), 1, "{key}");
        }
    }

    #[test]
    fn ranges_are_found_and_gaps_are_none() {
        let slots = map(vec![
            range(5_000, 9_000, &[("b", 2)]),
            range(0, 99, &[("a", 1), ("r", 9)]),
            range(100, 199, &[("a", 1)]),
        ]);
        assert_eq!(slots.master_of(0).map(|at| &**at), Some("a:1"));
        assert_eq!(slots.master_of(199).map(|at| &**at), Some("a:1"));
        assert_eq!(slots.master_of(200), None);
        assert_eq!(slots.master_of(9_000).map(|at| &**at), Some("b:2"));
        assert_eq!(slots.master_of(9_001), None);
        assert_eq!(slots.uncovered(), SLOTS - 200 - 4_001);
        assert_eq!(slots.servers().len(), 3);
    }

    #[test]
    fn a_missing_host_is_the_one_that_was_queried() {
        let slots = map(vec![range(0, 5, &[("", 7)])]);
        assert_eq!(slots.master_of(5).map(|at| &**at), Some("h:7"));
    }

    #[test]
    fn a_moved_slot_counts_until_most_servers_report_a_new_master() {
        let ranges = |sevens: &str| {
            map(vec![
                range(0, 6, &[("a", 1)]),
                range(7, 7, &[(sevens, 1)]),
                range(8, 99, &[("a", 1)]),
                range(100, 16_383, &[("b", 1)]),
            ])
        };
        let at = |slots: &Slots, slot| slots.master_of(slot).map(|at| at.to_string());
        let mut slots = ranges("a");
        slots.moved(7, "b:1");
        assert_eq!(at(&slots, 7).as_deref(), Some("b:1"));
        assert_eq!(at(&slots, 8).as_deref(), Some("a:1"));
        assert_eq!(slots.masters().len(), 2);
        // most servers don't know it yet
        assert!(!slots.learn(ranges("a")));
        assert_eq!(at(&slots, 7).as_deref(), Some("b:1"));
        // now they do, and another slot moved too
        assert!(slots.learn(ranges("b")));
        assert_eq!(slots, ranges("b"));
        slots.moved(7, "a:1");
        assert!(slots.learn(ranges("c")));
        assert_eq!(at(&slots, 7).as_deref(), Some("c:1"));
        // a server that left the cluster has no slot
        slots.moved(7, "d:1");
        assert!(slots.learn(ranges("c")));
        assert_eq!(slots, ranges("c"));
    }

    #[test]
    fn one_old_map_does_not_count() {
        let old = map(vec![range(0, 16_383, &[("a", 1)])]);
        let new = map(vec![
            range(0, 8_000, &[("b", 2)]),
            range(8_001, 16_383, &[("b", 2)]),
        ]);
        let reported = [("a:1", &old), ("b:2", &new), ("c:3", &new)];
        assert_eq!(Slots::of_most(&reported.map(by)), Some(new));
        assert_eq!(Slots::of_most(&[]), None);
    }

    fn by((server, map): (&str, &Slots)) -> (Arc<str>, Slots) {
        (server.into(), map.clone())
    }

    #[test]
    fn a_promoted_replica_counts_before_most_servers_know_it() {
        let halves = |master, replica| {
            map(vec![
                range(0, 8_000, &[(master, 1), (replica, 1)]),
                range(8_001, 16_383, &[("c", 1), ("d", 1)]),
            ])
        };
        let (old, new) = (halves("a", "b"), halves("b", "a"));
        let reported = [("b:1", &new), ("c:1", &old), ("d:1", &old)];
        assert_eq!(Slots::of_most(&reported.map(by)), Some(new.clone()));
        // the old master replies, so one of the two maps is old
        let reported = [("a:1", &old), ("b:1", &new), ("c:1", &old)];
        assert_eq!(Slots::of_most(&reported.map(by)), Some(old.clone()));
        // most servers know another master, and this one isn't its replica: it was cut off
        let other = halves("e", "f");
        let reported = [("a:1", &old), ("c:1", &other), ("d:1", &other)];
        assert_eq!(Slots::of_most(&reported.map(by)), Some(other));
    }

    #[test]
    fn odd_replies_are_none() {
        for odd in [
            Value::Nil,
            Value::Array(vec![]),
            Value::Array(vec![Value::Int(1)]),
            Value::Array(vec![range(0, 5, &[])]),
            Value::Array(vec![range(0, 70_000, &[("a", 1)])]),
        ] {
            assert_eq!(Slots::read(&odd, "h:1"), None);
        }
    }
}
