//! Whether a connection still works.
//!
//! ```text
//! open ◄──► silent ──► suspect ──► closed ──► retired
//! ```
//!
//! - **silent**: requests get no reply. The reason may be this process, if it was paused or too busy to read the replies.
//! - **suspect**: the connection stays silent, or needs another user. The supervisor opens a new connection. Until that one is there,
//!   this one stays in use.
//! - **closed**: nothing can be sent any more.
//! - **retired**: another server has become the master. Replies that still arrive are turned into errors, because the new master
//!   doesn't have what they report. The same happens if the connection is out of step: a proxy has lost a request or a reply, so that
//!   requests get each other's replies. And it happens if the login has expired.
//!
//! A connection can skip states, but only a silent one goes back.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

use crate::clock::{self, Moment};

/// A connection counts as silent after this many timeouts in a row.
const SILENT_TIMEOUTS: u32 = 2;
/// It must also have had no reply for this long: on a busy machine, short requests time out while others get replies.
pub(super) const LEAST_SILENCE: Duration = Duration::from_millis(200);
/// A silent connection becomes suspect after this many pauses. The runtime reads the socket during each pause. One long pause wouldn't do:
/// on a busy thread, it can be over before the requests are even written.
const SILENT_PAUSES: u32 = 10;
pub(super) const SILENT_PAUSE: Duration = Duration::from_millis(2);

/// How long a connection has not replied.
#[derive(Default)]
pub(super) struct Silence {
    timeouts: AtomicU32,
    /// When the latest reply came, by the boot-time clock in nanoseconds.
    last_reply: AtomicU64,
}

impl Silence {
    pub(super) fn end(&self) {
        self.timeouts.store(0, Ordering::Relaxed);
        let now = clock::now().as_nanos();
        self.last_reply.store(now, Ordering::Relaxed);
    }

    pub(super) fn lasts(&self, at_least: Duration) -> bool {
        let last_reply = Moment::from_nanos(self.last_reply.load(Ordering::Relaxed));
        clock::now().since(last_reply) >= at_least
    }

    /// Counts a timeout. Returns whether the connection is silent now.
    pub(super) fn timed_out(&self, at_least: Duration) -> bool {
        let timeouts = self.timeouts.fetch_add(1, Ordering::Relaxed) + 1;
        timeouts >= SILENT_TIMEOUTS && self.lasts(at_least)
    }
}

/// The state of one connection, shared with the task that replaces it.
#[derive(Default)]
pub(super) struct Liveness {
    closed: AtomicBool,
    pub(super) silent: AtomicBool,
    suspect: AtomicBool,
    retired: AtomicBool,
    pub(super) out_of_step: AtomicBool,
    /// Notified at a timeout, after which the connection may be out of step.
    pub(super) doubt: Notify,
    pub(super) silence: Silence,
    broken: Notify,
    /// A new connection is in use, to the same server or to another one.
    pub(super) replaced: AtomicBool,
    replacement: Notify,
}

impl Liveness {
    pub(super) fn close(&self) {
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

    pub(super) fn timed_out(&self) {
        self.doubt.notify_one();
        if self.silence.timed_out(LEAST_SILENCE) {
            self.mark_silent();
        }
    }

    pub(super) fn mark_silent(&self) {
        self.silent.store(true, Ordering::Relaxed);
        self.broken.notify_one();
    }

    pub(super) fn replied(&self) {
        self.silence.end();
        self.silent.store(false, Ordering::Relaxed);
    }

    pub(super) fn is_unusable(&self) -> bool {
        self.is_closed() || self.suspect.load(Ordering::Acquire)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Marks the connection as suspect.
    pub(super) fn suspect(&self) {
        self.suspect.store(true, Ordering::Release);
        self.broken.notify_one();
    }

    /// A new connection is in use. Calls that still wait on this one end, and their callers repeat them.
    pub(super) fn replaced(&self) {
        self.replaced.store(true, Ordering::Release);
        self.replacement.notify_waiters();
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

    /// Completes when the connection is silent, suspect or closed. Needs no timer.
    pub(super) async fn broken(&self) {
        self.broken.notified().await;
    }

    /// Completes when the connection is suspect or closed. Must run on the runtime that reads the socket.
    pub(super) async fn unusable(&self) {
        let mut pauses = 0;
        while !self.is_unusable() {
            if !self.silent.load(Ordering::Relaxed) {
                pauses = 0;
                self.broken().await;
            } else if pauses < SILENT_PAUSES {
                pauses += 1;
                clock::sleep(SILENT_PAUSE).await;
            } else {
                self.suspect();
            }
        }
    }
}
