//! Work that continues after a call has returned, on the nodes that the call didn't wait for.

use std::sync::Arc;

use tokio::sync::watch;

/// Runs work in the watchdog's runtime. If the manager ends first, leases end what is left.
#[derive(Clone, Default)]
pub(super) struct Background {
    /// The number of unfinished tasks.
    count: Arc<watch::Sender<usize>>,
}

impl Background {
    pub(super) fn add(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.count.send_modify(|count| *count += 1);
        let done = PendingGuard(Arc::clone(&self.count));
        #[expect(
            clippy::disallowed_methods,
            reason = "the watchdog's runtime calls this, and ends the task when it ends"
        )]
        drop(tokio::spawn(async move {
            let _done = done;
            work.await;
        }));
    }

    /// Completes when everything is done.
    pub(super) fn idle(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut count = self.count.subscribe();
        async move {
            // an error means that no more work can be added
            drop(count.wait_for(|count| *count == 0).await);
        }
    }
}

/// Decrements the count when dropped, even if the work didn't finish.
struct PendingGuard(Arc<watch::Sender<usize>>);

impl Drop for PendingGuard {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}
