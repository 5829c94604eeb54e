//! A connection of the pool. It only returns there if it is known to be idle; otherwise it goes to [`cleanup`](super::cleanup).

use std::time::Duration;

use tokio::runtime::Handle;

use super::cleanup::{self, Left};
use super::driver::{Connection, Driver, DriverError};
use crate::clock;
use crate::error::BackendErrorKind;
use crate::guard::HeldLock;

/// How long one of the library's statements may take, and how long settling may take: the lease, within limits.
pub(super) fn reply_limit(lock: &HeldLock) -> Duration {
    let lease = lock.first().acquisition.spec.lease;
    lease.clamp(Duration::from_secs(5), Duration::from_secs(30))
}

/// Gives up on a statement without a reply. The watchdog would otherwise keep the lock for ever.
pub(super) async fn in_time<T>(
    limit: Duration,
    statement: impl Future<Output = Result<T, DriverError>>,
) -> Result<T, DriverError> {
    let silence = || {
        DriverError::of_client(
            BackendErrorKind::Timeout,
            format!("no reply within {limit:?}"),
        )
    };
    let reply = clock::within(limit, statement).await;
    reply.unwrap_or_else(|| Err(silence()))
}

/// A connection with its place in the pool.
pub(super) struct Borrowed<D: Driver> {
    /// Only `None` once it is given back.
    pooled: Option<D::Pooled>,
    pool: D::Pool,
    /// The runtime of the connection. A call may be dropped outside of it.
    runtime: Handle,
    left: Left,
}

impl<D: Driver> Borrowed<D> {
    pub(super) async fn from(pool: &D::Pool) -> Result<Self, DriverError> {
        Ok(Self {
            pooled: Some(D::acquire(pool).await?),
            pool: pool.clone(),
            runtime: Handle::current(),
            left: Left::new(),
        })
    }

    pub(super) async fn begin(&mut self) -> Result<Begun<'_, D>, DriverError> {
        let pooled = self.pooled.as_mut().expect("it is there until the end");
        Ok(Begun {
            open: Some(D::begin(pooled).await?),
            left: &mut self.left,
        })
    }

    /// The connection, outside of the driver's transaction.
    pub(super) fn parts(&mut self) -> (&mut dyn Connection, &mut Left) {
        let pooled = self.pooled.as_mut().expect("it is there until the end");
        (pooled, &mut self.left)
    }

    /// Returns the connection to the pool if all its requests have their replies, and its transaction is over.
    pub(super) fn give_back_if(mut self, is_idle: bool) {
        if is_idle {
            self.pooled = None;
        }
    }
}

impl<D: Driver> Drop for Borrowed<D> {
    fn drop(&mut self) {
        if let Some(pooled) = self.pooled.take() {
            let left = std::mem::replace(&mut self.left, Left::new());
            cleanup::start::<D>(&self.runtime, self.pool.clone(), pooled, left);
        }
    }
}

/// The driver's transaction. Dropping it sends nothing.
pub(super) struct Begun<'c, D: Driver> {
    /// Only `None` once the driver ends it.
    open: Option<D::Open<'c>>,
    /// What the cleanup finds if the call is dropped now.
    pub(super) left: &'c mut Left,
}

impl<'c, D: Driver> Begun<'c, D> {
    pub(super) fn open(&mut self) -> &mut D::Open<'c> {
        self.open.as_mut().expect("it is there until the end")
    }

    pub(super) fn into_open(mut self) -> D::Open<'c> {
        self.open.take().expect("it is there until the end")
    }
}

impl<D: Driver> Drop for Begun<'_, D> {
    fn drop(&mut self) {
        self.open.take().into_iter().for_each(D::abandon);
    }
}
