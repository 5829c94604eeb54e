//! Remembers the holders that had stopped renewing, because their rows vanish with their leases.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use crate::backend::LockState;
use crate::key::decode;
use crate::os::clock::Moment;
use crate::report::{self, Holders, LockList};
use crate::token::OwnerToken;

/// How many holders that have gone are kept, and for how long. The page names both limits.
const MAX_GONE: usize = 1_000;
const GONE_TTL: Duration = Duration::from_mins(15);
/// Lists are only read while a page is open. After a longer break than this, a holder with the
/// default lease may have become overdue and vanished unseen.
const MAX_BREAK: Duration = Duration::from_secs(10);

/// A holder that was overdue in a list.
#[derive(Debug)]
struct Sighting {
    at: Moment,
    /// The date of the first list since the break before it.
    watched_since: String,
    entry: Value,
}

#[derive(Debug, Default)]
pub(super) struct Seen {
    /// The holders that were overdue in the previous list, by key and owner.
    present: HashMap<(String, OwnerToken), Sighting>,
    /// The latest of those that have gone. Two lists don't show whether such a lock has expired,
    /// or was released after all.
    gone: VecDeque<Sighting>,
    /// When the previous list was read, and the date of the first one since the last break.
    watch: Option<(Moment, String)>,
}

impl Seen {
    pub(super) fn note(&mut self, list: &LockList, now: Moment) {
        let seen_at = format_date(report::date(now));
        let since = self.watched_since(now).unwrap_or(&seen_at).to_owned();
        self.watch = Some((now, since.clone()));
        let before = std::mem::take(&mut self.present);
        let mut holders = HashSet::new();
        for lock in &list.inventory.locks {
            let all = match (list.shared.get(&lock.key), &lock.state) {
                (Some(shared), _) => shared.all.as_slice(),
                (None, LockState::Held(held)) => std::slice::from_ref(held),
                (None, LockState::Free | LockState::Broken { .. }) => &[],
            };
            holders.extend(all.iter().map(|held| (&*lock.key, held.owner)));
            for held in all.iter().filter(|held| report::is_overdue(held)) {
                let entry = json!({
                    "key": lock.key,
                    "label": report::label(&lock.key),
                    "values": decode(&lock.key),
                    "owner": held.owner.to_string(),
                    "lastSeen": seen_at,
                    "holder": report::holder(held.holder.as_ref()),
                });
                let sighting = Sighting {
                    at: now,
                    watched_since: since.clone(),
                    entry,
                };
                self.present
                    .insert((lock.key.clone(), held.owner), sighting);
            }
        }
        for ((key, owner), sighting) in before {
            // A holder that has renewed after all may be among those that weren't read.
            let are_all_read = list.shared.get(&key).is_none_or(Holders::is_complete);
            if are_all_read && !holders.contains(&(&*key, owner)) {
                self.gone.push_front(sighting);
            }
        }
        self.gone.truncate(MAX_GONE);
    }

    /// The date since which complete lists have been read without a break, if that still lasts.
    pub(super) fn watched_since(&self, now: Moment) -> Option<&str> {
        let (last, since) = self.watch.as_ref()?;
        (now.since(*last) <= MAX_BREAK).then_some(since)
    }

    /// The start of the period that [`list_gone`](Self::list_gone) covers. It precedes a break if
    /// holders from before that break are still listed.
    pub(super) fn listed_since(&self, now: Moment) -> Option<String> {
        let starts = self.recent(now).map(|it| it.watched_since.as_str());
        // Dates in this format sort by time.
        let first = starts.fold(self.watched_since(now)?, Ord::min);
        Some(format_date(report::date(now) - GONE_TTL).max(first.to_owned()))
    }

    pub(super) fn list_gone(&self, now: Moment) -> Vec<&Value> {
        self.recent(now).map(|it| &it.entry).collect()
    }

    fn recent(&self, now: Moment) -> impl Iterator<Item = &Sighting> {
        self.gone
            .iter()
            .filter(move |it| now.since(it.at) < GONE_TTL)
    }
}

pub(super) fn format_date(date: SystemTime) -> String {
    humantime::format_rfc3339_seconds(date).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::{Held, Listed};
    use crate::token::FencingToken;

    fn overdue_holder(id: u32) -> Held {
        let owner = OwnerToken::parse(&format!("1{id:031}")).unwrap();
        let mut held = Held::new(owner, FencingToken::new(1), Duration::from_secs(1));
        held.lease = Some(Duration::from_secs(30));
        held.age = Duration::from_secs(29);
        held
    }

    #[test]
    fn a_holder_of_a_shared_lock_has_gone_once_all_others_were_read() {
        let now = crate::os::clock::now();
        let mut seen = Seen::default();
        for (ids, gone) in [(0..3, 0), (1..3, 1), (2..1_002, 1)] {
            let mut list = LockList::default();
            let oldest = overdue_holder(ids.start);
            let lock = Listed::new("key", LockState::Held(oldest.clone()));
            list.inventory.locks.push(lock);
            let all = ids.map(overdue_holder).collect();
            list.shared.insert("key".into(), Holders { all, oldest });
            seen.note(&list, now);
            assert_eq!(seen.list_gone(now).len(), gone);
        }
    }

    #[test]
    fn the_watch_starts_again_after_a_break() {
        let start = crate::os::clock::now();
        let mut seen = Seen::default();
        assert_eq!(seen.watched_since(start), None);
        seen.note(&LockList::default(), start);
        let first = seen.watched_since(start).unwrap().to_owned();
        let last = start + MAX_BREAK * 2;
        for now in [start + MAX_BREAK, last] {
            seen.note(&LockList::default(), now);
            assert_eq!(seen.watched_since(now), Some(&*first));
        }
        let later = last + MAX_BREAK * 2;
        assert_eq!(seen.watched_since(later), None);
        seen.note(&LockList::default(), later);
        assert!(seen.watched_since(later).unwrap() > first.as_str());
    }

    #[test]
    fn the_list_and_its_date_describe_one_period() {
        let start = crate::os::clock::now();
        let mut seen = Seen::default();
        let mut list = LockList::default();
        let lock = Listed::new("key", LockState::Held(overdue_holder(0)));
        list.inventory.locks.push(lock);
        seen.note(&list, start);
        let first = seen.listed_since(start).unwrap();

        let mut now = start + MAX_BREAK * 2;
        seen.note(&LockList::default(), now);
        assert_eq!(seen.list_gone(now).len(), 1);
        assert_eq!(seen.listed_since(now).unwrap(), first);
        assert!(seen.watched_since(now).unwrap() > first.as_str());

        // An unbroken watch outlasts the entries, so the date must move on with them.
        while now.since(start) < GONE_TTL * 2 {
            now = now + MAX_BREAK;
            seen.note(&LockList::default(), now);
        }
        assert_eq!(seen.list_gone(now).len(), 0);
        assert!(seen.listed_since(now).unwrap().as_str() > seen.watched_since(now).unwrap());
    }

    #[test]
    fn holders_that_have_gone_are_all_kept_for_a_while() {
        let held = overdue_holder(0);
        let overdue = |id: u32| Listed::new(id.to_string(), LockState::Held(held.clone()));
        let now = crate::os::clock::now();
        let mut seen = Seen::default();
        let mut list = LockList::default();
        list.inventory.locks.extend((0..25).map(overdue));
        seen.note(&list, now);
        seen.note(&LockList::default(), now);
        assert_eq!(seen.list_gone(now + GONE_TTL / 2).len(), 25);
        assert_eq!(seen.list_gone(now + GONE_TTL).len(), 0);
    }
}
