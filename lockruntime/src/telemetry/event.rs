//! The events.

use std::time::Duration;

use crate::error::{BackendError, LockError, LossReason};
use crate::health::Finding;
use crate::key::LockKey;
use crate::options::Mode;
use crate::token::{FencingToken, OwnerToken};

/// The lock and the call that an event is about.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Subject<'a> {
    /// The key with its values, which may be personal data. `Debug` shows what [`Redact`](crate::Redact) allows. `Display` shows the whole
    /// key.
    pub key: &'a LockKey,
    /// The key with its placeholders, as in the attribute. `(none)` if the call has no template;
    /// see [`Key::template`](crate::Key::template).
    pub template: &'static str,
    /// The mode of the call.
    pub mode: Mode,
    /// The owner token, the same in all events of one acquisition.
    pub owner: OwnerToken,
}

/// An event, for [`LockManagerBuilder::on_event`](crate::LockManagerBuilder::on_event).
///
/// Later versions may add variants and fields, so match with `..` and a wildcard arm.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Event<'a> {
    /// A call acquired its lock, and its function is starting.
    #[non_exhaustive]
    Acquired {
        /// The lock and its call.
        lock: Subject<'a>,
        /// The fencing token.
        token: FencingToken,
        /// The time since the call started.
        waited: Duration,
    },
    /// A call was rejected because the lock is held, or because its queue is full.
    #[non_exhaustive]
    Busy {
        /// The lock and its call.
        lock: Subject<'a>,
        /// The time left on the holder's lease, if known.
        remaining: Option<Duration>,
    },
    /// A call with `once` found a stored result, so its function didn't run.
    #[non_exhaustive]
    Replayed {
        /// The lock and its call.
        lock: Subject<'a>,
    },
    /// A call has joined the queue.
    ///
    /// This isn't emitted as the queue moves, so you can't show a countdown with it. It only comes
    /// again if the call has to repeat its acquire request, and the reply has another rank. For the
    /// current queue, use [`LockManager::snapshot`](crate::LockManager::snapshot).
    #[non_exhaustive]
    Waiting {
        /// The lock and its call.
        lock: Subject<'a>,
        /// How many callers are in the queue ahead of this call.
        rank: u64,
        /// Whether the call has just joined the queue.
        joined: bool,
    },
    /// A call timed out waiting for the lock.
    #[non_exhaustive]
    WaitTimedOut {
        /// The lock and its call.
        lock: Subject<'a>,
        /// How long the call waited.
        waited: Duration,
        /// How many callers were in the queue ahead of this call, if known.
        rank: Option<u64>,
    },
    /// A call didn't get the lock because of an error, such as a backend failure, a missing
    /// permission, or a shutdown.
    #[non_exhaustive]
    Failed {
        /// The lock and its call.
        lock: Subject<'a>,
        /// The error.
        error: &'a LockError,
    },
    /// A call left the queue without the lock: it timed out, its future was dropped, or the manager
    /// is shutting down. After a timeout, this event is emitted in addition to
    /// [`WaitTimedOut`](Self::WaitTimedOut). A call that gets a stored result doesn't emit it.
    #[non_exhaustive]
    Withdrawn {
        /// The lock and its call.
        lock: Subject<'a>,
    },
    /// A lease was renewed.
    #[non_exhaustive]
    Renewed {
        /// The lock and its call.
        lock: Subject<'a>,
    },
    /// A renewal failed or got no reply. The manager retries until the lease expires.
    #[non_exhaustive]
    RenewalFailed {
        /// The lock and its call.
        lock: Subject<'a>,
        /// The error.
        error: &'a BackendError,
        /// The time until the lock is lost if no renewal succeeds.
        left: Duration,
    },
    /// A lock was released.
    #[non_exhaustive]
    Released {
        /// The lock and its call.
        lock: Subject<'a>,
        /// How long the lock was held.
        held: Duration,
        /// The caller didn't wait for the release: the guard was dropped, the call was cancelled, or the call releases its lock in the
        /// background.
        dropped: bool,
    },
    /// A release failed or got no reply. The manager retries, for
    /// [as long as that can help](crate::guide::errors).
    #[non_exhaustive]
    ReleaseFailed {
        /// The lock and its call.
        lock: Subject<'a>,
        /// The error.
        error: &'a BackendError,
    },
    /// A release found that the lock had already been lost. The manager hadn't noticed the loss before.
    #[non_exhaustive]
    NotOurs {
        /// The lock and its call.
        lock: Subject<'a>,
    },
    /// A lock was lost.
    #[non_exhaustive]
    Lost {
        /// The lock and its call.
        lock: Subject<'a>,
        /// The fencing token, if it is still known.
        token: Option<FencingToken>,
        /// How the loss was noticed.
        reason: LossReason,
        /// How long the lock was held.
        held: Duration,
        /// Whether the function keeps running without the lock (`on_lost = "continue"`). Otherwise
        /// the function is cancelled.
        runs_on: bool,
    },
    /// A lock reached `max_hold`, or its lease expired with renewal turned off. The function is
    /// cancelled.
    #[non_exhaustive]
    CapReached {
        /// The lock and its call.
        lock: Subject<'a>,
        /// How long the lock was held.
        held: Duration,
    },
    /// A call has held a lock for longer than `warn_after`. Emitted once for each key of a call.
    #[non_exhaustive]
    StuckHold {
        /// The lock and its call.
        lock: Subject<'a>,
        /// How long the call has held the lock so far.
        held: Duration,
    },
    /// A call has waited for longer than `warn_after`. Emitted once for each key of a call.
    #[non_exhaustive]
    StuckWait {
        /// The lock and its call.
        lock: Subject<'a>,
        /// How long the call has waited so far.
        waited: Duration,
    },
    /// A call has joined a queue that now has more than `warn_queue` calls. Emitted when a call joins, but at most once a minute per
    /// manager.
    #[non_exhaustive]
    LongQueue {
        /// The lock and its call.
        lock: Subject<'a>,
        /// How many callers are in the queue ahead of this call.
        rank: u64,
    },
    /// A server became reachable or unreachable. Also emitted when the manager first reaches the server.
    #[non_exhaustive]
    Backend {
        /// The server's address.
        address: &'a str,
        /// Why the server is unreachable, or `None` if it is reachable.
        failure: Option<&'a BackendError>,
        /// How long the outage lasted, if the server is reachable again.
        outage: Option<Duration>,
        /// Whether the server is one master of a quorum. In that case, locks work without it while
        /// a majority is up.
        is_node: bool,
    },
    /// A health check of the backend found a problem.
    #[non_exhaustive]
    Found {
        /// The backend's address.
        address: &'a str,
        /// The problem.
        finding: &'a Finding,
    },
    /// Requests to one master of a quorum have started to fail, or have started to succeed again.
    /// For changes of the connection to that master, see [`Backend`](Self::Backend).
    #[non_exhaustive]
    Node {
        /// The master's address.
        address: &'a str,
        /// The error, or `None` if requests succeed again.
        failure: Option<&'a BackendError>,
    },
    /// A function with `once` started but didn't finish, or failed after it had
    /// [started an effect](crate::start_effect), so its attempt leaves a mark. A process that dies
    /// emits nothing.
    #[non_exhaustive]
    Interrupted {
        /// The lock and its call.
        lock: Subject<'a>,
        /// The caller dropped the call: its client disconnected, or it timed out or was aborted.
        /// Otherwise the function failed, panicked or was cancelled by the library.
        dropped: bool,
        #[doc(hidden)]
        failed_after_effect: bool,
    },
    /// A call with `once`, or with `on_mark = "refuse"`, got its lock, and found the mark of an
    /// interrupted attempt.
    #[non_exhaustive]
    MarkFound {
        /// The lock and its call.
        lock: Subject<'a>,
        /// The function doesn't run, because of `"refuse"`, or because the mark has another
        /// fingerprint.
        refused: bool,
    },
    /// A holder terminated a PostgreSQL connection whose transaction was still blocking the key.
    /// That transaction belonged to an earlier holder that is paused or disconnected, or to this
    /// holder after its connection broke.
    #[non_exhaustive]
    TransactionEvicted {
        /// The lock and its call.
        lock: Subject<'a>,
        /// The PID of the connection's server process, as it appears in PostgreSQL's log.
        process: i32,
    },
    /// A transaction failed to start, was fenced, failed to commit or has an unknown outcome, or a
    /// `within` statement failed. This isn't emitted for the function's own errors.
    #[non_exhaustive]
    TransactionFailed {
        /// The lock and its call.
        lock: Subject<'a>,
        /// The error.
        error: &'a LockError,
    },
}

impl<'a> Event<'a> {
    /// For a call that didn't get its lock.
    pub(crate) fn refused(lock: Subject<'a>, error: &'a LockError) -> Self {
        if let LockError::Busy { remaining, .. } = *error {
            Self::Busy { lock, remaining }
        } else if let LockError::WaitTimedOut { waited, rank, .. } = *error {
            Self::WaitTimedOut { lock, waited, rank }
        } else if let LockError::AlreadyDone { .. } = error {
            Self::Replayed { lock }
        } else {
            Self::Failed { lock, error }
        }
    }
}

/// What has taken longer than `warn_after`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stuck {
    Wait,
    Hold,
}
