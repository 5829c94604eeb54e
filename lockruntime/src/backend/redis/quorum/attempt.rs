//! One attempt: a round of votes under one token, and the cleanup after it.
//!
//! ```text
//!  voting --+--> a majority grants the lock --> won: the ticket keeps its votes
//!    |      +--> any other result ------------> lost: the ticket returns its votes
//!    v                                            ^
//!  returned early --> a majority has replied -----+
//! ```
//!
//! 1. **A vote only counts in its own attempt**, and only until it is returned. An attempt that has
//!    returned its votes never wins, because a delayed cleanup could delete a vote that it needs.
//! 2. **Each cleanup names the attempt's token** (rule S3 of [`quorum`](super)).
//! 3. **Nobody keeps votes for long without a majority.** An attempt returns them early if its call
//!    has left, or if a node is failing, because others may need those votes. It still awaits its
//!    late replies, so that it repeats no request.
//! 4. **A vote without an answer is cleaned until it has expired**: by the cleaner if the attempt
//!    has lost, and after the release if it has won (`late_votes.rs`).
//!
//! The watchdog only drops an attempt when its thread ends. The votes then expire.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;

use super::cleaner::Leftover;
use super::late_votes::Unanswered;
use super::round::{Round, last_chance};
use super::votes::{Votes, is_in_doubt};
use super::{FORGETS, Quorum};
use crate::backend::redis::{Node, NodeReply, Removal, RemoveLock, RemovePlace};
use crate::backend::{AcquireRequest, BackendError, BoxFuture};
use crate::options::Mode;
use crate::os::clock::{self, Moment};
use crate::timing::LONGEST_PRESENCE;
use crate::token::FencingToken;

/// How often an attempt with late replies checks whether to return its votes (invariant 3 of
/// [`attempt`](self)).
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// What an attempt asks of each node.
pub(super) struct Ballot {
    /// Its lease is that of the votes, and its `valid` is their timeout.
    pub(super) request: AcquireRequest,
    pub(super) token: FencingToken,
    pub(super) arrival: u64,
    /// Until when a node may execute the request, and its reply is awaited.
    pub(super) until: Moment,
}

impl Ballot {
    fn send(self: &Arc<Self>, node: Node) -> BoxFuture<Result<NodeReply, BackendError>> {
        let ballot = Arc::clone(self);
        Box::pin(async move {
            let Self {
                request,
                token,
                arrival,
                until,
            } = &*ballot;
            node.acquire(request, *until, *token, *arrival, FORGETS)
                .await
        })
    }

    fn to_removal(&self, lock: RemoveLock, place: RemovePlace) -> Removal {
        Removal {
            record: Arc::clone(&self.request.record),
            ticket: self.request.ticket,
            lock,
            place,
        }
    }

    /// The vote on one node. If it `is_in_doubt`, the node may still execute the request.
    pub(super) fn to_leftover(&self, is_in_doubt: bool) -> Leftover {
        Leftover {
            removal: self.to_removal(RemoveLock::WithToken(self.token), RemovePlace::No),
            valid_until: if is_in_doubt {
                self.until
            } else {
                Moment::ZERO
            },
            timeout: self.request.valid,
            lease: super::LONGEST_LEASE,
        }
    }
}

pub(super) struct Attempt {
    quorum: Arc<Quorum>,
    pub(super) ballot: Arc<Ballot>,
    started: Moment,
    round: Round<NodeReply>,
    pub(super) votes: Votes,
    /// Set when the votes are returned. It gets the nodes that have deleted theirs.
    returned: Option<oneshot::Receiver<Vec<usize>>>,
}

impl Attempt {
    /// Requests the lock on all nodes, and waits until the result is known. While a node is failing,
    /// the attempt waits for a majority for `longest_hold` before it returns its votes.
    pub(super) async fn run(quorum: &Arc<Quorum>, ballot: Ballot, longest_hold: Duration) -> Self {
        let ballot = Arc::new(ballot);
        let mut attempt = Self {
            quorum: Arc::clone(quorum),
            started: clock::now(),
            round: Round::new(quorum, |_, node| ballot.send(node)),
            votes: Votes::new(quorum.nodes.len(), ballot.token),
            ballot,
            returned: None,
        };
        attempt.await_majority(longest_hold).await;
        attempt.await_minority().await;
        attempt
    }

