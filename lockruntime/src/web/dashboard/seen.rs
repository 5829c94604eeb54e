//! Remembers the holders that had stopped renewing, because their rows vanish with their leases.

use std::collections::{HashMap, HashSet, VecDeque};

use serde_json::{Value, json};

use crate::backend::{Listed, LockState, RenewalState};
use crate::token::OwnerToken;
use crate::{os::clock, report};

/// How many ended locks are kept.
const MAX_ENDED: usize = 20;

#[derive(Debug, Default)]
pub(super) struct Seen {
    /// The holders that were overdue in the previous list, by key and owner.
    present: HashMap<(String, OwnerToken), Value>,
    /// The latest of those that have gone. Two lists don't show whether such a lock has expired,
    /// or was released after all.
    pub(super) overdue: VecDeque<Value>,
}

impl Seen {
    pub(super) fn note(&mut self, listed: &[Listed]) {
        let seen_at = humantime::format_rfc3339_seconds(clock::wall_time()).to_string();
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
                let holder = report::holder(held.holder.as_ref());
                let entry = json!({ "key": lock.key, "lastSeen": seen_at, "holder": holder });
                self.present.insert((lock.key.clone(), held.owner), entry);
            }
        }
        for ((key, owner), entry) in before {
            if !holders.contains(&(&*key, owner)) {
                self.overdue.push_front(entry);
            }
        }
        self.overdue.truncate(MAX_ENDED);
    }
}
