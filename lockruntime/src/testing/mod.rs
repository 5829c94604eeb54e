#![doc = concat!(include_str!("../docs/links.md"), "\n", include_str!("../docs/testing.md"))]

mod faulty;
#[cfg(test)]
mod tests;

use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

use crate::backend::memory::MemoryBackend;
use crate::clock::virtual_time;
use crate::error::ConfigError;
use crate::manager::{LockManager, LockManagerBuilder};
pub use faulty::FaultyBackend;

/// A simulated process in a test. Its manager keeps locks in memory, and uses the test's runtime and time. You can switch on faults for
/// this process. See the module's page for an example.
///
/// Dropping a `TestLocks` drops its manager. Clones of the manager and existing guards continue to work.
#[derive(Clone, Debug)]
pub struct TestLocks {
    manager: LockManager,
    storage: MemoryBackend,
    faults: FaultyBackend,
}

impl TestLocks {
    /// A process with its own storage and default settings.
    ///
    /// # Panics
    ///
    /// If you call `new` outside a single-threaded tokio runtime. Virtual time only works in that kind of runtime, which you get with
    /// `#[tokio::test(start_paused = true)]`.
    #[must_use]
    pub fn new() -> Self {
        Self::with(|builder| builder).expect("the default settings can be used")
    }

    /// Like [`new`](Self::new), with your own settings.
    ///
    /// If you set a backend, the manager uses that backend in the test's runtime and time. The faults of this type then have no effect, so
    /// wrap your backend in a [`FaultyBackend`].
    ///
    /// # Errors
    ///
    /// [`ConfigError`] with the setting that can't be used.
    ///
    /// # Panics
    ///
    /// As [`new`](Self::new).
    pub fn with(
        settings: impl FnOnce(LockManagerBuilder) -> LockManagerBuilder,
    ) -> Result<Self, ConfigError> {
        Self::on(MemoryBackend::new(), settings)
    }

    /// Another process that uses the same storage. The new process has default settings and its own faults.
    #[must_use]
    pub fn another_process(&self) -> Self {
        self.another_process_with(|builder| builder)
            .expect("the default settings can be used")
    }

    /// Like [`another_process`](Self::another_process), with your own settings.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] with the setting that can't be used.
    pub fn another_process_with(
        &self,
        settings: impl FnOnce(LockManagerBuilder) -> LockManagerBuilder,
    ) -> Result<Self, ConfigError> {
        Self::on(self.storage.clone(), settings)
    }

    fn on(
        storage: MemoryBackend,
        settings: impl FnOnce(LockManagerBuilder) -> LockManagerBuilder,
    ) -> Result<Self, ConfigError> {
        let here = Handle::try_current().map(|handle| handle.runtime_flavor());
        assert!(
            matches!(here, Ok(RuntimeFlavor::CurrentThread)),
            "TestLocks requires a current-thread tokio runtime, such as the one from \
             #[tokio::test(start_paused = true)]"
        );
        virtual_time::begin();
        let faults = FaultyBackend::new(storage.clone());
        let manager = settings(LockManager::builder().backend(faults.clone())).build_here()?;
        Ok(Self {
            manager,
            storage,
            faults,
        })
    }

    /// The manager, for [`scope`](LockManager::scope), the argument `manager`, or [`lock`](LockManager::lock).
    #[must_use]
    pub fn manager(&self) -> &LockManager {
        &self.manager
    }

    /// From now on, no request of this process reaches the storage. Each request times out and isn't executed.
    pub fn cut(&self) {
        self.faults.cut();
    }

    /// From now on, requests of this process are executed, but their replies are lost. Each request times out.
    pub fn lose_replies(&self) {
        self.faults.lose_replies();
    }

    /// From now on, each request of this process takes this long. If `time` is longer than a request's timeout, the request isn't executed.
    pub fn slow_down(&self, time: Duration) {
        self.faults.slow_down(time);
    }

    /// From now on, messages about handoffs don't reach this process. A waiting call only notices at the next heartbeat that it has got the
    /// lock.
    pub fn lose_handoffs(&self) {
        self.faults.lose_handoffs();
    }

    /// Ends all faults of this process. The process reconnects, and checks its held locks at once.
    pub fn heal(&self) {
        self.faults.heal();
    }

    /// The storage loses this lock with its holders and its queue, for all processes. The holder notices the loss at its next renewal.
    ///
    /// # Panics
    ///
    /// If the key isn't valid, for example if it is empty.
    pub fn forget(&self, key: &str) {
        let record = self.manager.record(key);
        let record = record.unwrap_or_else(|error| panic!("{error}"));
        self.storage.forget(Some(&record));
    }

    /// The storage loses all locks, like a server that restarts without its data.
    pub fn forget_all(&self) {
        self.storage.forget(None);
    }
}

impl Default for TestLocks {
    fn default() -> Self {
        Self::new()
    }
}
