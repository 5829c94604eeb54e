//! For how long a connection has been silent, and when that is reason to doubt it (rule 2 of
//! `backend/patience.rs`). Requests only report here when they have waited for a while, so an
//! ordinary one costs nothing but the time of its reply.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

use crate::backend::patience::IDLE;
use crate::clock::{self, Moment};
use crate::mutex::lock;

/// After a pause of this thread, timers fire before the runtime has read the socket. So a reply gets
/// this much longer.
pub(super) const READING_PAUSE: Duration = Duration::from_millis(2);
/// A verdict on a connection takes this many such pauses. One long pause wouldn't do: on a busy
/// thread, it can be over before the requests are even written.
const READING_PAUSES: u32 = 10;

#[derive(Default)]
pub(super) struct Silence {
    /// When the latest reply came, by the boot-time clock in nanoseconds.
    last_reply: AtomicU64,
    /// It is void once a later reply has arrived.
    unanswered: Mutex<Option<Unanswered>>,
    /// Notified when the time to doubt has become earlier.
    hastened: Notify,
}

#[derive(Clone, Copy)]
struct Unanswered {
    since: Moment,
    doubt_at: Moment,
    /// How long a spare may take before the next one is tried, if a lease depends on it.
    lease_needs: Option<Duration>,
}

impl Silence {
    pub(super) fn end(&self) {
        let now = clock::now().as_nanos();
        self.last_reply.store(now, Ordering::Relaxed);
    }

    pub(super) fn last_reply(&self) -> Moment {
        Moment::from_nanos(self.last_reply.load(Ordering::Relaxed))
    }

    pub(super) fn lasts(&self, at_least: Duration) -> bool {
        clock::now().since(self.last_reply()) >= at_least
    }

    fn unanswered(&self) -> Option<Unanswered> {
        lock(&self.unanswered).filter(|known| self.last_reply() <= known.since)
    }

    /// Whether the request of `sent` is the first one after an idle time.
    pub(super) fn follows_idle_time(&self, sent: Moment) -> bool {
        sent.since(self.last_reply()) >= IDLE && self.unanswered().is_none()
    }

    /// Reports that the request of `sent` has no reply. The connection is doubted when it has been
    /// silent for `limit`. `is_for_lease`: the request is a renewal.
    pub(super) fn report(&self, sent: Moment, limit: Duration, is_for_lease: bool) {
        let known = self.unanswered();
        let since = sent.max(self.last_reply());
        let mut unanswered = known.unwrap_or(Unanswered {
            since,
            doubt_at: Moment::END,
            lease_needs: None,
        });
        unanswered.since = unanswered.since.min(since);
        if unanswered.since + limit < unanswered.doubt_at {
            unanswered.doubt_at = unanswered.since + limit;
            self.hastened.notify_one();
        }
        if is_for_lease {
            unanswered.lease_needs = Some(unanswered.lease_needs.unwrap_or(limit).min(limit));
        }
        *lock(&self.unanswered) = Some(unanswered);
    }

    /// Reports that the request of `sent` has no reply, and returns since when none has had one.
    pub(super) fn unanswered_since(&self, sent: Moment) -> Moment {
        self.report(sent, Duration::MAX, false);
        self.unanswered().map_or(sent, |known| known.since)
    }

    /// The shortest limit that renewals have reported since the last call.
    pub(super) fn take_lease_limit(&self) -> Option<Duration> {
        lock(&self.unanswered).as_mut()?.lease_needs.take()
    }

    pub(super) fn is_doubted(&self) -> bool {
        self.unanswered()
            .is_some_and(|known| clock::now() >= known.doubt_at)
    }

    /// Whether it is still doubted after the runtime has had time to read the socket.
    pub(super) async fn stays_doubted(&self) -> bool {
        for _ in 0..READING_PAUSES {
            clock::sleep(READING_PAUSE).await;
        }
        self.is_doubted()
    }

    /// Completes when the connection is doubted. Must run on the runtime that reads the socket.
    pub(super) async fn doubted(&self) {
        loop {
            let hastened = self.hastened.notified();
            match self.unanswered() {
                None => hastened.await,
                Some(_) if self.is_doubted() => {
                    if self.stays_doubted().await {
                        return;
                    }
                }
                Some(known) => {
                    clock::within(known.doubt_at.since(clock::now()), hastened).await;
                }
            }
        }
    }
}
