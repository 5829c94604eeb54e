//! What a backend can do.

use std::time::Duration;

use crate::options::LONGEST_LEASE;

/// What a backend can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Capabilities {
    /// Excludes other processes, not only other tasks.
    pub across_processes: bool,
    /// Serves queue mode in the order of arrival.
    pub fifo: bool,
    /// Sends handoff messages. Otherwise waiters find their lock with the next heartbeat.
    pub wakeups: bool,
    /// Supports permits and readers: several holders of one key at the same time.
    pub shares: bool,
    /// Stores results: calls can have `once`.
    pub once: bool,
    /// The longest possible lease. 24 h by default, which is also the maximum.
    pub longest_lease: Duration,
}

impl Capabilities {
    /// For backends: all flags are `false`, which describes a backend whose locks only work within this process.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            across_processes: false,
            fifo: false,
            wakeups: false,
            shares: false,
            once: false,
            longest_lease: LONGEST_LEASE,
        }
    }
}

impl Default for Capabilities {
    fn default() -> Self {
        Self::new()
    }
}
