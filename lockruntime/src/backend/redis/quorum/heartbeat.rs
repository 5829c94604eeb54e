//! Sends heartbeats to all nodes, and wakes a waiter if the lock is free.
//!
//! The queues of the nodes can differ. Requests get lost, a failed attempt takes its ticket out of some queues, and two requests of one
//! ticket can have different arrival numbers. So each node's reply names its first ticket, and late replies count too.
//!
//! | the replies show | then |
//! |---|---|
//! | on a majority, the first number is greater than a ticket's number | the ticket joins the queues again, like on a single Redis |
//! | the lock is free on a majority | the first tickets try to acquire it, see [`should_try`] |
//! | a node's first ticket is ours, but its call no longer waits | the ticket is removed there; our heartbeats would keep it alive forever |
//!
//! A failed attempt adds its ticket to the queues of the nodes that refused the lock, and removes it from the others. Other tickets are
//! then first there. All this only decides who tries next. It can't give the lock to two tickets.

use std::sync::Arc;

use super::Quorum;
use super::cleaner::Leftover;
use super::tally::{Tally, Verdict, majority};
use crate::backend::redis::{Node, Removal, RemoveLock, RemovePlace};
use crate::backend::{Backend, HeartbeatReply, HeartbeatRequest, Replies};
use crate::os::clock::Moment;
use crate::os::identity;
use crate::token::OwnerToken;

/// One heartbeat so far.
#[derive(Default)]
struct Progress {
    replies: Vec<HeartbeatReply>,
    woken: Vec<OwnerToken>,
    /// The latest report to the manager: `first`, `more`, and whether the lock may be free before the next heartbeat.
    reported: Option<(Option<u64>, bool, bool)>,
}

impl Quorum {
    pub(super) async fn heartbeat(
        self: &Arc<Self>,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) {
        let majority = majority(self.nodes.len());
        let wakes_all = identity::spread() < 0.5;
        let send = |node: Node, replies| node.backend.heartbeat(batch.clone(), replies);
        let read = |request: usize, (node, reply), tally: &mut Tally, progress: &mut Progress| {
            let was_open = tally.verdict() == Verdict::Open;
            let (request, notifier) = (batch.get(request)?, self.notifier.get()?);
            let is_ours = |ticket: &OwnerToken| ticket.process() == request.process;
            let Some(mut reply) = tally.count::<HeartbeatReply>(node, reply) else {
                let has_failed = was_open && tally.verdict() == Verdict::Failed;
                return has_failed.then(|| Err(self.no_quorum(tally)));
            };
            let has_ended = |ticket: &mut _| is_ours(ticket) && !notifier.waits(*ticket);
            if let Some(ticket) = reply.first_ticket.take_if(has_ended) {
                self.clean(node, first_in_queue(request, ticket));
                // the next ticket may have ended too, and the lock is unused meanwhile
                reply.more = reply.left.is_zero();
            }
            progress.replies.push(reply);
            let combined = combine(&progress.replies, majority)?;
            if combined.left.is_zero() {
                for ticket in should_try(&progress.replies, majority, wakes_all).filter(is_ours) {
                    if !progress.woken.contains(&ticket) {
                        progress.woken.push(ticket);
                        notifier.try_now(ticket);
                    }
                }
            }
            let is_free_soon = combined.left < request.timeout;
            let news = (combined.first, combined.more, is_free_soon);
            (progress.reported.replace(news) != Some(news)).then_some(Ok(combined))
        };
        self.batch(batch.len(), replies, send, read).await;
    }
}

/// Makes the cleaner remove a ticket from the front of the queue. If it holds the lock, it keeps it.
fn first_in_queue(request: &HeartbeatRequest, ticket: OwnerToken) -> Leftover {
    Leftover {
        removal: Removal {
            record: Arc::clone(&request.record),
            ticket,
            lock: RemoveLock::No,
            place: RemovePlace::IfFirst,
        },
        valid_until: Moment::ZERO,
        timeout: request.timeout,
        // the next heartbeat tries again
        lease: request.timeout,
    }
}

/// What is true on a majority: all numbers below `first` have left the queue, and the lock is free after `left`. `None` if there are too
/// few replies.
fn combine(replies: &[HeartbeatReply], majority: usize) -> Option<HeartbeatReply> {
    let first_of = |reply: &HeartbeatReply| reply.first.unwrap_or(u64::MAX);
    let mut firsts: Vec<_> = replies.iter().map(first_of).collect();
    firsts.sort_unstable_by(|a, b| b.cmp(a));
    let first = Some(*firsts.get(majority - 1)?).filter(|first| *first < u64::MAX);
    let mut left: Vec<_> = replies.iter().map(|reply| reply.left).collect();
    left.sort_unstable();
    let more = replies.iter().any(|reply| reply.more);
    Some(HeartbeatReply::new(first, *left.get(majority - 1)?, more))
}

/// The tickets that should try to acquire a free lock: the earliest one, and one that is first on a majority. Only nodes on which the
/// lock is free count.
///
/// With `wakes_all`, the first tickets of all these nodes try, because the earliest one may be cut off from most nodes. That is only set for a
/// random half of the heartbeats. Otherwise two tickets could split the votes again and again.
fn should_try(
    replies: &[HeartbeatReply],
    majority: usize,
    wakes_all: bool,
) -> impl Iterator<Item = OwnerToken> {
    let free = || replies.iter().filter(|reply| reply.left.is_zero());
    let firsts = move || free().filter_map(|reply| reply.first.zip(reply.first_ticket));
    let earliest = firsts().min();
    firsts().filter_map(move |(number, ticket)| {
        let nodes = firsts().filter(|(_, other)| *other == ticket).count();
        (wakes_all || nodes >= majority || earliest == Some((number, ticket))).then_some(ticket)
    })
}
