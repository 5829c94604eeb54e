//! Why a lock has ended.

use std::fmt;

/// Why a lock is no longer held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LossReason {
    /// The lease ended before a renewal was confirmed. The storage couldn't be reached, or this process was paused.
    LeaseOver,
    /// A renewal found that the lock is gone or held by somebody else. The lock was deleted or evicted, or the storage lost its data.
    Taken,
    /// The manager was shut down, and the function didn't finish in the time that the shutdown allows.
    ShutDown,
    /// The watchdog, the thread that renews leases, ended unexpectedly. Or this process was forked from the process that has the lock. A
    /// fork doesn't inherit the watchdog.
    WatchdogEnded,
    /// The lock was held for as long as `max_hold` allows, or until the end of a lease that isn't renewed. Calls return
    /// [`LockError::HoldCapReached`](super::LockError::HoldCapReached) then.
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
