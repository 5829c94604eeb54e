//! Remembers locks that were held, to show how long they were held and which ones were lost.

use std::collections::{HashMap, VecDeque};

use serde_json::{Value, json};

use crate::backend::{Held, Listed, LockState, RenewalState};
use crate::clock;

/// The bounds of the histogram in milliseconds, the same as in the page.
const BOUNDS: [u128; 6] = [10, 100, 1_000, 10_000, 60_000, 600_000];
/// How many lost locks are kept.
const LOSSES: usize = 20;

/// The locks that are held now, and what is known of earlier ones.
#[derive(Debug, Default)]
pub(super) struct Seen {
    present: HashMap<String, Held>,
    /// How many locks ended, by how long they were held.
    pub(super) ended: [u64; BOUNDS.len() + 1],
    /// The latest lost locks.
    pub(super) lost: VecDeque<Value>,
}

impl Seen {
    /// Compares the locks with the previous ones. If a lock is gone, or has another fencing token, it has ended. If its renewal was
    /// overdue, it was lost.
    pub(super) fn note(&mut self, listed: &[Listed]) {
        let held = listed.iter().filter_map(|lock| match &lock.state {
            LockState::Held(held) => Some((lock.key.clone(), held.clone())),
            LockState::Free | LockState::Broken { .. } => None,
        });
        let before = std::mem::replace(&mut self.present, held.collect());
        for (key, held) in before {
            if self
                .present
                .get(&key)
                .is_some_and(|now| now.token == held.token)
            {
                continue;
            }
            let class = BOUNDS.partition_point(|bound| *bound <= held.age.as_millis());
            if let Some(count) = self.ended.get_mut(class) {
                *count += 1;
            }
            if let RenewalState::Overdue { .. } = held.renewal_state() {
                let holder = held.holder.as_ref();
                let holder =
                    holder.map(|holder| format!("{} ({})", holder.host_name, holder.process_id));
                self.lost
                    .push_front(json!({ "key": key, "at": humantime::format_rfc3339_millis(clock::wall_time()).to_string(), "holder": holder }));
                self.lost.truncate(LOSSES);
            }
        }
    }
}
