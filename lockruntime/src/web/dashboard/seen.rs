//! Remembers the holders that had stopped renewing, because their rows vanish with their leases.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use serde_json::{Value, json};

use crate::backend::{Listed, LockState, RenewalState};
use crate::os::clock::Moment;
use crate::report;
use crate::token::OwnerToken;

/// How many holders that have gone are kept, and for how long. The page names both limits.
const MAX_GONE: usize = 1_000;
const GONE_TTL: Duration = Duration::from_secs(15 * 60);

#[derive(Debug, Default)]
pub(super) struct Seen {
    /// The holders that were overdue in the previous list, by key and owner.
    present: HashMap<(String, OwnerToken), (Moment, Value)>,
    /// The latest of those that have gone. Two lists don't show whether such a lock has expired,
    /// or was released after all.
    gone: VecDeque<(Moment, Value)>,
}

impl Seen {
    pub(super) fn note(&mut self, listed: &[Listed], now: Moment) {
        let seen_at = humantime::format_rfc3339_seconds(report::date(now)).to_string();
        let before = std::mem::take(&mut self.present);
        let mut holders = HashSet::new();
        for lock in listed {
            let LockState::Held(held) = &lock.state else {
                continue;
            };
            holders.insert((&*lock.key, held.owner));
            // A list doesn't have every holder of a shared lock.
            if held.sharing.is_alone()
                && matches!(held.renewal_state(), RenewalState::Overdue { .. })
            {
                let entry = json!({
                    "key": lock.key,
                    "label": report::label(&lock.key),
                    "lastSeen": seen_at,
                    "holder": report::holder(held.holder.as_ref()),
                });
                self.present
                    .insert((lock.key.clone(), held.owner), (now, entry));
            }
        }
        for ((key, owner), entry) in before {
            if !holders.contains(&(&*key, owner)) {
                self.gone.push_front(entry);
            }
        }
        self.gone.truncate(MAX_GONE);
    }

    pub(super) fn list_gone(&self, now: Moment) -> Vec<&Value> {
        let recent = self.gone.iter().filter(|(at, _)| now.since(*at) < GONE_TTL);
        recent.map(|(_, entry)| entry).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::Held;
    use crate::token::FencingToken;

    #[test]
    fn holders_that_have_gone_are_all_kept_for_a_while() {
        let owner = OwnerToken::parse(&"1".repeat(32)).unwrap();
        let mut held = Held::new(owner, FencingToken::new(1), Duration::from_secs(1));
        held.lease = Some(Duration::from_secs(30));
        held.age = Duration::from_secs(29);
        let overdue = |id: u32| Listed::new(id.to_string(), LockState::Held(held.clone()));
        let now = crate::os::clock::now();
        let mut seen = Seen::default();
        seen.note(&Vec::from_iter((0..25).map(overdue)), now);
        seen.note(&[], now);
        assert_eq!(seen.list_gone(now + GONE_TTL / 2).len(), 25);
        assert_eq!(seen.list_gone(now + GONE_TTL).len(), 0);
    }
}
