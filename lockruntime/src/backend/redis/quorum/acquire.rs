//! Acquires a lock on a quorum, usually in two round trips to all nodes: one for the votes, one for the full lease. If several
//! callers try at the same time, it may take more.
//!
//! ```text
//!  +--> attempt with a new token --+--> a majority grants the lock: extend it, held
//!  |                               +--> other tickets have it, or are first: queued or busy
//!  |                               +--> too few nodes reply: an error
//!  +--- while there is time -------+    the token is too small, the quorum is new, or in reject mode the votes are split
//! ```
//!
//! Rules 1 to 4 are the numbered points in the header of [`quorum`](super). If a request is dropped halfway, the locks that it got expire after
//! the short first lease (rule 3).
//!
//! A new quorum looks like one whose nodes have all just lost their data. The first request to a node starts its time without data, so a
//! process that has never seen a node with data takes care that a slow start isn't taken for a loss:
//!
//! - It sends no request before it is connected to a majority.
//! - It doesn't count the time since its own first request to a node, up to [`SLOWEST_START`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use super::cleaner::Leftover;
use super::tally::{Tally, Verdict, majority};
use super::{FORGETS, Quorum, next_token};
use crate::backend::redis::{Node, NodeReply};
use crate::backend::{AcquireReply, AcquireRequest, Acquired, BackendError, BackendErrorKind};
use crate::backoff::Backoff;
use crate::clock::{self, Moment};
use crate::identity;
use crate::options::Mode;
use crate::token::{FencingToken, OwnerToken};

/// If several callers tried at the same time and none has a majority, each waits for a random part of this time, so that one of them comes
/// first. It doubles.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(25));
/// A node that has been without data for less than this may be one of a new quorum.
const JUST_STARTED: Duration = Duration::from_secs(1);
const SLOWEST_START: Duration = Duration::from_secs(10);
/// If the difference between two clocks changes by more than this, in microseconds, somebody has set one of them.
const CLOCK_JUMP: u64 = 50_000;

/// The replies to one request under one token.
struct Votes {
    tally: Tally,
    /// Nodes on which the ticket may have the lock: they granted it, or haven't replied.
    to_clean: Vec<usize>,
    /// The greatest token that a node reported, if ours wasn't greater.
    last: u64,
    /// The owners of the lock, with the number of nodes that report each.
    owners: BTreeMap<OwnerToken, usize>,
    /// The number of nodes on which the lock is free, but another ticket is before this one.
    queued: usize,
    ranks: Vec<u64>,
    /// The lengths of the queues that had no room for the ticket.
    full: Vec<u64>,
    /// The nodes without data, and how long each doesn't count.
    empty: Vec<(usize, Duration)>,
    /// Whether a node has shown that it has data.
    has_data: bool,
}

/// The result of one attempt.
enum AttemptOutcome {
    Held,
    /// Other tickets have the lock or wait for it.
    Taken,
    /// The next attempt needs a greater token.
    Old,
    /// Several tickets have the lock on some nodes each, and none has a majority.
    Split,
    /// No node has any data.
    NewQuorum,
    Failed(BackendError),
}

impl Votes {
    fn new(nodes: usize) -> Self {
        Self {
            tally: Tally::new(nodes),
            to_clean: (0..nodes).collect(),
            last: 0,
            owners: BTreeMap::new(),
            queued: 0,
            ranks: Vec::new(),
            full: Vec::new(),
            empty: Vec::new(),
            has_data: false,
        }
    }

    fn count(&mut self, node: usize, reply: Result<NodeReply, BackendError>) {
        let has_nothing = match &reply {
            Ok(reply) => *reply != NodeReply::Held,
            Err(error) => !error.was_sent(),
        };
        if has_nothing {
            self.to_clean.retain(|index| *index != node);
        }
        self.has_data |= matches!(
            reply,
            Ok(NodeReply::Held | NodeReply::Old { .. } | NodeReply::Taken { owner: Some(_), .. })
        );
        match reply {
            Ok(NodeReply::Held) => self.tally.yes(node),
            Ok(NodeReply::Old { last }) => {
                self.last = self.last.max(last);
                self.tally.no(Duration::ZERO);
            }
            Ok(NodeReply::Taken { left, owner, rank }) => {
                self.ranks.push(rank);
                match owner {
                    Some(owner) => *self.owners.entry(owner).or_default() += 1,
                    None => self.queued += 1,
                }
                self.tally.no(left);
            }
            Ok(NodeReply::Full { left, waiting }) => {
                self.full.push(waiting);
                self.tally.no(left);
            }
            Ok(NodeReply::Empty { left }) => {
                self.empty.push((node, left));
                self.tally.failed(node, not_counted(left));
            }
            Err(error) => self.tally.failed(node, error),
        }
    }