    async fn await_majority(&mut self, longest_hold: Duration) {
        let timeout = self.ballot.request.valid;
        let mut check_at = clock::now() + timeout;
        let mut holds_until = Moment::END;
        while self.votes.is_open() && !self.votes.tally.is_quorate() {
            let until = check_at.min(self.ballot.until);
            let call = |_, node| self.ballot.send(node);
            let tally = &mut self.votes.tally;
            let reply = self.round.next_with_retries(tally, timeout, until, call);
            if let Some((node, reply)) = reply.await {
                if reply.is_ok() {
                    holds_until = holds_until.min(clock::now() + longest_hold);
                }
                self.count(node, reply);
                continue;
            }
            if until == self.ballot.until {
                return;
            }
            let may_block_others = clock::now() >= holds_until && !self.quorum.is_healthy();
            if may_block_others || self.quorum.has_left(&self.ballot.request) {
                self.return_votes();
            }
            check_at = clock::now() + CHECK_INTERVAL;
        }
    }

    /// Waits a little for the other nodes, if they can still change the result.
    async fn await_minority(&mut self) {
        let timeout = self.ballot.request.valid;
        if self.votes.tally.is_quorate() {
            let until = last_chance(timeout).min(self.ballot.until);
            let works = |quorum: &Quorum, node: usize| !quorum.states.has_just_failed(node);
            while self.votes.is_open()
                && (self.round.awaited().iter()).any(|node| works(&self.quorum, *node))
                && let Some((node, reply)) = self.round.next_or_give_up(until).await
            {
                self.count(node, reply);
            }
        }
        // The others may have no data either.
        let until = (clock::now() + timeout / 4).min(self.ballot.until);
        while self.votes.may_be_new_quorum()
            && let Some((node, reply)) = self.round.next(until).await
        {
            self.count(node, reply);
        }
    }

    fn count(&mut self, node: usize, reply: Result<NodeReply, BackendError>) {
        if let Ok(reply) = reply {
            self.quorum.record_vote(node, reply, self.started);
        }
        self.votes.tally.forget_failure(node);
        self.votes.count(node, reply, clock::now());
    }

    /// Whether the attempt can no longer win (invariant 1 of [`attempt`](self)).
    pub(super) fn has_returned_votes(&self) -> bool {
        self.returned.is_some()
    }

    /// Whether a node may still execute the request.
    pub(super) fn is_in_doubt(&self) -> bool {
        !self.round.awaited().is_empty() || !self.votes.in_doubt.is_empty()
    }

    /// Spares slow nodes the cleanup of short votes that are about to expire anyway.
    pub(super) fn let_votes_expire(&mut self) {
        self.votes.to_clean.clone_from(&self.votes.in_doubt);
    }

    /// Sends one release to each node that may have voted. It doesn't pass through the cleaner,
    /// which may be waiting for older releases.
    fn return_votes(&mut self) {
        if self.returned.is_some() {
            return;
        }
        let request = &self.ballot.request;
        // Without a majority, a ticket that is first on one node would block those behind it.
        let leaves_queue = request.mode == Mode::Queue && !self.votes.tally.is_quorate();
        let vote = RemoveLock::WithToken(self.ballot.token);
        let releases: Vec<_> = (self.quorum.nodes.iter().enumerate())
            .filter_map(|(index, node)| {
                let may_have_voted =
                    self.votes.to_clean.contains(&index) || self.round.awaited().contains(&index);
                let leaves_queue = leaves_queue && self.votes.tally.has_refused(index);
                let place = if leaves_queue {
                    RemovePlace::Named(request.ticket_name())
                } else {
                    RemovePlace::No
                };
                let removal = self.ballot.to_removal(vote, place);
                (may_have_voted || leaves_queue).then(|| (index, node.clone(), removal))
            })
            .collect();
        let limits = (request.valid, Moment::ZERO);
        let (sender, receiver) = oneshot::channel();
        self.returned = Some(receiver);
        self.quorum.background.add(async move {
            let releases = releases.iter().map(async |(index, node, removal)| {
                let released = node.release(removal, None, limits);
                matches!(released.await, Ok(true)).then_some(*index)
            });
            let deleted = join_all(releases).await.into_iter().flatten().collect();
            // This fails if the watchdog's thread is ending.
            drop(sender.send(deleted));
        });
    }

