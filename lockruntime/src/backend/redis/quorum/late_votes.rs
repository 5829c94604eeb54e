//! Remembers the nodes that haven't answered a winning attempt.
//!
//! Such a node can still execute the vote after the release, if the release takes another
//! connection, and would then keep the lock for a whole lease. The cleaner can't look for that vote
//! before the call has left, because renewals rely on it. So the release takes this record over.

use std::collections::HashMap;
use std::sync::Mutex;

use crate::os::clock::Moment;
use crate::os::mutex::lock;
use crate::token::{FencingToken, OwnerToken};

/// The votes of one attempt that have no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Unanswered {
    pub(super) token: FencingToken,
    /// Until when a node may execute them.
    pub(super) valid_until: Moment,
    pub(super) nodes: Vec<usize>,
}

impl Unanswered {
    pub(super) fn has(&self, node: usize) -> bool {
        self.nodes.contains(&node)
    }
}

#[derive(Default)]
pub(super) struct LateVotes(Mutex<HashMap<OwnerToken, Unanswered>>);

impl LateVotes {
    /// Records a ticket's latest win. Returns the record of an earlier one.
    pub(super) fn insert(
        &self,
        ticket: OwnerToken,
        votes: Unanswered,
        now: Moment,
    ) -> Option<Unanswered> {
        let mut tickets = lock(&self.0);
        // A ticket that is never released would otherwise stay forever.
        if tickets.len() == tickets.capacity() {
            tickets.retain(|_, votes| votes.valid_until > now);
            let length = tickets.len();
            tickets.reserve(length);
        }
        tickets.insert(ticket, votes)
    }

    /// Records that a node has answered the vote with this token.
    pub(super) fn mark_answered(&self, ticket: OwnerToken, token: FencingToken, node: usize) {
        if let Some(votes) = lock(&self.0).get_mut(&ticket)
            && votes.token == token
        {
            votes.nodes.retain(|other| *other != node);
        }
    }

    pub(super) fn get(&self, ticket: OwnerToken) -> Option<Unanswered> {
        lock(&self.0).get(&ticket).cloned()
    }

    pub(super) fn take(&self, ticket: OwnerToken) -> Option<Unanswered> {
        lock(&self.0).remove(&ticket)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn ticket(number: u64) -> OwnerToken {
        OwnerToken::parse(&format!("{number:032x}")).unwrap()
    }

    fn unanswered(token: u64, valid_until: Moment, nodes: &[usize]) -> Unanswered {
        Unanswered {
            token: FencingToken::new(token),
            valid_until,
            nodes: nodes.to_vec(),
        }
    }

    #[test]
    fn an_answer_only_settles_its_own_attempt() {
        let late = LateVotes::default();
        late.insert(ticket(1), unanswered(2, Moment::END, &[3, 4]), Moment::ZERO);
        late.mark_answered(ticket(1), FencingToken::new(1), 3);
        late.mark_answered(ticket(1), FencingToken::new(2), 4);
        assert_eq!(late.take(ticket(1)), Some(unanswered(2, Moment::END, &[3])));
        assert_eq!(late.take(ticket(1)), None);
    }

    #[test]
    fn tickets_that_are_never_released_do_not_pile_up() {
        let late = LateVotes::default();
        let at = |second| Moment::ZERO + Duration::from_secs(second);
        for second in 1..1_000 {
            let votes = unanswered(second, at(second + 5), &[0]);
            late.insert(ticket(second), votes, at(second));
        }
        assert!(lock(&late.0).len() < 50);
        assert!(late.take(ticket(995)).is_some(), "it is still valid");
    }
}
