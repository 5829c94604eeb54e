//! Work that goes on between and after its locks, and that a shutdown has to wait for.

use super::Watchdog;
use super::thread::Message;

/// While this exists, a shutdown gives the work its time, even if it holds no lock.
pub(crate) struct Work(Watchdog);

impl Work {
    pub(crate) fn begin(watchdog: Watchdog) -> Self {
        watchdog.0.shared.table.begin_work();
        Self(watchdog)
    }

    /// Completes when a shutdown stops the running functions.
    pub(crate) async fn stopped(&self) {
        let mut stopped = self.0.0.shared.stopped.subscribe();
        // the sender lives as long as the watchdog
        drop(stopped.wait_for(|stopped| *stopped).await);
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
