//! Counts the replies to one attempt, and decides what they mean. There is no I/O here.

use std::collections::BTreeMap;
use std::time::Duration;

use super::FORGETS;
use super::tally::{Tally, Verdict, majority};
use crate::backend::redis::NodeReply;
use crate::backend::{Acquired, BackendError, BackendErrorKind};
use crate::options::Mode;
use crate::os::clock::Moment;
use crate::token::{FencingToken, OwnerToken};

/// The replies to one request under one token.
pub(super) struct Votes {
    nodes: usize,
    token: FencingToken,
    pub(super) tally: Tally,
    /// The nodes that have granted the lock, or may have although their request has failed.
    pub(super) to_clean: Vec<usize>,
    /// Those of them that never answered a request, and may still execute it.
    pub(super) in_doubt: Vec<usize>,
    /// The greatest token that a node reported, if ours wasn't greater.
    pub(super) last: u64,
    /// The owners of the lock, with the number of nodes that report each.
    owners: BTreeMap<OwnerToken, usize>,
    /// The owner whose lock lasts longest on any node, after the rest of that lease.
    longest: Option<(Duration, OwnerToken)>,
    /// The number of nodes on which the lock is free, but another ticket is before this one.
    queued: usize,
    ranks: Vec<u64>,
    /// The lengths of the queues that had no room for the ticket.
    full: Vec<u64>,
    /// The nodes without data, and from when each counts.
    empty: BTreeMap<usize, Moment>,
    /// Whether a node has shown that it has data.
    pub(super) has_data: bool,
}

/// The result of one attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Held,
    /// Other tickets have the lock or wait for it.
    Taken,
    /// The next attempt needs a greater token.
    Old,
    /// Several tickets have the lock on some nodes each, and none has a majority.
    Split,
    /// No node has any data.
    NewQuorum,
    /// Too few nodes have replied.
    NoQuorum,
}

/// Whether a node may still execute this request, because the request was sent and got no answer.
pub(super) fn is_in_doubt<T>(reply: &Result<T, BackendError>) -> bool {
    use BackendErrorKind::{Timeout, Unreachable};
    let error = reply.as_ref().err();
    error.is_some_and(|error| error.was_sent() && matches!(error.kind(), Timeout | Unreachable))
}

impl Votes {
    pub(super) fn new(nodes: usize, token: FencingToken) -> Self {
        Self {
            nodes,
            token,
            tally: Tally::new(nodes),
            to_clean: Vec::new(),
            in_doubt: Vec::new(),
            last: 0,
            owners: BTreeMap::new(),
            longest: None,
            queued: 0,
            ranks: Vec::new(),
            full: Vec::new(),
            empty: BTreeMap::new(),
            has_data: false,
        }
    }

    pub(super) fn count(
        &mut self,
        node: usize,
        reply: Result<NodeReply, BackendError>,
        now: Moment,
    ) {
        let may_have_lock = match &reply {
            // A node that has already executed this request refuses its repetition.
            Ok(NodeReply::Old { last }) => *last == self.token.get(),
            Ok(reply) => *reply == NodeReply::Held,
            Err(error) => error.was_sent(),
        };
        if may_have_lock && !self.to_clean.contains(&node) {
            self.to_clean.push(node);
        }
        if is_in_doubt(&reply) && !self.in_doubt.contains(&node) {
            self.in_doubt.push(node);
        }
        self.has_data |= matches!(
            reply,
            Ok(NodeReply::Held | NodeReply::Old { .. } | NodeReply::Taken { owner: Some(_), .. })
        );
        match reply {
            Ok(NodeReply::Held) => self.tally.yes(node),
            Ok(NodeReply::Old { last }) => {
                self.last = self.last.max(last);
                self.tally.no(node, Duration::ZERO);
            }
            Ok(NodeReply::Taken { left, owner, rank }) => {
                self.ranks.push(rank);
                self.longest = self.longest.max(owner.map(|owner| (left, owner)));
                match owner {
                    Some(owner) => *self.owners.entry(owner).or_default() += 1,
                    None => self.queued += 1,
                }
                self.tally.no(node, left);
            }
            Ok(NodeReply::Full { left, waiting }) => {
                self.full.push(waiting);
                self.tally.no(node, left);
            }
            Ok(NodeReply::Empty { left }) => {
                self.empty.insert(node, now + left);
                self.tally.failed(node, not_counted(left));
            }
            Err(error) => self.tally.failed(node, error),
        }
    }

    /// The length of the queue, if it is full. A majority with room outvotes the other nodes, which may have tickets that have left.
    pub(super) fn full_queue(&self) -> Option<u64> {
        let longest = self.full.iter().max().copied();
        longest.filter(|_| self.with_room() < majority(self.nodes))
    }

    /// The ticket that has the lock on some node for longer than a short vote would last.
    pub(super) fn find_lasting_owner(&self, short_lease: Duration) -> Option<OwnerToken> {
        let (left, owner) = self.longest?;
        (left > short_lease).then_some(owner)
    }

    fn with_room(&self) -> usize {
        self.tally.answers() - self.full.len()
    }