    /// The length of the queue, if it is full. A majority with room outvotes the other nodes, which may have tickets that have left.
    fn full_queue(&self, nodes: usize) -> Option<u64> {
        let longest = self.full.iter().max().copied();
        longest.filter(|_| self.with_room() < majority(nodes))
    }

    fn with_room(&self) -> usize {
        self.tally.votes() - self.full.len()
    }

    /// Whether the missing replies can still give the ticket the lock, or a place in the queue.
    fn is_open(&self, nodes: usize) -> bool {
        let may_have_room = self.with_room() + self.tally.outstanding() >= majority(nodes);
        self.tally.verdict() == Verdict::Open || self.full_queue(nodes).is_some() && may_have_room
    }

    /// Whether the quorum is new: no node that replied has data, and none has been without data for long. A node that has been without data
    /// for longer than `young` gives has lost it.
    fn is_new_quorum(&self, nodes: usize, young: impl Fn(usize) -> Duration) -> bool {
        let just_started = |(node, left): &(usize, Duration)| *left + young(*node) > FORGETS;
        let none_has_data = !self.tally.has_votes();
        none_has_data && self.empty.len() >= majority(nodes) && self.empty.iter().all(just_started)
    }

    fn outcome(
        &self,
        nodes: usize,
        young: impl Fn(usize) -> Duration,
        no_quorum: impl FnOnce(&Tally) -> BackendError,
    ) -> AttemptOutcome {
        let needed = majority(nodes);
        if self.tally.verdict() == Verdict::Won {
            AttemptOutcome::Held
        } else if self.is_new_quorum(nodes, young) {
            AttemptOutcome::NewQuorum
        } else if !self.tally.is_quorate() {
            AttemptOutcome::Failed(no_quorum(&self.tally))
        } else if self.last > 0 {
            AttemptOutcome::Old
        } else if self.queued + self.owners.values().max().unwrap_or(&0) >= needed
            || self.full_queue(nodes).is_some()
        {
            AttemptOutcome::Taken
        } else {
            AttemptOutcome::Split
        }
    }
}

impl Quorum {
    pub(super) async fn acquire(self: &Arc<Self>, request: &AcquireRequest) -> AcquireReply {
        let until = clock::now() + request.valid;
        // by this process's clock, because each node has its own
        let last = clock::millis_up(until.since(Moment::ZERO));
        let outcome = self.compete(request, until).await;
        AcquireReply::new(outcome, last)
    }

    async fn compete(
        self: &Arc<Self>,
        request: &AcquireRequest,
        until: Moment,
    ) -> Result<Acquired, BackendError> {
        if !self.has_seen_data.load(Ordering::Relaxed) {
            self.connect(until).await?;
        }
        let arrival = self.arrival(request);
        let mut pauses = PAUSES;
        loop {
            let (token, votes) = self.attempt(request, arrival, until).await;
            let pause = pauses.advance().mul_f64(identity::spread());
            // a request at the last moment would get no reply in time
            let has_time = clock::now() + pause + request.valid / 4 < until;
            if votes.has_data {
                self.has_seen_data.store(true, Ordering::Relaxed);
            }
            let young = |node| {
                self.nodes
                    .get(node)
                    .map_or(JUST_STARTED, |node| self.young(node))
            };
            let outcome = votes.outcome(self.nodes.len(), young, |tally| self.no_quorum(tally));
            match outcome {
                AttemptOutcome::Held => {
                    self.extend(request, token).await?;
                    let lease = request.lease;
                    return Ok(Acquired::Held { token, lease });
                }
                AttemptOutcome::Failed(error) => return Err(error),
                AttemptOutcome::NewQuorum => {
                    self.establish(request, until).await;
                    if clock::now() + request.valid / 4 >= until {
                        let message = "the quorum is still initializing, because its masters are \
                            slow to respond; retry shortly";
                        return Err(BackendError::new(BackendErrorKind::NotReady, message));
                    }
                }
                AttemptOutcome::Old if has_time => {}
                // in reject mode, try again: otherwise all callers could be refused although the lock is free
                AttemptOutcome::Split if has_time && request.mode != Mode::Queue => {
                    clock::sleep(pause).await;
                }
                AttemptOutcome::Taken | AttemptOutcome::Split | AttemptOutcome::Old => {
                    return Ok(refused(request, &votes, self.nodes.len(), arrival));
                }
            }
        }
    }

