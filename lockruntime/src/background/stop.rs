//! The request to end a loop.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use tokio::sync::watch;

use crate::manager::LockManager;
use crate::os::clock;

/// Keeps a loop running, until its last clone is dropped or one of them sends.
pub(super) type Owner = watch::Sender<()>;

/// Tells a loop that its manager is shutting down, or that its [`Owner`] wants it to end.
#[derive(Clone, Debug)]
pub(super) struct Stop {
    locks: LockManager,
    /// This receiver never marks a message as seen, so a request to stop lasts.
    owner: watch::Receiver<()>,
}

impl Stop {
    pub(super) fn new(locks: LockManager, owner: &Owner) -> Self {
        Self {
            locks,
            owner: owner.subscribe(),
        }
    }

    pub(super) fn is_requested(&self) -> bool {
        self.locks.is_shutting_down() || self.owner.has_changed().unwrap_or(true)
    }

    pub(super) async fn requested(&self) {
        let shutdown = pin!(self.locks.shutdown_requested());
        select(shutdown, pin!(self.requested_by_owner())).await;
    }

    /// Like [`requested`](Self::requested), but ignores a shutdown.
    pub(super) async fn requested_by_owner(&self) {
        self.owner.clone().changed().await.ok();
    }

    /// Sleeps for `time`, or until a stop is requested.
    pub(super) async fn pause(&self, time: Duration) {
        clock::within(time, self.requested()).await;
    }

    pub(super) fn has_same_manager(&self, other: &Self) -> bool {
        self.locks.watchdog().is(other.locks.watchdog())
    }
}
