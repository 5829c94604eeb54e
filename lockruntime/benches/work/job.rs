//! The jobs that a child process receives, and its answers. Each is one line of JSON.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

/// One window of one contender.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Job {
    /// The contender.
    pub(crate) who: String,
    pub(crate) work: Work,
    /// `127.0.0.1:port` of the server or of a proxy in front of it, or a URL. See [`url`].
    pub(crate) address: String,
    /// Without a colon, which the attribute would escape.
    pub(crate) key: String,
    /// How many tasks, or callers.
    pub(crate) tasks: usize,
    pub(crate) length: Duration,
    /// The start time since 1970, so that the tasks of several processes begin together.
    pub(crate) start: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Work {
    /// One task acquires and releases one lock.
    Alone,
    /// Each task has its own key.
    Many,
    /// All tasks request one lock at the same time, once each.
    Burst,
    /// All tasks acquire and release one lock, as fast as they can.
    Turns,
    /// A critical section is blocked or interrupted.
    End(Ending),
}

/// How a section ends, or what happens to its runtime; the length is the lease.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Ending {
    /// The only thread of its runtime is blocked for three leases.
    BlockedAlone,
    /// All workers of its runtime are blocked for three leases.
    BlockedWorkers,
    Panic,
    Abort,
    Shutdown,
    /// Callers are cancelled at random moments: each with its own key, or with one of eight.
    Cancelled {
        own: bool,
    },
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Answer {
    pub(crate) numbers: BTreeMap<String, f64>,
    pub(crate) entries: Vec<Entry>,
    /// The lock is held and the job's [`Ending`] happens now. Another answer follows.
    pub(crate) held: bool,
}

/// One acquisition; times in nanoseconds since 1970.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) requested: u64,
    pub(crate) entered: u64,
    pub(crate) left: u64,
    pub(crate) task: usize,
}

impl Answer {
    pub(crate) fn of<const N: usize>(numbers: [(&str, f64); N]) -> Self {
        let numbers = numbers.map(|(name, number)| (name.to_owned(), number));
        Self {
            numbers: numbers.into(),
            ..Self::default()
        }
    }
}

/// The URL for a job's address.
pub(crate) fn url(address: &str) -> String {
    let scheme = if address.contains("://") {
        ""
    } else {
        "redis://"
    };
    format!("{scheme}{address}")
}

/// Nanoseconds since 1970: a clock that all processes share.
pub(crate) fn now() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
