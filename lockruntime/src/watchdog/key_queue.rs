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
//! - Invariant 6: heartbeats are at most [`Timing::interval`] apart, whether or not they get replies.
//! - Invariant 7: each reply shows which tickets have left the queue.
//!
//! No caller awaits a heartbeat, so dropping a call only removes its ticket. A late heartbeat can only extend the presence of this process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::acquisition::Acquisition;
use crate::backend::HeartbeatReply;
use crate::os::clock::Moment;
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
    /// The longest time between two heartbeats that its lease allows.
    interval: Duration,
}

pub(super) struct KeyQueue {
    /// By arrival number. On a quorum two tickets may have the same one.
    waiting: BTreeMap<(u64, OwnerToken), Waiting>,
    interval: Duration,
    /// When the next heartbeat is due.
    pub(super) next: Moment,
    /// When the latest heartbeat with a reply was sent.
    confirmed: Moment,
    /// The number of the first ticket, and since when heartbeats have reported that no lease is left before it.
    overdue: Option<(u64, Moment)>,
}

impl KeyQueue {
    pub(super) fn new() -> Self {
        Self {
            waiting: BTreeMap::new(),
            interval: Duration::MAX,
            next: Moment::END,
            confirmed: Moment::ZERO,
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
            self.confirmed = sent;
        }
        self.interval = self.interval.min(interval);
        let (ticket, acquisition) = (acquisition.ticket, Arc::clone(acquisition));
        let waiting = Waiting {
            acquisition,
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
                self.confirmed = self.confirmed.max(sent);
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
            None if now.since(self.confirmed) >= timing.presence() => u64::MAX,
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
