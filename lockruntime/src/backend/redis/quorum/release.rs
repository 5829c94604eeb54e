//! Releases a lock, or withdraws a ticket, on all nodes.
//!
//! The call has left by now and its ticket is never used again, so a cleanup may name the whole
//! ticket (rule S3 of [`quorum`](super)).

use std::sync::Arc;
use std::time::Duration;

use super::cleaner::Leftover;
use super::late_votes::Unanswered;
use super::round::{Round, last_chance};
use super::tally::{Tally, Verdict};
use super::{LONGEST_LEASE, Quorum};
use crate::backend::redis::{Node, Removal, RemoveLock, RemovePlace};
use crate::backend::{BackendError, Released};
use crate::os::clock::{self, Moment};

/// A release or a withdrawal.
pub(super) struct Release {
    pub(super) removal: Removal,
    /// For how long the key stays locked, because of `min_hold`.
    pub(super) keep: Option<Duration>,
    pub(super) timeout: Duration,
    /// Until when the replies of a majority are awaited.
    pub(super) reply_by: Moment,
}

impl Quorum {
    pub(super) async fn release(
        self: &Arc<Self>,
        release: Release,
    ) -> Result<Released, BackendError> {
        let timeout = self.min_wait().raise(release.timeout);
        let until = release.reply_by.max(clock::now() + timeout);
        let keep = release.keep;
        let late = self.late_votes.get(release.removal.ticket);
        let call = |index: usize, node: Node| {
            let mut removal = release.removal.clone();
            // With the token, a node's `true` proves that the late vote has arrived and is gone.
            if let Some(late) = late.as_ref().filter(|late| late.has(index)) {
                removal.lock = RemoveLock::WithToken(late.token);
            }
            async move { node.release(&removal, keep, (timeout, until)).await }
        };
        let mut round = Round::new(self, call);
        let mut tally = Tally::new(self.nodes.len());
        let mut replies = Vec::with_capacity(self.nodes.len());
        while tally.verdict() == Verdict::Open
            && let Some((node, reply)) = round
                .next_with_retries(&mut tally, timeout, until, call)
                .await
        {
            replies.extend(tally.count(node, reply).map(|was_ours| (node, was_ours)));
        }
        let was_ours = replies.iter().any(|(_, was_ours)| *was_ours);
        let quorum = Arc::clone(self);
        self.background.add(async move {
            let until = last_chance(timeout);
            while let Some((node, reply)) = round.next_or_give_up(until).await {
                replies.extend(reply.ok().map(|was_ours| (node, was_ours)));
            }
            // With `min_hold`, another release follows at its end.
            if keep.is_none() {
                quorum.clean_after(&release, late.as_ref(), &replies);
            }
        });
        if tally.verdict() != Verdict::Won {
            return Err(self.no_quorum(&tally));
        }
        Ok(match (was_ours, keep) {
            (true, Some(_)) => Released::Kept,
            (true, None) => Released::Free,
            (false, _) => Released::NotHeld,
        })
    }

    /// Releases again where the ticket may still have something. `late` has the votes that were
    /// unanswered when the release began, and `replies` whether each node had the lock.
    fn clean_after(&self, release: &Release, late: Option<&Unanswered>, replies: &[(usize, bool)]) {
        let unanswered = self.late_votes.take(release.removal.ticket);
        for node in 0..self.nodes.len() {
            let may_have_overtaken = late.is_some_and(|late| late.has(node));
            let is_clean = replies.contains(&(node, true))
                || replies.contains(&(node, false)) && !may_have_overtaken;
            if is_clean {
                continue;
            }
            let in_doubt = unanswered.as_ref().filter(|votes| votes.has(node));
            let mut removal = release.removal.clone();
            // A late request that finds the lock taken puts its ticket into the queue instead.
            if in_doubt.is_some() && removal.place == RemovePlace::No {
                removal.place = RemovePlace::IfFirst;
            }
            let leftover = Leftover {
                removal,
                valid_until: in_doubt.map_or(Moment::ZERO, |votes| votes.valid_until),
                timeout: release.timeout,
                lease: LONGEST_LEASE,
            };
            self.clean(node, leftover);
        }
    }
}