    /// Waits until a majority is connected.
    async fn connect(self: &Arc<Self>, until: Moment) -> Result<(), BackendError> {
        // longer than the round, because a node that is only slow must not look like a wrong address
        let limit = until.since(clock::now()) * 2;
        let mut round = self.all(|node| async move { node.connected(limit).await });
        let mut tally = Tally::new(self.nodes.len());
        while tally.verdict() == Verdict::Open
            && let Some((node, reply)) = round.next(until).await
        {
            tally.count(node, reply);
        }
        if tally.verdict() != Verdict::Won {
            let awaited = self.nodes.iter().find_map(Node::awaits_credentials);
            return Err(awaited.unwrap_or_else(|| self.no_quorum(&tally)));
        }
        // the others may be connected too, and get their first request now
        for node in &self.nodes {
            node.asked_for();
        }
        Ok(())
    }

    /// For how long this node may have been without data if the quorum is new. After a restart its time begins a second before this
    /// process can have asked it, so it is never young enough.
    fn young(&self, node: &Node) -> Duration {
        if self.has_seen_data.load(Ordering::Relaxed) {
            return JUST_STARTED;
        }
        (node.asked_for() + JUST_STARTED / 2).clamp(JUST_STARTED, SLOWEST_START)
    }

    /// Gives a lock that a majority has granted its full lease (rule 3).
    async fn extend(
        self: &Arc<Self>,
        request: &AcquireRequest,
        token: FencingToken,
    ) -> Result<(), BackendError> {
        if short_lease(request) == request.lease {
            return Ok(());
        }
        // This round has its own timeout, because a far quorum spends half of one on the votes. It
        // creates no lock, so it may be executed after the request's deadline.
        let until = clock::now() + request.valid;
        let shared = Arc::new(request.clone());
        let mut round = self.all(|node| {
            let request = Arc::clone(&shared);
            async move { node.extend(&request, token).await }
        });
        let mut tally = Tally::new(self.nodes.len());
        while tally.verdict() == Verdict::Open
            && let Some((node, reply)) = round.next(until).await
        {
            match reply {
                Ok(true) => tally.yes(node),
                Ok(false) => tally.no(Duration::ZERO),
                Err(error) => tally.failed(node, error),
            }
        }
        (self.background).add(async move { while round.rest().await.is_some() {} });
        if tally.verdict() == Verdict::Won {
            return Ok(());
        }
        // Some nodes may have the whole lease, which would block the key if the next attempt fails.
        let leftover = Leftover {
            record: Arc::clone(&request.record),
            ticket: request.ticket,
            token: Some(token),
            name: String::new(),
            valid: request.valid,
            lease: request.lease,
        };
        self.clean(&leftover, 0..self.nodes.len());
        if tally.is_quorate() {
            let message = "a majority of the masters granted the lock, but didn't confirm its \
                           lease in time; check their load, or raise presence_timeout";
            return Err(BackendError::new(BackendErrorKind::NoQuorum, message));
        }
        Err(self.no_quorum(&tally))
    }

    /// When the call began, by the nodes' clocks. All queues are sorted by this (rule 2).
    fn arrival(&self, request: &AcquireRequest) -> u64 {
        let created = request.holder.created;
        let created = created
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        let created = u64::try_from(created.as_micros()).unwrap_or(u64::MAX);
        // A late reply makes the nodes' clocks look slow, which would move this process's calls to the front of the queue. So the estimate
        // only changes if it is outside the bounds. Our clock is read twice, so that a pause of this thread only widens the bounds.
        let (before, (least, most)) = (clock::wall_micros(), self.server_micros());
        let least = signed_difference(least, clock::wall_micros());
        let most = signed_difference(most, before);
        let mut known = self.ahead.load(Ordering::Relaxed);
        let ahead = known.min(most).max(least);
        // the requests of a ticket should have the same arrival, but nothing may rely on that
        if known.abs_diff(ahead) > CLOCK_JUMP {
            self.ahead.store(ahead, Ordering::Relaxed);
            known = ahead;
        }
        created.saturating_add_signed(known)
    }

    /// The medians of the lower and of the upper bounds of the nodes' clocks.
    fn server_micros(&self) -> (u64, u64) {
        let median = |mut clocks: Vec<u64>| {
            clocks.sort_unstable();
            let median = clocks.get(clocks.len() / 2).copied();
            median.unwrap_or_else(clock::wall_micros)
        };
        let (least, most) = self.nodes.iter().filter_map(Node::server_micros).unzip();
        (median(least), median(most))
    }

