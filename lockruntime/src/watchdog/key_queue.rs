//! The tickets of this manager that wait for one key, and their common heartbeat.
//!
//! One heartbeat keeps all tickets of this process in the queue alive. Its reply has the number of the first ticket in the queue. Numbers
//! only grow, and only the first ticket gets the lock. So all our tickets with a smaller number no longer wait. A quorum needs more
//! than numbers: see `backend/redis/quorum/heartbeat.rs`.
//!
//! ```text
//!          a ticket joins            due
//!  none ------------------> planned -----> sent, and the next one is planned for an interval later
//!    ^                       |  ^            |
//!    +-- the last one leaves +  +------------+ a reply: sooner, if the lock may be free for one of our tickets by then
//! ```
//!
//! If a heartbeat has no reply, the next one follows after the usual interval. The storage keeps our tickets for the *presence timeout* after
//! each heartbeat. After that long without a reply, [`KeyQueue::reply`] makes each ticket send another acquire request.
//!
//! The queue keeps these invariants of [`acquisition`](crate::acquisition):
//!
//! - Invariant 1: a lock that was handed off counts from a request that was sent before the handoff, see [`KeyQueue::waited_at`].
//! - Invariant 6: heartbeats are at most [`Timing::interval`] apart, whether or not they get replies.
//! - Invariant 7: each reply shows which tickets have left the queue.
//!
//! No caller awaits a heartbeat, so dropping a call only removes its ticket. A late heartbeat can only extend the presence of this process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::acquisition::Acquisition;
use crate::backend::HeartbeatReply;
use crate::clock::Moment;
use crate::timing::Timing;
use crate::token::OwnerToken;

/// The shortest pause between two heartbeats.
const SHORTEST_PAUSE: Duration = Duration::from_millis(5);
/// An interval is divided into this many parts. Heartbeats that are due in the same part are sent together.
const PHASES: u32 = 10;
/// How many tickets may send an acquire request at the same time, after the storage lost its data.
const AT_ONCE: usize = 64;

struct Waiting {
    acquisition: Arc<Acquisition>,
    /// When its acquire request was sent.
    sent: Moment,
    /// The longest time between two heartbeats that its lease allows.
    interval: Duration,
}

pub(super) struct KeyQueue {
    /// By arrival number. On a quorum two tickets may have the same one.
    waiting: BTreeMap<(u64, OwnerToken), Waiting>,
    interval: Duration,
    /// When the next heartbeat is due.
    pub(super) next: Moment,
    /// When the latest heartbeat with a reply was sent, and the first ticket that still waited then.
    confirmed: (Moment, u64),
    /// The number of the first ticket, and since when heartbeats have reported that no lease is left before it.
    overdue: Option<(u64, Moment)>,
}

