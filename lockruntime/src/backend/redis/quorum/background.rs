//! Work that continues after a call has returned, on the nodes that the call didn't wait for.

use tokio::sync::watch;

/// Runs work in the watchdog's runtime. If the manager ends first, leases end what is left.
#[derive(Clone, Default)]
pub(super) struct Background {
    /// Each unfinished task has a receiver.
    tasks: watch::Sender<()>,
}

impl Background {
    pub(super) fn add(&self, work: impl Future<Output = ()> + Send + 'static) {
        let unfinished = self.tasks.subscribe();
        #[expect(
            clippy::disallowed_methods,
            reason = "the watchdog's runtime calls this, and ends the task when it ends"
        )]
        drop(tokio::spawn(async move {
            // dropped with the task, even if the work didn't finish
            let _unfinished = unfinished;
            work.await;
        }));
    }

    /// Completes when everything is done.
    pub(super) fn idle(&self) -> impl Future<Output = ()> + Send + 'static {
        let tasks = self.tasks.clone();
        // the channel is closed while it has no receivers
        async move { tasks.closed().await }
    }
}