    /// Whether the missing replies can still give the ticket the lock, or a place in the queue.
    pub(super) fn is_open(&self) -> bool {
        let may_have_room = self.with_room() + self.tally.outstanding() >= majority(self.nodes);
        self.tally.verdict() == Verdict::Open || self.full_queue().is_some() && may_have_room
    }

    /// Whether all nodes that have replied so far lack their data.
    pub(super) fn may_be_new_quorum(&self) -> bool {
        !self.empty.is_empty() && !self.tally.has_answers()
    }

    /// Whether the quorum is new: no node that replied has data, and none has been without data for long. A node that has been without data
    /// for longer than `young` gives has lost it.
    fn is_new_quorum(&self, young: impl Fn(usize) -> Duration, now: Moment) -> bool {
        let just_started =
            |(node, counts_at): (&usize, &Moment)| counts_at.since(now) + young(*node) > FORGETS;
        self.may_be_new_quorum()
            && self.empty.len() >= majority(self.nodes)
            && self.empty.iter().all(just_started)
    }

    pub(super) fn outcome(&self, young: impl Fn(usize) -> Duration, now: Moment) -> Outcome {
        let taken = self.queued + self.owners.values().max().unwrap_or(&0);
        if self.tally.verdict() == Verdict::Won {
            Outcome::Held
        } else if self.is_new_quorum(young, now) {
            Outcome::NewQuorum
        } else if !self.tally.is_quorate() {
            Outcome::NoQuorum
        } else if self.last > 0 {
            Outcome::Old
        } else if taken >= majority(self.nodes) || self.full_queue().is_some() {
            Outcome::Taken
        } else {
            Outcome::Split
        }
    }

    /// The reply for a ticket that didn't get the lock, and waits under `number` if it may.
    pub(super) fn to_refusal(&self, mode: Mode, number: u64) -> Acquired {
        let left = self.tally.free_in().unwrap_or_default();
        let waiting = self.full_queue();
        if mode != Mode::Queue || waiting.is_some() {
            return Acquired::Busy {
                left: Some(left).filter(|left| !left.is_zero()),
                waiting,
            };
        }
        let mut ranks = self.ranks.clone();
        ranks.sort_unstable();
        Acquired::Queued {
            number,
            rank: ranks.get(ranks.len() / 2).copied().unwrap_or_default(),
            left,
        }
    }
}

/// The error for a node that lost its data and doesn't count (rule S6 of [`quorum`](super)).
pub(super) fn not_counted(left: Duration) -> BackendError {
    BackendError::new(
        BackendErrorKind::NotReady,
        format!(
            "this master has restarted or is without its data, and may have lost a lock; it \
             rejoins the quorum in {} s",
            left.as_millis().div_ceil(1_000)
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::super::new_quorum::JUST_STARTED;
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn votes(replies: &[NodeReply]) -> Votes {
        let mut votes = Votes::new(5, FencingToken::new(5));
        for (node, reply) in replies.iter().enumerate() {
            votes.count(node, Ok(*reply), Moment::ZERO);
        }
        votes
    }

    fn outcome(replies: &[NodeReply]) -> &'static str {
        match votes(replies).outcome(|_| JUST_STARTED, Moment::ZERO) {
            Outcome::Held => "held",
            Outcome::Taken => "taken",
            Outcome::Old => "old",
            Outcome::Split => "split",
            Outcome::NewQuorum => "new",
            Outcome::NoQuorum => "failed",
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
            let found = (votes.is_open(), votes.full_queue());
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
    fn nodes_that_lose_their_data_during_a_long_round_are_no_new_quorum() {
        let empty = NodeReply::Empty { left: FORGETS };
        let mut votes = votes(&[empty, empty]);
        let later = Moment::ZERO + JUST_STARTED * 3;
        votes.count(2, Ok(empty), later);
        assert_eq!(votes.outcome(|_| JUST_STARTED, later), Outcome::NoQuorum);
    }

    #[test]
    fn a_node_that_is_asked_again_counts_once() {
        let mut votes = votes(&[]);
        for _ in 0..3 {
            votes.tally.forget_failure(0);
            votes.count(0, Ok(NodeReply::Empty { left: FORGETS }), Moment::ZERO);
        }
        let outcome = votes.outcome(|_| JUST_STARTED, Moment::ZERO);
        assert_eq!(outcome, Outcome::NoQuorum);
    }

    #[test]
    fn nodes_that_may_have_granted_the_lock_are_cleaned() {
        let repeated = NodeReply::Old { last: 5 };
        let mut votes = votes(&[NodeReply::Held, taken(Some(1)), repeated]);
        let timeout = || BackendError::new(BackendErrorKind::Timeout, "no reply");
        votes.count(3, Err(timeout()), Moment::ZERO);
        votes.count(4, Err(timeout().unsent()), Moment::ZERO);
        assert_eq!(votes.to_clean, [0, 2, 3]);
        assert_eq!(votes.in_doubt, [3]);

        votes.count(3, Ok(taken(Some(1))), Moment::ZERO);
        assert_eq!(votes.in_doubt, [3], "its first request may still arrive");
    }
}
