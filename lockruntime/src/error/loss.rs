//! Why a lock has ended.

use std::fmt;

/// Why a lock is no longer held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LossReason {
    /// The lease expired before a renewal was confirmed, because the backend was unreachable or
    /// this process was paused.
    LeaseOver,
    /// A renewal found that the lock is gone or held by another caller. The lock was deleted or
    /// evicted, or the backend lost its data.
    Taken,
    /// The manager was shut down, and the function didn't finish in the time that the shutdown allows.
    ShutDown,
    /// The watchdog thread, which renews leases, exited unexpectedly. A forked process also sees
    /// this for its parent's locks, because it doesn't inherit the thread.
    WatchdogEnded,
    /// The lock reached `max_hold`, or its lease expired with renewal turned off. Calls report this
    /// as [`LockError::HoldCapReached`](super::LockError::HoldCapReached).
    CapReached,
    /// The lock wasn't lost. It has already been released.
    Released,
    /// A call with `transaction` found that a holder with a greater fencing token has committed. Its function didn't run.
    Fenced,
}

impl fmt::Display for LossReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LeaseOver => "its lease ended before a renewal was confirmed",
            Self::Taken => {
                "a renewal found it gone or held by another owner (it was deleted or evicted, or \
                 the backend lost its data)"
            }
            Self::ShutDown => "the manager was shut down",
            Self::WatchdogEnded => {
                "the thread that renews leases has stopped, or this process was forked after the \
                 manager was built"
            }
            Self::CapReached => "it reached its maximum hold time",
            Self::Released => "it was already released",
            Self::Fenced => {
                "a newer holder, with a higher fencing token, has already committed to the \
                 database"
            }
        })
    }
}
