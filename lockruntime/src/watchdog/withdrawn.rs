//! The tickets of finished calls that may still be in a queue.
//!
//! The heartbeats for a manager's other waiters keep such a ticket alive, so it can get the lock,
//! and the manager then has to release it. A ticket's prefix doesn't prove that it is ours, because
//! clones of a snapshot share their manager's id. So we only release the tickets in this set.

use std::collections::{HashSet, VecDeque};
use std::hash::BuildHasherDefault;

use crate::token::{OwnerToken, SecondHalf};

/// If an older ticket gets the lock, its key stays locked for one lease.
const MOST_TICKETS: usize = 65_536;

#[derive(Default)]
pub(super) struct WithdrawnTickets {
    tickets: HashSet<OwnerToken, BuildHasherDefault<SecondHalf>>,
    oldest_first: VecDeque<OwnerToken>,
}

impl WithdrawnTickets {
    pub(super) fn insert(&mut self, ticket: OwnerToken) {
        if !self.tickets.insert(ticket) {
            return;
        }
        if self.oldest_first.len() == MOST_TICKETS
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.tickets.remove(&oldest);
        }
        self.oldest_first.push_back(ticket);
    }

    pub(super) fn contains(&self, ticket: OwnerToken) -> bool {
        self.tickets.contains(&ticket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::token::ProcessId;

    #[test]
    fn a_full_set_has_the_newest_tickets_and_no_others() {
        let process = ProcessId::random();
        let ticket = |number| OwnerToken::counted(process, number);
        let mut withdrawn = WithdrawnTickets::default();
        for number in 0..65_546 {
            // An adopted ticket is withdrawn a second time, which must not push another one out.
            withdrawn.insert(ticket(number));
            withdrawn.insert(ticket(number));
        }
        let known = (0..70_000).filter(|number| withdrawn.contains(ticket(*number)));
        assert!(known.eq(10..65_546));
    }
}
