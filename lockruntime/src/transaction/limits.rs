//! How long a call waits for PostgreSQL. The watchdog renews the call's lock meanwhile, so a wait without a limit would hold the key for ever.

use std::time::Duration;

use super::driver::{Driver, DriverError};
use crate::error::BackendErrorKind;
use crate::guard::HeldLock;
use crate::os::clock;

/// The limit for work without a lock, and the longest one for work with a lock.
pub(super) const LONGEST_REPLY: Duration = Duration::from_secs(30);

/// How long one of the library's statements may take, and how long settling may take: the lease, within limits.
pub(super) fn reply_limit(lock: &HeldLock) -> Duration {
    let lease = lock.first().acquisition.spec.lease;
    lease.clamp(Duration::from_secs(5), LONGEST_REPLY)
}

/// Gives up on a statement without a reply.
pub(super) async fn in_time<T>(
    limit: Duration,
    statement: impl Future<Output = Result<T, DriverError>>,
) -> Result<T, DriverError> {
    let reply = clock::within(limit, statement).await;
    reply.unwrap_or_else(|| Err(no_reply(limit)))
}

/// Waits for a connection of the pool: for as long as others use all of them, but not for a server that is silent.
pub(super) async fn acquire<D: Driver>(
    pool: &D::Pool,
    limit: Duration,
) -> Result<D::Pooled, DriverError> {
    if D::is_exhausted(pool).is_none() {
        return D::acquire(pool).await;
    }
    let (mut patience, mut was_silent) = (limit, false);
    loop {
        if let Some(acquired) = clock::within(patience, D::acquire(pool)).await {
            return acquired;
        }
        // If the pool was checking or opening a connection for this call, it has now dropped that connection, and has a free place.
        if D::is_exhausted(pool) == Some(true) {
            // The call goes to the end of the pool's queue. With more patience each time, it outlasts a queue of any length.
            (patience, was_silent) = (patience.saturating_mul(2), false);
        } else if was_silent {
            return Err(no_reply(limit));
        } else {
            (patience, was_silent) = (limit, true);
        }
    }
}

fn no_reply(limit: Duration) -> DriverError {
    let message = format!("no reply within {limit:?}");
    DriverError::of_client(BackendErrorKind::Timeout, message)
}
