//! What a backend can do.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::options::LONGEST_LEASE;

/// The features that a backend supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Capabilities {
    /// Excludes other processes, not only other tasks.
    pub across_processes: bool,
    /// Grants the lock to waiting calls in FIFO order.
    pub fifo: bool,
    /// Sends handoff messages. Otherwise a waiting call only notices at the next heartbeat that it
    /// has acquired the lock.
    pub handoff_messages: bool,
    /// Supports permits and readers: several holders of one key at the same time.
    pub shares: bool,
    /// Stores results: calls can have `once`.
    pub once: bool,
    /// Stores the [marks](super#marks) of interrupted attempts: calls can have `on_interrupted = "refuse"`.
    pub marks: bool,
    /// The longest possible lease. 24 h by default, which is also the maximum.
    pub longest_lease: Duration,
    /// These travel here, because even a user's wrapper of a backend forwards its capabilities.
    pub(crate) url_names: UrlNames,
    pub(crate) is_postgres: bool,
}

/// The `app` and `env` in the URL of `backend_from_url`, and whether a manager has that backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UrlNames {
    pub(crate) app: Option<NameHash>,
    pub(crate) environment: Option<NameHash>,
    /// `None` if the backend isn't from `backend_from_url`.
    pub(crate) first_use: Option<FirstUse>,
}

/// Whether a manager has taken a backend. Each leaks one byte, because [`Capabilities`] is `Copy`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstUse(&'static AtomicBool);

impl FirstUse {
    pub(crate) fn new() -> Self {
        Self(Box::leak(Box::default()))
    }

    /// Only succeeds once.
    pub(crate) fn try_claim(self) -> bool {
        !self.0.swap(true, Ordering::Relaxed)
    }
}

/// Two backends with the same features have equal capabilities.
impl PartialEq for FirstUse {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for FirstUse {}

/// Stands for a name, because [`Capabilities`] is `Copy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NameHash(u64);

impl NameHash {
    pub(crate) fn of(name: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        Self(hasher.finish())
    }
}

impl Capabilities {
    /// Creates capabilities with every flag set to `false`, which describes a backend whose locks
    /// only work within this process.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            across_processes: false,
            fifo: false,
            handoff_messages: false,
            shares: false,
            once: false,
            marks: false,
            longest_lease: LONGEST_LEASE,
            url_names: UrlNames {
                app: None,
                environment: None,
                first_use: None,
            },
            is_postgres: false,
        }
    }
}

impl Default for Capabilities {
    fn default() -> Self {
        Self::new()
    }
}
