//! Whether a connection still works.
//!
//! ```text
//! open ◄──► silent ──► suspect ──► closed ──► retired
//! ```
//!
//! - **silent**: requests have had no reply for half a second. The connection may be
//!   dead, but the server or this process may also have stalled. The supervisor opens a spare.
//! - **suspect**: the connection has to be replaced, for example because it needs another user. Until
//!   the new one is there, this one stays in use.
//! - **closed**: nothing can be sent any more.
//! - **retired**: another server has become the master. Replies that still arrive are turned into errors, because the new master
//!   doesn't have what they report. The same happens if the connection is out of step: a proxy has lost a request or a reply, so that
//!   requests get each other's replies. And it happens if the login has expired.
//!
//! A connection can skip states, but only a silent one goes back.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

use super::silence::Silence;

/// The state of one connection, shared with the task that replaces it.
#[derive(Default)]
pub(crate) struct Liveness {
    closed: AtomicBool,
    suspect: AtomicBool,
    retired: AtomicBool,
    pub(super) out_of_step: AtomicBool,
    pub(super) silence: Silence,
    broken: Notify,
    /// A new connection is in use, to the same server or to another one.
    pub(super) replaced: AtomicBool,
    replacement: Notify,
}

impl Liveness {
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.broken.notify_one();
    }

    /// Another server is the master. Replies on this connection no longer count, whenever the request was sent.
    pub(super) fn retire(&self) {
        self.retired.store(true, Ordering::Release);
        self.close();
    }

    pub(super) fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Acquire)
    }

    pub(super) fn is_unusable(&self) -> bool {
        self.is_closed() || self.suspect.load(Ordering::Acquire)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Marks the connection as suspect.
    pub(super) fn suspect(&self) {
        self.suspect.store(true, Ordering::Release);
        self.broken.notify_one();
    }

    /// A new connection is in use. If this one is silent, its calls end, and their callers repeat them.
    pub(crate) fn replaced(&self) {
        self.replaced.store(true, Ordering::Release);
        self.replacement.notify_waiters();
    }

    pub(crate) fn was_replaced(&self) -> bool {
        self.replaced.load(Ordering::Acquire)
    }

    /// Completes when there is a new connection.
    pub(super) async fn replacement(&self) {
        let mut notified = pin!(self.replacement.notified());
        // register before the check, or a notification between the two is lost
        notified.as_mut().enable();
        if !self.replaced.load(Ordering::Acquire) {
            notified.await;
        }
    }

    /// Completes when the connection is suspect or closed. Needs no timer.
    pub(crate) async fn unusable(&self) {
        while !self.is_unusable() {
            self.broken.notified().await;
        }
    }
}
