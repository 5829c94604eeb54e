//! What an error says about the call's work, and about a retry.

use super::LockError;

/// What has become of the work that a call stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    NotStarted,
    /// It may have run, but a transaction keeps a retry from writing twice.
    Repeatable,
    /// It may have run, in this call, in an earlier one, or in the function around this one.
    MayHaveRun,
}

impl LockError {
    /// Whether you can repeat the call: it may succeed later without a change of code or settings,
    /// and it wouldn't repeat any work.
    ///
    /// | Error | Safe to retry |
    /// |---|---|
    /// | A busy lock, or a temporary failure of the backend before the function | Yes |
    /// | A deadlock, a serialization failure or a broken connection that has rolled a transaction back | Yes, as a whole transaction. Its effects outside the database aren't undone |
    /// | [`CommitUnknown`](Self::CommitUnknown) in an outage, with `once` | Yes, because the retry finds the result |
    /// | A lost lock, `max_hold`, or a failure after the work | No, because the work may be done |
    /// | A shutdown, or anything that somebody must fix or settle first | No |
    ///
    /// The error of [a nested call](Self::is_inner) isn't safe, because `?` passes it to a caller
    /// that would repeat the outer function. To retry only the nested call, check
    /// [`is_busy`](Self::is_busy) where you make it. A call under a guard, or in a task without
    /// `scope`, isn't nested, so there `true` says nothing about your earlier steps.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use lockruntime::{LockError, LockManager};
    ///
    /// async fn export(locks: &LockManager) -> Result<&'static str, LockError> {
    ///     for _ in 0..2 {
    ///         match locks.lock("export").try_run(async || "exported").await {
    ///             Err(error) if error.is_safe_to_retry() => {}
    ///             outcome => return outcome,
    ///         }
    ///         tokio::time::sleep(Duration::from_secs(1)).await;
    ///     }
    ///     locks.lock("export").try_run(async || "exported").await
    /// }
    /// # #[tokio::main] async fn main() { export(&LockManager::memory()).await.unwrap(); }
    /// ```
    #[must_use]
    pub fn is_safe_to_retry(&self) -> bool {
        let (work, is_temporary) = self.classify();
        is_temporary && work != Work::MayHaveRun
    }

    /// Whether some or all of the work may be done, so that you must not tell anybody that nothing
    /// has happened.
    ///
    /// That includes a function that was cancelled or rolled back, an earlier attempt with the same
    /// key, and the function around [a nested call](Self::is_inner). `false` only covers the call
    /// that has failed: it says nothing about your earlier steps, or about the key's holder. A
    /// mistake in the call itself, such as [`InvalidKey`](Self::InvalidKey), never counts as nested.
    #[must_use]
    pub fn may_have_run(&self) -> bool {
        self.classify().0 != Work::NotStarted
    }

    /// Returns what has become of the work, and whether the cause can end by itself.
    fn classify(&self) -> (Work, bool) {
        let refused = if self.is_inner() {
            Work::MayHaveRun
        } else {
            Work::NotStarted
        };
        match self {
            Self::Busy { .. } | Self::WaitTimedOut { .. } => (refused, true),
            // This manager never grants a lock again.
            Self::ShuttingDown { .. } => (refused, false),
            Self::Backend { source, inner, .. } => {
                let is_temporary = source.kind().is_transient();
                // A deadlock at a nested call's lock has aborted the transaction of its callers.
                let has_aborted_callers = *inner && source.is_callers_fault();
                if source.is_after_work() {
                    (Work::MayHaveRun, is_temporary)
                } else if source.is_rolled_back() || has_aborted_callers {
                    (Work::Repeatable, is_temporary)
                } else {
                    (refused, is_temporary)
                }
            }
            Self::CommitUnknown {
                source, once: true, ..
            } => (Work::Repeatable, source.kind().is_transient()),
            Self::CommitUnknown { once: false, .. }
            | Self::HoldCapReached { .. }
            | Self::Lost { .. } => (Work::MayHaveRun, true),
            Self::AlreadyDone { .. }
            | Self::Interrupted { .. }
            | Self::InvalidLease { what: "extend", .. }
            | Self::NoResult { .. }
            | Self::OtherRequest { .. } => (Work::MayHaveRun, false),
            Self::InvalidKey { .. }
            | Self::InvalidLease { .. }
            | Self::InvalidPermits { .. }
            | Self::Misuse { .. }
            | Self::NotConfigured { .. }
            | Self::PermitsDiffer { .. }
            | Self::SelfDeadlock { .. }
            | Self::SharedThread { .. }
            | Self::Unsupported { .. } => (Work::NotStarted, false),
        }
    }
}
