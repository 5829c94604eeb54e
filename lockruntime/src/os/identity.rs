//! Random numbers that differ even in copies of this process, and the detection of a `fork`.
//!
//! `fork` copies a process with its memory, and a restored snapshot of a virtual machine copies a whole machine. A random generator of the
//! process is copied too, and both copies then draw the same numbers. So every owner token for a server takes its random half from the
//! operating system: `fork` doesn't copy the kernel's generator, and the kernel reseeds it when a virtual machine is restored.
//!
//! Copies still share all that was drawn before they were made: the id of an existing manager,
//! which is the first half of its tickets and names its presence and its channel, and the tickets
//! of calls in progress. A forked process refuses to use that manager, but a snapshot's clone can't
//! tell that it is one. The backend takes such clones for one process, so they miss the handoff
//! messages between them, and keep each other's dead waiters alive. That only costs time, whereas a
//! copied ticket lets every clone hold the same lock.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// A random number straight from the operating system.
///
/// # Panics
///
/// If the operating system has no random numbers. Without them, owner tokens wouldn't be unique.
pub(crate) fn random() -> u64 {
    getrandom::u64().expect("failed to get random numbers from the operating system")
}

/// A random number from 0 to less than 1, so that callers don't all act at the same moment.
pub(crate) fn spread() -> f64 {
    f64::from((random() & 0xffff) as u16) / 65_536.0
}

/// The process that created something. The check only reads a counter in memory, which a handler increments in each forked process.
#[derive(Clone, Debug)]
pub(crate) struct Origin(forkguard::Guard);

impl Origin {
    /// The current process.
    pub(crate) fn here() -> Self {
        Self(forkguard::new())
    }

    /// Whether this process was forked from the one that made it.
    pub(crate) fn is_inherited(&self) -> bool {
        self.0.clone().detected_fork()
    }
}

/// A flag that a forked process doesn't inherit, because it holds the id of the one that set it.
pub(crate) struct ProcessFlag(AtomicU32);

impl ProcessFlag {
    pub(crate) const fn new() -> Self {
        Self(AtomicU32::new(0))
    }

    pub(crate) fn set(&self, is_set: bool) {
        let id = if is_set { std::process::id() } else { 0 };
        self.0.store(id, Relaxed);
    }

    /// Only makes a system call once the flag has been set.
    #[inline]
    pub(crate) fn is_set(&self) -> bool {
        let id = self.0.load(Relaxed);
        id != 0 && id == std::process::id()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_is_another_one() {
        assert_ne!(random(), random());
    }

    #[test]
    fn callers_spread() {
        let spreads: Vec<_> = (0..100).map(|_| spread()).collect();
        assert!(spreads.iter().all(|spread| (0.0..1.0).contains(spread)));
        assert!(spreads.iter().any(|spread| *spread < 0.5));
        assert!(spreads.iter().any(|spread| *spread >= 0.5));
    }
}