    /// Requests the lock on all nodes under one token. Without a majority, releases it on the nodes that granted it (rule 3).
    async fn attempt(
        self: &Arc<Self>,
        request: &AcquireRequest,
        arrival: u64,
        until: Moment,
    ) -> (FencingToken, Votes) {
        // rule 1
        let token = next_token(&self.greatest, self.server_micros().0);
        let mut short = request.clone();
        short.lease = short_lease(request);
        short.valid = until.since(clock::now());
        let short = Arc::new(short);
        let mut round = self.all(|node| {
            let short = Arc::clone(&short);
            async move { node.acquire(&short, until, token, arrival, FORGETS).await }
        });
        let mut votes = Votes::new(self.nodes.len());
        while votes.is_open(self.nodes.len())
            && let Some((node, reply)) = round.next(until).await
        {
            if matches!(reply, Ok(NodeReply::Held)) {
                self.wrote(node);
            }
            votes.count(node, reply);
        }
        // wait a little for the other nodes: they may have no data either
        let soon = until.min(clock::now() + request.valid / 4);
        while !votes.empty.is_empty()
            && !votes.tally.has_votes()
            && let Some((node, reply)) = round.next(soon).await
        {
            votes.count(node, reply);
        }
        let mut leftover = Leftover {
            record: Arc::clone(&request.record),
            ticket: request.ticket,
            token: Some(token),
            name: String::new(),
            valid: short.valid,
            lease: short.lease,
        };
        if votes.tally.verdict() == Verdict::Won {
            if request.mode == Mode::Queue {
                // it still waits where it doesn't have the lock, and maybe where there was an error, and would block the others
                leftover.leave_queue(request.ticket_name());
                leftover.token = Some(FencingToken::new(0));
                let failed: Vec<_> = votes.tally.failures().collect();
                let waits = |node: &usize| failed.contains(node) || !votes.to_clean.contains(node);
                self.clean(&leftover, (0..self.nodes.len()).filter(waits));
            }
            // A slow node may repeat its request after the release. That node, one of a minority, then keeps the lock for one lease.
            let shared = Arc::clone(self);
            self.background.add(async move {
                while let Some((node, reply)) = round.rest().await {
                    if !leftover.name.is_empty() && !matches!(reply, Ok(NodeReply::Held)) {
                        shared.clean(&leftover, [node]);
                    }
                }
            });
        } else {
            self.greatest.fetch_max(votes.last, Ordering::Relaxed);
            if votes.full_queue(self.nodes.len()).is_some() {
                // the ticket may be in the queues of other nodes
                leftover.leave_queue(request.ticket_name());
                votes.to_clean = (0..self.nodes.len()).collect();
            }
            self.clean(&leftover, votes.to_clean.iter().copied());
            // the requests time out just after the round, and their connections must learn of that
            if clock::now() >= until {
                (self.background).add(async move { while round.rest().await.is_some() {} });
            }
        }
        (token, votes)
    }

    /// Marks the nodes as those of a new quorum. The requests go on after `until`.
    async fn establish(self: &Arc<Self>, request: &AcquireRequest, until: Moment) {
        let timeout = request.valid.max(JUST_STARTED);
        let mut round = self.all(|node| {
            let (record, young) = (Arc::clone(&request.record), self.young(&node));
            async move { node.establish(&record, (young, FORGETS), timeout).await }
        });
        let mut done = 0;
        while done < majority(self.nodes.len())
            && let Some((_, reply)) = round.next(until).await
        {
            done += usize::from(reply.is_ok());
        }
        (self.background).add(async move { while round.rest().await.is_some() {} });
    }
}

/// The lease until a majority has granted the lock. If the process dies before, its votes end after the presence timeout.
fn short_lease(request: &AcquireRequest) -> Duration {
    let presence = request.presence_timeout.max(Duration::from_millis(100));
    request.lease.min(presence)
}

fn signed_difference(a: u64, b: u64) -> i64 {
    i64::try_from(i128::from(a) - i128::from(b)).unwrap_or_default()
}

