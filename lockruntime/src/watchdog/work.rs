//! Work that goes on between and after its locks, and that a shutdown has to wait for.

use super::Watchdog;
use super::thread::Message;

/// While this exists, a shutdown gives the work its time, even if it holds no lock.
pub(crate) struct Work(Watchdog);

impl Work {
    pub(crate) fn begin(watchdog: Watchdog) -> Self {
        // a fork may have left the table's mutex locked
        if !watchdog.is_inherited() {
            watchdog.0.shared.table.begin_work();
        }
        Self(watchdog)
    }

    pub(crate) fn watchdog(&self) -> &Watchdog {
        &self.0
    }

    /// Calls `react` when a shutdown stops the running functions. That shutdown waits briefly for
    /// the receiver to be dropped, so that its caller sees what `react` has done.
    pub(crate) async fn after_stop<T>(&self, react: impl FnOnce() -> T) -> T {
        let mut stopped = self.0.0.shared.stopped.subscribe();
        // the sender lives as long as the watchdog
        drop(stopped.wait_for(|stopped| *stopped).await);
        react()
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        let Self(watchdog) = self;
        if !watchdog.is_inherited() && watchdog.0.shared.table.end_work() {
            // fails if the thread has ended; then no shutdown waits
            watchdog.post(Message::CheckTimers);
        }
    }
}
