//! Requests over a connection of the caller's own tokio runtime. This saves two thread switches a call.
//!
//! If a request gets no reply in time, the watchdog repeats it over its own connection.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::{AcquireReply, AcquireRequest, BackendError, BoxFuture, ReleaseRequest, Released};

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

    /// Reports that a request got no reply in time.
    fn timed_out(&self);
}

/// A reply, now or later. The reply `None` means that the connection failed, and that the watchdog has to repeat the request. There is no
/// timeout here.
pub(crate) enum Pending<T> {
    Now(T),
    Later(BoxFuture<Option<T>>),
}