fn refused(request: &AcquireRequest, votes: &Votes, nodes: usize, number: u64) -> Acquired {
    let left = votes.tally.free_in().unwrap_or_default();
    let waiting = votes.full_queue(nodes);
    if request.mode != Mode::Queue || waiting.is_some() {
        return Acquired::Busy {
            left: Some(left).filter(|left| !left.is_zero()),
            waiting,
        };
    }
    let mut ranks = votes.ranks.clone();
    ranks.sort_unstable();
    Acquired::Queued {
        number,
        rank: ranks.get(ranks.len() / 2).copied().unwrap_or_default(),
        left,
    }
}

/// The error for a node that lost its data and doesn't count (rule 4).
fn not_counted(left: Duration) -> BackendError {
    BackendError::new(
        BackendErrorKind::NotReady,
        format!(
            "this master started without its data and may have lost a lock; it rejoins the quorum \
             in {} s",
            left.as_secs() + 1
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn votes(replies: &[NodeReply]) -> Votes {
        let mut votes = Votes::new(5);
        for (node, reply) in replies.iter().enumerate() {
            votes.count(node, Ok(*reply));
        }
        votes
    }

    fn outcome(replies: &[NodeReply]) -> &'static str {
        let no = |_: &Tally| BackendError::new(BackendErrorKind::NoQuorum, "no");
        match votes(replies).outcome(5, |_| JUST_STARTED, no) {
            AttemptOutcome::Held => "held",
            AttemptOutcome::Taken => "taken",
            AttemptOutcome::Old => "old",
            AttemptOutcome::Split => "split",
            AttemptOutcome::NewQuorum => "new",
            AttemptOutcome::Failed(_) => "failed",
        }
    }

    fn taken(owner: Option<u64>) -> NodeReply {
        let owner = owner.map(|owner| OwnerToken::parse(&format!("{owner:032x}")).unwrap());
        let (left, rank) = (MS * 30, 2);
        NodeReply::Taken { left, owner, rank }
    }

    #[test]
    fn a_majority_decides() {
        use NodeReply::Held;
        assert_eq!(outcome(&[Held, Held, Held]), "held");
        assert_eq!(
            outcome(&[taken(Some(1)), taken(Some(1)), taken(Some(1))]),
            "taken"
        );
        assert_eq!(outcome(&[taken(None), taken(None), taken(None)]), "taken");
        let handoff = [taken(Some(1)), taken(Some(1)), taken(None)];
        assert_eq!(outcome(&handoff), "taken");
        let split = [Held, Held, taken(Some(1)), taken(Some(1)), taken(Some(2))];
        assert_eq!(outcome(&split), "split");
        assert_eq!(
            outcome(&[
                Held,
                Held,
                NodeReply::Old { last: 7 },
                taken(Some(1)),
                taken(Some(1))
            ]),
            "old"
        );
        assert_eq!(outcome(&[Held, Held]), "failed");
    }

    #[test]
    fn a_queue_is_full_unless_a_majority_has_room() {
        let (room, left) = (taken(Some(1)), MS);
        let full = NodeReply::Full { left, waiting: 4 };
        for (replies, is_open, length) in [
            (&[room, room, room][..], false, None),
            (&[full, room, room], true, Some(4)),
            (&[full, full, room, room], true, Some(4)),
            (&[full, full, room, room, room], false, None),
            (&[full, full, room, room, full], false, Some(4)),
            (&[full, full, full], false, Some(4)),
        ] {
            let votes = votes(replies);
            let found = (votes.is_open(5), votes.full_queue(5));
            assert_eq!(found, (is_open, length), "{replies:?}");
        }
    }

    #[test]
    fn a_quorum_is_new_if_the_majority_that_replies_is() {
        let empty_for = |ms: u32| NodeReply::Empty {
            left: FORGETS - MS * ms,
        };
        assert_eq!(outcome(&[empty_for(0), empty_for(1)]), "failed");
        assert_eq!(outcome(&[empty_for(0), empty_for(1), empty_for(2)]), "new");
        assert_eq!(
            outcome(&[empty_for(0), empty_for(1), empty_for(1_500)]),
            "failed",
            "one lost its data earlier"
        );
        assert_eq!(
            outcome(&[empty_for(0), empty_for(1), empty_for(2), NodeReply::Held]),
            "failed",
            "one has data"
        );
    }

    #[test]
    fn nodes_that_may_have_granted_the_lock_are_cleaned() {
        let mut votes = votes(&[NodeReply::Held, taken(Some(1))]);
        let timeout = || BackendError::new(BackendErrorKind::Timeout, "no reply");
        votes.count(2, Err(timeout()));
        votes.count(3, Err(timeout().unsent()));
        assert_eq!(votes.to_clean, [0, 2, 4]);
    }
}
