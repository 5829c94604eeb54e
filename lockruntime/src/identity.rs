//! Random numbers and an identity for this process, which differ even in its copies.
//!
//! `fork` copies a process with its memory, and a restored snapshot of a virtual machine copies a whole machine. A random generator of the
//! process is copied too, and both copies then draw the same numbers. So every owner token for a server takes its random half from the
//! operating system: `fork` doesn't copy the kernel's generator, and the kernel reseeds it when a virtual machine is restored.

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
