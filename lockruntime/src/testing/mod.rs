#![doc = concat!(include_str!("../docs/links.md"), "\n", include_str!("../docs/testing.md"))]

mod faulty;
mod replay;
#[cfg(test)]
mod tests;

use std::time::{Duration, SystemTime};

use tokio::runtime::{Handle, RuntimeFlavor};

use crate::backend::memory::MemoryBackend;
use crate::error::ConfigError;
use crate::key::IntoKey;
use crate::manager::{LockManager, LockManagerBuilder};
use crate::os::clock::virtual_time;
pub use faulty::FaultyBackend;
pub use replay::Replay;

/// A simulated process for tests, with fault injection.
///
/// Its manager keeps locks in memory, and uses the test's runtime and clock. The
/// [module documentation](crate::testing) has an example.
///
/// Dropping a `TestLocks` drops its manager, but clones of the manager and existing guards keep
/// working.
///
/// # Methods by task
///
/// | Task | Methods |
/// |---|---|
/// | Create a process | [`new`], [`with`], [`starting_at`] |
/// | Add a process on the same backend | [`another_process`], [`another_process_with`] |
/// | Get its manager | [`manager`] |
/// | Inject network faults | [`cut`], [`slow_down`], [`lose_replies`], [`lose_handoffs`] |
/// | Clear those faults | [`heal`] |
/// | Simulate data loss | [`forget`], [`forget_all`] |
///
/// [`another_process`]: Self::another_process
/// [`another_process_with`]: Self::another_process_with
/// [`cut`]: Self::cut
/// [`forget`]: Self::forget
/// [`forget_all`]: Self::forget_all
/// [`heal`]: Self::heal
/// [`lose_handoffs`]: Self::lose_handoffs
/// [`lose_replies`]: Self::lose_replies
/// [`manager`]: Self::manager
/// [`new`]: Self::new
/// [`slow_down`]: Self::slow_down
/// [`starting_at`]: Self::starting_at
/// [`with`]: Self::with
#[derive(Clone, Debug)]
pub struct TestLocks {
    manager: LockManager,
    storage: MemoryBackend,
    faults: FaultyBackend,
}

impl TestLocks {
    /// Creates a process with its own backend and default settings.
    ///
    /// # Panics
    ///
    /// Panics if you call `new` outside a single-threaded tokio runtime. Virtual time only works in
    /// that kind of runtime, which you get with `#[tokio::test(start_paused = true)]`.
    #[must_use]
    pub fn new() -> Self {
        Self::with(|builder| builder).expect("the default settings can be used")
    }

    /// Like [`new`](Self::new), but the virtual clock starts at `time` instead of the machine's
    /// time, so that you can test a [calendar](crate::guide::jobs#testing-a-job).
    ///
    /// All processes of a test share one clock, so call this before you create any other. Your own
    /// calls of `SystemTime::now` still get the machine's time.
    ///
    /// # Panics
    ///
    /// Same as [`new`](Self::new), and if `time` is before 1970.
    #[must_use]
    pub fn starting_at(time: SystemTime) -> Self {
        let time = time.duration_since(SystemTime::UNIX_EPOCH);
        let time = time.expect("TestLocks can't start before 1970");
        virtual_time::begin_at(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
        Self::new()
    }

    /// Like [`new`](Self::new), with your own settings.
    ///
    /// If you set a backend, the manager uses that backend with the test's runtime and clock. The
    /// faults of this type then have no effect, so wrap your backend in a [`FaultyBackend`].
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a setting is invalid. The message names the setting.
    ///
    /// # Panics
    ///
    /// Same as [`new`](Self::new).
    pub fn with(
        settings: impl FnOnce(LockManagerBuilder) -> LockManagerBuilder,
    ) -> Result<Self, ConfigError> {
        Self::on(MemoryBackend::new(), settings)
    }

    /// Creates another process on the same backend, with default settings and its own faults.
    #[must_use]
    pub fn another_process(&self) -> Self {
        self.another_process_with(|builder| builder)
            .expect("the default settings can be used")
    }

    /// Like [`another_process`](Self::another_process), with your own settings.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if a setting is invalid. The message names the setting.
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

    /// Returns the manager, for use with [`scope`](LockManager::scope), the `manager` argument, or
    /// [`lock`](LockManager::lock).
    #[must_use]
    pub fn manager(&self) -> &LockManager {
        &self.manager
    }

    /// Cuts this process off from the backend: every request times out without being executed.
    pub fn cut(&self) {
        self.faults.cut();
    }

    /// Drops the replies to this process, so every request is executed but times out.
    pub fn lose_replies(&self) {
        self.faults.lose_replies();
    }

    /// Delays this process's requests by `time`. If that reaches a request's timeout, the request
    /// isn't executed.
    pub fn slow_down(&self, time: Duration) {
        self.faults.slow_down(time);
    }

    /// Drops handoff messages to this process, so a waiting call only finds out at the next
    /// heartbeat that it has the lock.
    pub fn lose_handoffs(&self) {
        self.faults.lose_handoffs();
    }

    /// Clears this process's faults. It reconnects, and checks its held locks immediately.
    pub fn heal(&self) {
        self.faults.heal();
    }

    /// Makes the backend lose this lock, including its holders and its queue, for all processes.
    /// The holder notices the loss at its next renewal.
    ///
    /// # Panics
    ///
    /// Panics if the key isn't valid, for example if it is empty.
    pub fn forget(&self, key: impl IntoKey) {
        let record = self.manager.record(&key.into_key());
        let record = record.unwrap_or_else(|error| panic!("{error}"));
        self.storage.forget(Some(&record));
    }

    /// Makes the backend lose all locks, results and marks, like a server that restarts without its
    /// data. It has no [declaration](crate::guide::redis#declaring-a-server), so a retry then runs
    /// its function again, even with `"refuse"`.
    pub fn forget_all(&self) {
        self.storage.forget(None);
    }
}

impl Default for TestLocks {
    fn default() -> Self {
        Self::new()
    }
}
