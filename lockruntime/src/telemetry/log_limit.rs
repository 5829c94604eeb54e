//! Limits a line that every call would log to one a minute.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Mutex;
use std::time::Duration;

use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;

const INTERVAL: Duration = Duration::from_secs(60);

/// When each kind of line was last logged. Entries stay, so a kind must not contain a lock's key.
pub(super) struct LogLimit<Kind>(Mutex<HashMap<Kind, Moment>>);

impl<Kind> Default for LogLimit<Kind> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<Kind: Eq + Hash> LogLimit<Kind> {
    /// Whether the caller may log a line of this kind now.
    pub(super) fn claim_line(&self, kind: Kind) -> bool {
        let mut last_logged = lock(&self.0);
        let now = clock::now();
        // An entry can be in the future if another test's virtual clock has made it.
        let is_recent = |last: &Moment| (*last..*last + INTERVAL).contains(&now);
        if last_logged.get(&kind).is_some_and(is_recent) {
            return false;
        }
        last_logged.insert(kind, now);
        true
    }
}
