//! For how long a connection has had no reply, and when it counts as silent (rule 2 of
//! `backend/patience.rs`). Requests only report here when they have waited for a while, so an
//! ordinary one costs nothing but the time of its reply.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

use crate::backend::patience::{IDLE, REPORT_AFTER, SILENCE_LIMIT};
use crate::backend::redis::LONGEST_QUORUM_LEASE;
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;

/// After a pause of this thread, timers fire before the runtime has read the socket. So a reply gets
/// this much longer.
pub(super) const READING_PAUSE: Duration = Duration::from_millis(2);
/// A verdict on a connection takes this many such pauses. One long pause wouldn't do: on a busy
/// thread, it can be over before the requests are even written.
const READING_PAUSES: u32 = 10;
/// A long silence stops further requests once this many have waited in vain.
const MOST_OVERDUE: usize = 1_000;

#[derive(Default)]
pub(super) struct Silence {
    /// When the latest reply came, by the boot-time clock in nanoseconds.
    last_reply: AtomicU64,
    /// It is void once a later reply has arrived.
    unanswered: Mutex<Option<Unanswered>>,
    /// How many requests have waited for a while since `unanswered` began.
    overdue: AtomicUsize,
    /// All [`Allowance`]s. Only the longest counts, because each reply ends the silence.
    allowed: Mutex<Vec<Duration>>,
    /// Notified when the connection will be silent sooner.
    hastened: Notify,
}

#[derive(Clone, Copy)]
struct Unanswered {
    since: Moment,
    silent_at: Moment,
}

/// Lengthens the limit until it is dropped, because one slow request delays all replies behind it.
pub(super) struct Allowance<'a>(&'a Silence, Duration);

impl Drop for Allowance<'_> {
    fn drop(&mut self) {
        let mut allowed = lock(&self.0.allowed);
        if let Some(place) = allowed.iter().position(|time| *time == self.1) {
            allowed.swap_remove(place);
        }
        self.0.hastened.notify_one();
    }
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

    pub(super) fn allow(&self, time: Duration) -> Allowance<'_> {
        lock(&self.allowed).push(time);
        Allowance(self, time)
    }

    fn unanswered(&self) -> Option<Unanswered> {
        lock(&self.unanswered).filter(|known| self.last_reply() <= known.since)
    }

    /// Whether the request of `sent` is the first one after an idle time.
    pub(super) fn follows_idle_time(&self, sent: Moment) -> bool {
        sent.since(self.last_reply()) >= IDLE && self.unanswered().is_none()
    }

    /// Reports that the request of `sent` has no reply. The connection is silent when it has had
    /// none for `limit`.
    pub(super) fn report(&self, sent: Moment, limit: Duration) {
        let since = sent.max(self.last_reply());
        let mut unanswered = self.unanswered().unwrap_or_else(|| {
            self.overdue.store(0, Ordering::Relaxed);
            Unanswered {
                since,
                silent_at: Moment::END,
            }
        });
        unanswered.since = unanswered.since.min(since);
        if unanswered.since + limit < unanswered.silent_at {
            unanswered.silent_at = unanswered.since + limit;
            self.hastened.notify_one();
        }
        *lock(&self.unanswered) = Some(unanswered);
    }

    /// Counts a request that has waited for a while. Call this once for each.
    pub(super) fn count_overdue(&self) {
        self.overdue.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether to hold requests back until a reply arrives. The client library remembers each
    /// request until its reply, even if nobody waits for it, and a server under `CLIENT PAUSE`
    /// reads any number of them.
    pub(super) fn has_backlog(&self) -> bool {
        let is_long = |known: Unanswered| clock::now() >= known.since + REPORT_AFTER;
        self.overdue.load(Ordering::Relaxed) >= MOST_OVERDUE
            && self.unanswered().is_some_and(is_long)
    }

    /// Whether a lease that this node of a quorum has confirmed can still be running.
    pub(super) fn may_have_locks(&self, now: Moment) -> bool {
        now.since(self.last_reply()) < LONGEST_QUORUM_LEASE
    }

    /// Reports that the request of `sent` has no reply, and returns since when none has had one.
    pub(super) fn unanswered_since(&self, sent: Moment) -> Moment {
        self.report(sent, Duration::MAX);
        self.unanswered().map_or(sent, |known| known.since)
    }

    /// When the connection is silent, unless a reply arrives.
    fn silent_at(&self) -> Option<Moment> {
        let known = self.unanswered()?;
        Some(match lock(&self.allowed).iter().max() {
            None => known.silent_at,
            Some(longest) => known.silent_at.max(known.since + SILENCE_LIMIT + *longest),
        })
    }

    /// Whether no request has had a reply since `since`, even after the runtime has had time to read
    /// the socket.
    pub(super) async fn continues(&self, since: Moment) -> bool {
        for _ in 0..READING_PAUSES {
            clock::sleep(READING_PAUSE).await;
        }
        self.last_reply() <= since
    }

    /// Completes when the connection is silent, and returns since when it has had no reply. Must run
    /// on the runtime that reads the socket.
    pub(super) async fn detect(&self) -> Moment {
        loop {
            let hastened = self.hastened.notified();
            match self.unanswered().zip(self.silent_at()) {
                None => hastened.await,
                Some((known, silent_at)) if clock::now() >= silent_at => {
                    if self.continues(known.since).await {
                        return known.since;
                    }
                }
                Some((_, silent_at)) => {
                    clock::within(silent_at.since(clock::now()), hastened).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_takes_many_requests_and_a_long_silence_and_ends_with_a_reply() {
        let silence = Silence::default();
        let wait_in_vain = |sent, count| {
            for _ in 0..count {
                silence.report(sent, SILENCE_LIMIT);
                silence.count_overdue();
            }
            silence.has_backlog()
        };
        let start = clock::now() - REPORT_AFTER * 3;
        assert!(wait_in_vain(start, MOST_OVERDUE));
        let reply = start + SILENCE_LIMIT;
        silence
            .last_reply
            .store(reply.as_nanos(), Ordering::Relaxed);
        assert!(!silence.has_backlog());
        assert!(!wait_in_vain(start + REPORT_AFTER, MOST_OVERDUE - 1));
        assert!(wait_in_vain(start + REPORT_AFTER, 1));
        silence.end();
        assert!(!wait_in_vain(clock::now() + REPORT_AFTER, MOST_OVERDUE));
    }

    #[test]
    fn a_silent_node_may_have_locks_for_a_minute_after_its_last_reply() {
        let silence = Silence::default();
        silence.end();
        let after = |seconds| silence.last_reply() + Duration::from_secs(seconds);
        assert!(silence.may_have_locks(after(59)));
        assert!(!silence.may_have_locks(after(60)));
    }

    #[test]
    fn only_the_longest_allowance_delays_the_verdict() {
        let silence = Silence::default();
        let sent = Moment::ZERO + IDLE;
        silence.report(sent, SILENCE_LIMIT);
        let delay = || silence.silent_at().unwrap().since(sent + SILENCE_LIMIT);
        let [short, long, equally_long] =
            [1, 3, 3].map(|seconds| silence.allow(Duration::from_secs(seconds)));
        assert_eq!(delay(), Duration::from_secs(3));
        drop(long);
        assert_eq!(delay(), Duration::from_secs(3));
        drop(equally_long);
        assert_eq!(delay(), Duration::from_secs(1));
        drop(short);
        assert_eq!(delay(), Duration::ZERO);
    }
}