    /// Returns the votes, and cleans up in the background.
    pub(super) fn lose(mut self) {
        self.return_votes();
        let is_full = self.votes.full_queue().is_some();
        let background = self.quorum.background.clone();
        if is_full {
            // The ticket may be in the queues of other nodes.
            (0..self.quorum.nodes.len()).for_each(|node| self.leave_queue(node));
        }
        background.add(async move {
            let until = last_chance(self.ballot.request.valid);
            while let Some((node, reply)) = self.round.next_or_give_up(until).await {
                self.count(node, reply);
                if is_full {
                    self.leave_queue(node);
                }
            }
            let deleted = match self.returned {
                Some(deleted) => deleted.await.unwrap_or_default(),
                None => Vec::new(),
            };
            // A node never grants a token twice, so a vote that was deleted stays away.
            for node in self.votes.to_clean {
                if !deleted.contains(&node) {
                    let is_in_doubt = self.votes.in_doubt.contains(&node);
                    self.quorum
                        .clean(node, self.ballot.to_leftover(is_in_doubt));
                }
            }
        });
    }

    /// Keeps the votes, and takes the ticket out of the queues in which it may still wait.
    pub(super) fn win(mut self) {
        let ticket = self.ballot.request.ticket;
        let token = self.ballot.token;
        let nodes = self.round.awaited().iter().chain(&self.votes.in_doubt);
        let unanswered = Unanswered {
            token,
            valid_until: self.ballot.until,
            nodes: nodes.copied().collect(),
        };
        // A ticket asks again if its confirmation was old. Nothing relies on that token any more.
        if let Some(old) = (self.quorum.late_votes).insert(ticket, unanswered, clock::now()) {
            self.quorum.clean_late_votes(&self.ballot, &old);
        }
        for node in 0..self.quorum.nodes.len() {
            if !self.votes.tally.has_accepted(node) && !self.round.awaited().contains(&node) {
                self.leave_queue(node);
            }
        }
        if self.round.awaited().is_empty() {
            return;
        }
        let background = self.quorum.background.clone();
        background.add(async move {
            let until = last_chance(self.ballot.request.valid);
            while let Some((node, reply)) = self.round.next_or_give_up(until).await {
                if !is_in_doubt(&reply) && !self.votes.in_doubt.contains(&node) {
                    self.quorum.late_votes.mark_answered(ticket, token, node);
                }
                if !matches!(reply, Ok(NodeReply::Held)) {
                    self.leave_queue(node);
                }
                self.count(node, reply);
            }
        });
    }

    fn leave_queue(&self, node: usize) {
        let request = &self.ballot.request;
        if request.mode == Mode::Queue {
            let place = RemovePlace::Named(request.ticket_name());
            let leftover = Leftover {
                removal: self.ballot.to_removal(RemoveLock::No, place),
                valid_until: Moment::ZERO,
                timeout: request.valid,
                // No lease ends a place, because our heartbeats keep all of our tickets there.
                lease: LONGEST_PRESENCE * 2,
            };
            self.quorum.clean(node, leftover);
        }
    }
}

impl Quorum {
    /// Whether the request's call no longer waits. Only the manager's own requests are patient, so
    /// it doesn't know the tickets of the others.
    pub(super) fn has_left(&self, request: &AcquireRequest) -> bool {
        let notifier = self.notifier.get();
        request.patience.valid_until.is_some()
            && notifier.is_some_and(|notifier| !notifier.waits(request.ticket))
    }

    /// Cleans the unanswered votes of a win that no function uses. `ballot` names the ticket.
    pub(super) fn clean_late_votes(&self, ballot: &Ballot, late: &Unanswered) {
        for node in &late.nodes {
            let mut leftover = ballot.to_leftover(true);
            leftover.removal.lock = RemoveLock::WithToken(late.token);
            leftover.valid_until = late.valid_until;
            self.clean(*node, leftover);
        }
    }
}
