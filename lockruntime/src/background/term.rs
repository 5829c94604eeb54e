//! One instance's time as the leader.

use std::pin::pin;

use futures_util::future::select;

use super::stop::Stop;
use crate::guard::HeldLock;
use crate::token::FencingToken;

/// One instance's time as the leader, which [`run_term`](super::LeaderRequest::run_term) passes to
/// your function.
///
/// It is cheap to clone, so you can pass it to a task or a thread. A clone doesn't prolong the
/// term.
#[derive(Clone, Debug)]
pub struct LeaderTerm {
    pub(super) lock: HeldLock,
    pub(super) stop: Stop,
}

impl LeaderTerm {
    /// The [fencing token](crate::FencingToken) of the leader's key, which grows with every term.
    #[must_use]
    pub fn fencing_token(&self) -> FencingToken {
        self.lock.fencing_token()
    }

    /// Whether to stop instead of starting more work, because the manager is shutting down, the
    /// leader's future was dropped, the lock is lost, or the term has ended.
    ///
    /// After a lost lock, only your other tasks and threads see this, because the term's function
    /// is dropped at its current `await`.
    ///
    /// This sends no request, and works on any thread.
    ///
    /// # Examples
    ///
    /// Blocking work can't be cancelled, so it has to ask:
    ///
    /// ```
    /// use lockruntime::LeaderTerm;
    ///
    /// # fn index_next_file(_: lockruntime::FencingToken) -> std::io::Result<()> { Ok(()) }
    /// async fn index_files(term: LeaderTerm) -> std::io::Result<()> {
    ///     let indexing = tokio::task::spawn_blocking(move || {
    ///         while !term.should_stop() {
    ///             index_next_file(term.fencing_token())?;
    ///         }
    ///         Ok(())
    ///     });
    ///     // Without this await, the next leader would start beside the thread.
    ///     indexing.await?
    /// }
    /// ```
    #[must_use]
    pub fn should_stop(&self) -> bool {
        self.stop.is_requested() || !self.lock.is_held()
    }

    /// Completes when [`should_stop`](Self::should_stop) becomes `true`, or at once if it already
    /// is.
    ///
    /// Use it in a `select!` to end a wait, such as for a timer or the next event. Don't race it
    /// against a write, because that cancels the write midway.
    ///
    /// **If the lock is lost, the term's function is dropped here, and the code after this `await`
    /// doesn't run.** A task from `tokio::spawn` that you abort there would go on beside the next
    /// leader. So put cleanup in destructors, and keep tasks in a `JoinSet`, which aborts them when
    /// it is dropped.
    ///
    /// # Examples
    ///
    /// ```
    /// use lockruntime::LeaderTerm;
    /// use tokio::task::JoinSet;
    ///
    /// # async fn watch_prices(_: lockruntime::FencingToken) -> std::io::Result<()> { Ok(()) }
    /// async fn lead(term: LeaderTerm) -> std::io::Result<()> {
    ///     let mut tasks = JoinSet::new();
    ///     tasks.spawn(watch_prices(term.fencing_token()));
    ///     let first_to_end = tokio::select! {
    ///         () = term.stop_requested() => None,
    ///         ended = tasks.join_next() => ended,
    ///     };
    ///     // This aborts the tasks, and keeps the lock until they are gone.
    ///     tasks.shutdown().await;
    ///     first_to_end.unwrap_or(Ok(Ok(())))?
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub fn stop_requested(&self) -> impl Future<Output = ()> + Send + use<> {
        let term = self.clone();
        async move {
            select(pin!(term.lock.lost()), pin!(term.stop.requested())).await;
        }
    }
}