impl KeyQueue {
    pub(super) fn new() -> Self {
        Self {
            waiting: BTreeMap::new(),
            interval: Duration::MAX,
            next: Moment::END,
            confirmed: (Moment::ZERO, u64::MAX),
            overdue: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether one of our tickets wants to share the lock.
    pub(super) fn shares(&self) -> bool {
        // checking a few is enough: if the wrong script is called, it says so
        let mut first = self.waiting.values().take(4);
        first.any(|waiting| !waiting.acquisition.spec.sharing.is_alone())
    }

    /// The tickets that wait for the result of another call.
    pub(super) fn once(&self) -> impl Iterator<Item = &Arc<Acquisition>> {
        let all = self.waiting.values().map(|waiting| &waiting.acquisition);
        all.filter(|acquisition| acquisition.spec.once.is_some())
    }

    /// Adds a ticket that waits under this number. `left`: the rest of the holder's lease.
    pub(super) fn join(
        &mut self,
        acquisition: &Arc<Acquisition>,
        (number, rank): (u64, u64),
        sent: Moment,
        left: Duration,
        (now, timing): (Moment, &Timing),
    ) {
        let interval = timing.interval(acquisition.spec.lease);
        let is_only_one = self.waiting.is_empty();
        if is_only_one {
            // smaller numbers may still join, if their replies are late
            self.confirmed = (sent, number);
        }
        self.interval = self.interval.min(interval);
        let (ticket, acquisition) = (acquisition.ticket, Arc::clone(acquisition));
        let waiting = Waiting {
            acquisition,
            sent,
            interval,
        };
        self.waiting.insert((number, ticket), waiting);
        // the rank counts dead tickets until a heartbeat has removed them
        let may_be_first = rank == 0 || is_only_one || left.is_zero();
        self.plan(sent, may_be_first, left, now);
    }

    /// An interval after `sent`. Rounded down, so that the heartbeats of many keys are due together and share a request.
    fn after(&self, sent: Moment) -> Moment {
        (sent + self.interval).floor(self.interval / PHASES)
    }

    /// Plans the next heartbeat: an interval after the last one, or as soon as the lock may be free for one of our tickets.
    fn plan(&mut self, sent: Moment, first_is_ours: bool, left: Duration, now: Moment) {
        let mut next = self.after(sent);
        if first_is_ours {
            next = next.min(now + left + Duration::from_millis(1));
        }
        self.next = self.next.min(next.max(now + SHORTEST_PAUSE));
    }

    /// How long until the ticket `first` may get the lock: the rest of the holder's lease. A ticket can also wait although no lease is left,
    /// if the lock has no expiry or the masters of a quorum disagree. Then the result grows with each heartbeat, to avoid a busy loop.
    fn expected_wait(&mut self, first: u64, left: Duration, now: Moment) -> Duration {
        let same = self.overdue.filter(|(number, _)| *number == first);
        self.overdue = left.is_zero().then(|| same.unwrap_or((first, now)));
        self.overdue.map_or(left, |(_, since)| now.since(since) / 2)
    }

    pub(super) fn leave(&mut self, number: u64, ticket: OwnerToken) {
        self.waiting.remove(&(number, ticket));
    }

    /// Plans the heartbeat after the one that is sent now. Returns the time between the two.
    pub(super) fn heartbeat_sent(&mut self, now: Moment) -> Duration {
        let intervals = self.waiting.values().map(|waiting| waiting.interval);
        self.interval = intervals.min().unwrap_or(Duration::MAX);
        self.next = self.after(now);
        self.interval
    }

    /// When the latest request was sent that found this ticket waiting. A handoff to the ticket happened after that, so its lease counts
    /// from then on (invariant 1 of `acquisition`). `None` if the ticket doesn't wait here.
    pub(super) fn waited_at(&self, number: u64, ticket: OwnerToken) -> Option<Moment> {
        let sent = self.waiting.get(&(number, ticket))?.sent;
        let (confirmed, first) = self.confirmed;
        Some(if number >= first {
            sent.max(confirmed)
        } else {
            sent
        })
    }

    /// The reply to the heartbeat that was sent at `sent`; `None` if there was none. Returns the tickets that are probably no longer in the
    /// queue. They have to send another acquire request.
    pub(super) fn reply(
        &mut self,
        reply: Option<HeartbeatReply>,
        sent: Moment,
        (now, timing): (Moment, &Timing),
    ) -> Vec<Arc<Acquisition>> {
        let first = match reply {
            Some(reply) => {
                let first = reply.first.unwrap_or(u64::MAX);
                if sent >= self.confirmed.0 {
                    self.confirmed = (sent, first);
                }
                let next = self.waiting.range((first, OwnerToken::ALL)..).next();
                let ours = next.is_some_and(|((number, _), _)| *number == first);
                let left = self.expected_wait(first, reply.left, now);
                self.plan(sent, ours, left, now);
                if reply.more {
                    self.next = self.next.min(now + SHORTEST_PAUSE);
                }
                first
            }
            // without a heartbeat for this long, the storage may have removed all our tickets
            None if now.since(self.confirmed.0) >= timing.presence() => u64::MAX,
            None => return Vec::new(),
        };
        // invariant 7 of `acquisition`
        let passed: Vec<_> = (self.waiting.range(..(first, OwnerToken::ALL)))
            .map(|(place, _)| *place)
            .take(AT_ONCE)
            .collect();
        if passed.len() == AT_ONCE {
            self.next = self.next.min(now + SHORTEST_PAUSE);
        }
        let passed = passed.iter().filter_map(|place| self.waiting.remove(place));
        passed.map(|waiting| waiting.acquisition).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acquisition::tests::new_call;

    /// The reply to the first ticket's request comes late. Its lock must not count from the second one's request, which was sent later.
    #[test]
    fn a_request_proves_nothing_about_an_earlier_ticket() {
        let at = |ms: u32| Moment::ZERO + Duration::from_millis(1) * ms;
        let timing = Timing::default();
        let (first, second) = (new_call(), new_call());
        let mut queue = KeyQueue::new();
        queue.join(&second, (2, 1), at(10), Duration::ZERO, (at(11), &timing));
        queue.join(&first, (1, 0), at(5), Duration::ZERO, (at(12), &timing));
        assert_eq!(queue.waited_at(1, first.ticket), Some(at(5)));
        assert_eq!(queue.waited_at(2, second.ticket), Some(at(10)));
    }
}
