//! The list of keys whose last attempt has an unknown outcome.

use std::time::Duration;

/// The keys that [`list_interrupted`](crate::LockManager::list_interrupted) found on all servers
/// that replied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct InterruptedList {
    /// The marked keys, sorted by key.
    pub keys: Vec<InterruptedKey>,
    /// Why keys may be missing, with one sentence for each reason. Empty if the list is complete.
    pub gaps: Vec<String>,
}

impl From<Vec<InterruptedKey>> for InterruptedList {
    /// Creates a complete list.
    fn from(keys: Vec<InterruptedKey>) -> Self {
        let gaps = Vec::new();
        Self { keys, gaps }
    }
}

/// A key that has the mark of an interrupted attempt, but no result and no running attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InterruptedKey {
    /// The key without its prefix, [escaped and shortened](crate::LockKey) as the backend stores
    /// it. Pass the whole entry to `resolve`, because this text alone would be escaped again.
    ///
    /// **Percent-decode an id before you ask your bank about it**, as
    /// [the guide's job](crate::guide::payments#with-a-lookup) does. The bank has no charge for
    /// `INV%3A42`, although it may have one for `INV:42`.
    pub key: String,
    /// The remaining TTL of the key's newest mark. When it ends, a retry runs the function again.
    pub remaining: Duration,
}

impl InterruptedKey {
    /// Creates an entry, for a backend.
    #[must_use]
    pub fn new(key: impl Into<String>, remaining: Duration) -> Self {
        let key = key.into();
        Self { key, remaining }
    }
}
