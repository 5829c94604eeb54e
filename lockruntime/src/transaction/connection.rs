//! A connection that may go silent: its requests have a time limit, and it only returns to its pool if it is known to be idle.

use std::io;
use std::time::Duration;

use sqlx::pool::PoolConnection;
use sqlx::{Connection, PgConnection, PgPool, Postgres};

use crate::clock;
use crate::guard::HeldLock;

/// How long one of the library's statements may take, and how long settling may take: the lease, within limits.
pub(super) fn patience(lock: &HeldLock) -> Duration {
    let lease = lock.first().acquisition.spec.lease;
    lease.clamp(Duration::from_secs(5), Duration::from_secs(30))
}

/// Gives up on a statement without a reply. The watchdog would otherwise keep the lock for ever.
pub(super) async fn in_time<T>(
    lock: &HeldLock,
    statement: impl Future<Output = sqlx::Result<T>>,
) -> sqlx::Result<T> {
    let limit = patience(lock);
    let silent = || {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("no reply within {limit:?}"),
        )
    };
    let reply = clock::within(limit, statement).await;
    reply.unwrap_or_else(|| Err(silent().into()))
}

/// A connection of the pool. Dropping it closes it.
///
/// sqlx would return a dropped connection to the pool after its last request has a reply. On a silent network that never happens, and the
/// pool would lose a place.
pub(super) struct Borrowed(Option<PoolConnection<Postgres>>);

impl Borrowed {
    pub(super) async fn from(pool: &PgPool) -> sqlx::Result<Self> {
        Ok(Self(Some(pool.acquire().await?)))
    }

    pub(super) fn get(&mut self) -> &mut PgConnection {
        self.0.as_mut().expect("only `give_back_if` takes it")
    }

    /// Returns the connection to the pool if all its requests have their replies, and it isn't in a transaction.
    pub(super) fn give_back_if(mut self, has_replied: bool) {
        if has_replied && !self.get().is_in_transaction() {
            self.0 = None;
        }
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        if let Some(connection) = &mut self.0 {
            connection.close_on_drop();
        }
    }
}
