//! Tells an outage from a backend that was never reached, whose address is probably wrong.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

use super::Event;
use crate::os::mutex::lock;

/// The hash of the backend that any manager has reached last, for a program that builds a manager
/// for each run. It has no mutex, because a process may fork while its first manager connects.
static LAST_REACHED: AtomicU64 = AtomicU64::new(0);

/// What one manager has reached.
#[derive(Default)]
pub(super) struct Reach {
    is_reached: AtomicBool,
    /// The addresses of a quorum's masters.
    masters: Mutex<BTreeSet<String>>,
    /// How many of them make a quorum reached.
    pub(super) majority: AtomicUsize,
}

impl Reach {
    /// `backend` is the backend's name.
    pub(super) fn note(&self, backend: &str, event: &Event<'_>) {
        let Event::Backend {
            address,
            failure: None,
            is_node,
            ..
        } = *event
        else {
            return;
        };
        if is_node {
            let mut masters = lock(&self.masters);
            masters.insert(address.to_owned());
            if masters.len() < self.majority.load(Relaxed) {
                return;
            }
        }
        self.is_reached.store(true, Relaxed);
        LAST_REACHED.store(hash(backend), Relaxed);
    }

    pub(super) fn includes(&self, backend: &str) -> bool {
        self.is_reached.load(Relaxed) || LAST_REACHED.load(Relaxed) == hash(backend)
    }
}

fn hash(backend: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(backend)
}
