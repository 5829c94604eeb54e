//! Requests over a connection of the caller's own tokio runtime. This saves two thread switches a call.
//!
//! If such a connection fails or stands still, the watchdog repeats its requests over its own.

use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use super::{AcquireReply, AcquireRequest, BackendError, BoxFuture, ReleaseRequest, Released};
use crate::os::clock::Moment;

/// The connections of all runtimes. Only backends of this crate have them.
#[doc(hidden)]
#[derive(Clone)]
pub struct CallerConnections(pub(crate) Arc<dyn FindConnection>);

impl fmt::Debug for CallerConnections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CallerConnections")
    }
}

pub(crate) trait FindConnection: Send + Sync {
    /// The connection of the current runtime, if it has one. Never waits.
    fn here(&self) -> Option<Arc<dyn CallerConnection>>;

    /// Whether the connections take the first request and the result of a call with `once`.
    fn takes_once(&self) -> bool {
        false
    }

    /// Whether the runtimes' connections stand still while the server works. A caller has sent a
    /// request over one of them at `sent`. Ask repeatedly, because finding out takes a round trip.
    fn is_stuck(&self, sent: Moment) -> bool;
}

/// The connection of one runtime. Only for locks that nobody shares.
pub(crate) trait CallerConnection: Send + Sync {
    /// Until when the server may execute a request that is sent now and is valid for this time, as in [`AcquireReply::last`].
    fn last_execution(&self, valid: Duration) -> u64;

    /// Sends an acquire request that the server executes until `last`.
    fn acquire(self: Arc<Self>, request: AcquireRequest, last: u64) -> Pending<AcquireReply>;

    /// Sends a release request.
    fn release(self: Arc<Self>, request: ReleaseRequest)
    -> Pending<Result<Released, BackendError>>;

    /// Reports that the watchdog has given up on a request.
    fn timed_out(&self);
}

/// A reply, now or later. There is no timeout here.
pub(crate) enum Pending<T> {
    Now(T),
    Later(BoxFuture<Result<T, Repeat>>),
}

/// Why the watchdog has to repeat a request over its own connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(
    dead_code,
    clippy::allow_attributes,
    reason = "only optional backends return it"
)]
pub(crate) enum Repeat {
    /// The request has changed no lock or mark, so it doesn't count as a try.
    Untouched,
    /// The same, because the key has a result of this many bytes.
    LargeResult(NonZeroU32),
    /// The server has answered, so it won't execute the request later.
    Answered,
    /// The connection has failed.
    InDoubt,
}
