//! The list of keys whose last attempt has an unknown outcome.

use std::time::{Duration, SystemTime};

use crate::key::{IntoKey, Key, ListedMark};
use crate::os::clock::{self, Moment};

/// How much later a mark can seem to end than its entry says, through rounding and clock drift.
const CLOCK_SLACK: Duration = Duration::from_millis(50);
/// How much earlier it can seem to end, because the list's reply was delayed.
const REPLY_SLACK: Duration = Duration::from_secs(2);

/// The keys that [`list_interrupted`](crate::LockManager::list_interrupted) found on all servers
/// that replied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct InterruptedList {
    /// The marked keys, sorted by key.
    pub keys: Vec<InterruptedKey>,
    /// Why keys may be missing, with one sentence for each reason.
    ///
    /// Even if this is empty, a cluster's list can miss a slot that is moving or has just moved.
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
#[derive(Clone, Debug, Eq)]
#[non_exhaustive]
pub struct InterruptedKey {
    /// The key without its prefix, [escaped and shortened](crate::LockKey) as the backend stores
    /// it. Pass the whole entry to `resolve`, because this text alone would be escaped again.
    ///
    /// **Ask your bank about an id from [`values`](Self::values)**, as
    /// [the guide's job](crate::guide::once#a-reconciling-job) does. The bank has no charge for
    /// `INV%3A42`, although it may have one for `INV:42`.
    pub key: String,
    /// The remaining TTL of the key's newest mark, at the time when the list read it. When it ends,
    /// a retry runs the function again.
    pub remaining: Duration,
    /// When the key's newest attempt started, by the clock of its process. This is `None` if the
    /// mark has no start, like one of `lockctl record`.
    pub started: Option<SystemTime>,
    /// When the mark ends. Unlike `remaining`, this stays true while a scan or its caller goes on.
    pub(crate) ends: Moment,
    /// Whether a manager has listed this entry. One that a program has rebuilt from saved fields
    /// has an `ends` that is too late.
    pub(crate) is_listed: bool,
}

impl InterruptedKey {
    /// Creates an entry, for a backend. Call this as soon as you have read `remaining`, because the
    /// entry counts that time from now.
    #[must_use]
    pub fn new(key: impl Into<String>, remaining: Duration) -> Self {
        Self {
            key: key.into(),
            remaining,
            started: None,
            ends: clock::now() + remaining,
            is_listed: false,
        }
    }

    /// Returns the key's parts between its colons, without their escapes, or `None` if the key was
    /// shortened, so that its end is lost.
    ///
    /// ```
    /// # use lockruntime::backend::InterruptedKey;
    /// # let entry = InterruptedKey::new("boleto:INV%3A42", std::time::Duration::ZERO);
    /// assert_eq!(entry.key, "boleto:INV%3A42");
    /// assert_eq!(entry.values().unwrap(), ["boleto", "INV:42"]);
    /// ```
    #[must_use]
    pub fn values(&self) -> Option<Vec<String>> {
        crate::key::decode(&self.key)
    }
}

#[diagnostic::do_not_recommend]
impl IntoKey for InterruptedKey {
    fn into_key(self) -> Key {
        let mark = ListedMark {
            remaining: self.remaining,
            ends: self.ends,
            is_listed: self.is_listed,
        };
        Key::of_entry(&self.key, Some(mark))
    }
}

impl ListedMark {
    /// Whether this is the mark that has just been read with this `ttl`, by a request
    /// that was sent at `asked_at`.
    pub(crate) fn is_same_mark(&self, asked_at: Moment, ttl: Duration) -> bool {
        let ends_later = ttl > self.remaining || asked_at + ttl > self.ends + CLOCK_SLACK;
        // A newer mark ends earlier if a deploy has lowered the TTL.
        let ends_earlier = self.is_listed && clock::now() + ttl + REPLY_SLACK < self.ends;
        !ends_later && !ends_earlier
    }
}

/// Entries are equal if their public fields are.
impl PartialEq for InterruptedKey {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key && self.remaining == other.remaining && self.started == other.started
    }
}
