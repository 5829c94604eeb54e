//! The requests that wait for a connection, and which of them share a statement.
//!
//! A statement costs the server far more than one more request in it. So while acquire requests
//! are under way, a further statement of them only starts when as many are waiting, and the same
//! goes for releases. No request gathers for longer than [`GATHERING`], so the requests of the other
//! kind can't keep passing it. A statement also only counts for that long, so one that is stuck
//! delays no others.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::oneshot;

use super::failure::Failure;
use super::value::{Id, Row, Value};
use crate::os::clock::Moment;

/// Each key takes an advisory lock, and by default the server has room for 64 locks per connection.
const MOST_REQUESTS: usize = 64;
/// A batch is closed at this size, so that large results delay few other requests.
const MOST_BYTES: usize = 256 * 1_024;
/// For how long a request waits for others to share its statement. A timer can add a millisecond.
const GATHERING: Duration = Duration::from_millis(3);

/// What a request calls. The first four are the functions for batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Renew,
    Heartbeat,
    Release,
    Acquire,
    /// A statement of its own.
    Single(&'static str),
    /// Asks how far the standbys are. It is repeated and has a small reply, like a batch.
    Look(&'static str),
    /// Asks whether the server still works on the statement of another connection.
    Probe,
}

impl Kind {
    /// Whether it keeps a lease or a ticket alive. Those go first, and their order doesn't matter.
    pub(super) fn is_upkeep(self) -> bool {
        matches!(self, Self::Renew | Self::Heartbeat)
    }

    /// Whether it is a statement of its own, and not a call in a batch.
    pub(super) fn is_single(self) -> bool {
        matches!(self, Self::Single(_) | Self::Look(_) | Self::Probe)
    }

    /// Invariant 8.
    fn is_ordered(self) -> bool {
        matches!(self, Self::Release | Self::Acquire)
    }

    fn line(self) -> usize {
        match self {
            Self::Renew => 0,
            Self::Heartbeat => 1,
            Self::Release => 2,
            Self::Acquire => 3,
            Self::Single(_) | Self::Look(_) => 4,
            Self::Probe => 5,
        }
    }
}

pub(super) struct Job {
    pub(super) kind: Kind,
    pub(super) id: Id,
    pub(super) values: Vec<Value>,
    pub(super) queued: Moment,
    /// When its caller gives up.
    pub(super) deadline: Moment,
    /// How long after it was sent its reply is late.
    pub(super) timeout: Duration,
    pub(super) sent: Arc<AtomicBool>,
    pub(super) reply: oneshot::Sender<Result<Vec<Row>, Failure>>,
}

impl Job {
    /// When its reply is late, if it is sent at `sent`.
    pub(super) fn late_at(&self, sent: Moment) -> Moment {
        self.deadline.min(sent + self.timeout)
    }

    /// Whether it can be sent while connections have taken requests of the `busy` keys.
    fn is_due(&self, busy: &HashSet<Id>) -> bool {
        let is_blocked = self.kind.is_ordered() && busy.contains(&self.id);
        !is_blocked && !self.reply.is_closed()
    }

    pub(super) fn size(&self) -> usize {
        self.values.iter().map(Value::size).sum()
    }
}

#[derive(Default)]
pub(super) struct Queue {
    lines: [VecDeque<Job>; 6],
    /// The keys of the ordered requests that connections have taken.
    busy: HashSet<Id>,
    /// The batches of those requests.
    under_way: Vec<UnderWay>,
}

struct UnderWay {
    kind: Kind,
    /// Tells the batches apart, because a key is only in one.
    first: Id,
    requests: usize,
    counts_until: Moment,
}

impl Queue {
    pub(super) fn push(&mut self, job: Job) {
        if let Some(line) = self.lines.get_mut(job.kind.line()) {
            line.push_back(job);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines.iter().all(VecDeque::is_empty)
    }

    /// When requests that are gathering may have to be sent, although nothing else has happened.
    pub(super) fn gathers_until(&self, now: Moment) -> Option<Moment> {
        let until = |batch: &UnderWay| {
            let line = self.lines.get(batch.kind.line())?;
            let first = line.iter().find(|job| job.is_due(&self.busy))?;
            Some(batch.counts_until.min(first.queued + GATHERING))
        };
        let ends = self.under_way.iter().filter_map(until);
        ends.filter(|end| *end > now).min()
    }

    /// How many requests a statement of this kind needs in order to start.
    fn smallest_batch(&self, kind: Kind, now: Moment) -> usize {
        let counts = |batch: &&UnderWay| batch.kind == kind && batch.counts_until > now;
        let requests = self
            .under_way
            .iter()
            .filter(counts)
            .map(|batch| batch.requests);
        requests.sum::<usize>().clamp(1, MOST_REQUESTS)
    }

    /// The next batch, sorted by id (invariant 5). It is empty if nothing can be sent. Call [`done`](Self::done) after it.
    pub(super) fn take(&mut self, is_reserved: bool, now: Moment) -> Vec<Job> {
        let busy = &self.busy;
        let is_allowed =
            |job: &Job| !is_reserved || job.kind.is_upkeep() || job.kind == Kind::Probe;
        let lines = self.lines.iter();
        let heads = lines.filter(|line| line.front().is_some_and(is_allowed));
        let firsts = heads.filter_map(|line| {
            let mut due = line.iter().filter(|job| job.is_due(busy));
            let first = due.next()?;
            let others = self.smallest_batch(first.kind, now) - 1;
            let has_gathered = now >= first.queued + GATHERING;
            (has_gathered || due.take(others).count() == others).then_some(first)
        });
        // A probe goes last, so that it takes no connection from a request.
        let first =
            firsts.min_by_key(|job| (job.kind == Kind::Probe, !job.kind.is_upkeep(), job.queued));
        let kind = first.map(|job| job.kind);
        let mut batch = Vec::new();
        for (place, line) in self.lines.iter_mut().enumerate() {
            let most = match kind.filter(|kind| kind.line() == place) {
                Some(kind) if kind.is_single() => 1,
                Some(_) => MOST_REQUESTS,
                None => 0,
            };
            let (mut place, mut bytes) = (0, 0);
            while let Some(job) = line.get(place) {
                if job.reply.is_closed() {
                    line.remove(place);
                } else if batch.len() >= most || bytes >= MOST_BYTES {
                    break;
                } else if job.is_due(busy) {
                    bytes += job.size();
                    job.sent.store(true, Ordering::Relaxed);
                    batch.extend(line.remove(place));
                } else {
                    place += 1;
                }
            }
        }
        batch.sort_by_key(|job| job.id);
        if let Some(first) = batch.first().filter(|job| job.kind.is_ordered()) {
            self.busy.extend(batch.iter().map(|job| job.id));
            self.under_way.push(UnderWay {
                kind: first.kind,
                first: first.id,
                requests: batch.len(),
                counts_until: now + GATHERING,
            });
        }
        batch
    }

    /// The batch has its reply, or it is late.
    pub(super) fn done(&mut self, batch: &[Job]) {
        if let Some(first) = batch.first().filter(|job| job.kind.is_ordered()) {
            self.under_way.retain(|other| other.first != first.id);
            for job in batch {
                self.busy.remove(&job.id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Moment = Moment::ZERO;

    type Reply = oneshot::Receiver<Result<Vec<Row>, Failure>>;

    /// Queues requests for these keys, one after the other.
    fn queue(requests: &[(Kind, u8)]) -> (Queue, Vec<Reply>) {
        let mut queue = Queue::default();
        let replies = push(&mut queue, requests);
        (queue, replies)
    }

    fn push(queue: &mut Queue, requests: &[(Kind, u8)]) -> Vec<Reply> {
        let push = |(&(kind, key), place)| {
            let (reply, receiver) = oneshot::channel();
            queue.push(Job {
                kind,
                id: [key; 32],
                values: Vec::new(),
                queued: Moment::from_nanos(place),
                deadline: Moment::END,
                timeout: Duration::MAX,
                sent: Arc::default(),
                reply,
            });
            receiver
        };
        requests.iter().zip(0..).map(push).collect()
    }

    fn places(batch: &[Job]) -> Vec<u64> {
        batch.iter().map(|job| job.queued.as_nanos()).collect()
    }

    #[test]
    fn a_batch_has_one_kind_sorted_by_key_and_a_key_is_on_one_connection() {
        let (acquire, release) = (Kind::Acquire, Kind::Release);
        let requests = [
            (acquire, 2),
            (release, 2),
            (acquire, 1),
            (acquire, 2),
            (release, 3),
        ];
        let (mut queue, _replies) = queue(&requests);
        let first = queue.take(false, NOW);
        assert_eq!(places(&first), [2, 0, 3]);
        assert_eq!(places(&queue.take(false, NOW)), [4]);
        assert!(queue.take(false, NOW + GATHERING).is_empty());
        queue.done(&first);
        assert_eq!(places(&queue.take(false, NOW)), [1]);
    }

    #[test]
    fn a_further_statement_waits_for_as_many_requests_as_are_under_way() {
        let (mut queue, _first) = queue(&[(Kind::Acquire, 1), (Kind::Acquire, 2)]);
        let first = queue.take(false, NOW);
        let _third = push(&mut queue, &[(Kind::Acquire, 3)]);
        assert!(queue.take(false, NOW).is_empty());
        let _fourth = push(&mut queue, &[(Kind::Acquire, 4)]);
        let second = queue.take(false, NOW);
        assert_eq!(second.len(), 2);

        let _fifth = push(&mut queue, &[(Kind::Acquire, 5)]);
        queue.done(&first);
        assert!(queue.take(false, NOW).is_empty());
        queue.done(&second);
        assert_eq!(queue.take(false, NOW).len(), 1);
    }

    #[test]
    fn a_stuck_statement_only_delays_its_own_kind_and_only_for_a_moment() {
        let stuck = [Kind::Acquire, Kind::Renew, Kind::Heartbeat];
        let (mut queue, _stuck) = queue(&stuck.map(|kind| [(kind, 1), (kind, 2)]).concat());
        while !queue.take(false, NOW).is_empty() {}
        assert_eq!(queue.gathers_until(NOW), None);
        let _later = push(&mut queue, &stuck.map(|kind| (kind, 3)));
        let _release = push(&mut queue, &[(Kind::Release, 4)]);
        for kind in [Kind::Renew, Kind::Heartbeat, Kind::Release] {
            assert_eq!(queue.take(false, NOW)[0].kind, kind);
        }
        assert!(queue.take(false, NOW).is_empty());
        let until = queue.gathers_until(NOW).unwrap();
        assert_eq!(queue.take(false, until).len(), 1);
    }

    #[test]
    fn a_new_request_does_not_gather_behind_a_stuck_statement() {
        let (mut queue, _stuck) = queue(&[(Kind::Acquire, 1), (Kind::Acquire, 2)]);
        assert_eq!(queue.take(false, NOW).len(), 2);
        let now = NOW + GATHERING;
        let _new = push(&mut queue, &[(Kind::Acquire, 3)]);
        queue.lines[Kind::Acquire.line()][0].queued = now;
        assert_eq!(queue.take(false, now).len(), 1);
    }

    #[test]
    fn a_release_that_has_gathered_goes_before_later_acquires_of_its_key() {
        let (mut queue, _others) = queue(&[(Kind::Release, 2), (Kind::Release, 3)]);
        // This statement is younger than the release, as one always is under load.
        let now = NOW + GATHERING / 2;
        assert_eq!(queue.take(false, now).len(), 2);
        let _release = push(&mut queue, &[(Kind::Release, 1)]);
        assert!(queue.take(false, now).is_empty());
        assert_eq!(queue.gathers_until(now), Some(NOW + GATHERING));
        let _acquires = push(&mut queue, &[(Kind::Acquire, 1); 2]);
        assert_eq!(queue.take(false, NOW + GATHERING)[0].kind, Kind::Release);
    }

    #[test]
    fn renewals_go_first_and_only_upkeep_takes_the_reserved_connection() {
        let (mut queue, _replies) = queue(&[(Kind::Acquire, 1), (Kind::Renew, 1)]);
        assert_eq!(places(&queue.take(false, NOW)), [1]);
        assert!(queue.take(true, NOW).is_empty());
        assert_eq!(places(&queue.take(false, NOW)), [0]);
    }

    #[test]
    fn a_probe_only_takes_a_connection_that_has_nothing_else_to_do() {
        let requests = [(Kind::Probe, 0), (Kind::Probe, 0), (Kind::Acquire, 1)];
        let (mut queue, _replies) = queue(&requests);
        assert_eq!(places(&queue.take(true, NOW)), [0]);
        assert_eq!(places(&queue.take(false, NOW)), [2]);
        assert_eq!(places(&queue.take(false, NOW)), [1]);
    }

    #[test]
    fn a_batch_is_limited_and_a_dropped_request_is_never_sent() {
        let (mut queue, mut replies) = queue(&[(Kind::Renew, 1); 66]);
        drop(replies.remove(0));
        assert_eq!(places(&queue.take(true, NOW)), Vec::from_iter(1..=64));
        assert_eq!(places(&queue.take(true, NOW)), [65]);
        assert!(queue.is_empty());
    }
}
