//! The requests of operators: combines the replies of the nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::round::Round;
use super::tally::{Tally, majority};
use super::{Quorum, SNAPSHOT};
use crate::backend::{
    Backend, BackendError, Held, Listed, Listing, LockState, Snapshot, WaitingTicket,
};
use crate::os::clock::{self, Moment};

/// How long listing all locks of all nodes may take.
pub(super) const LIST: Duration = Duration::from_secs(10);

impl Quorum {
    /// Waits for the replies of all nodes. An error if less than a majority replies.
    async fn collect<T: Send + 'static>(
        &self,
        mut round: Round<T>,
        until: Moment,
    ) -> Result<Vec<T>, BackendError> {
        let mut tally = Tally::new(self.nodes.len());
        let mut replies = Vec::new();
        while let Some((node, reply)) = round.next(until).await {
            replies.extend(tally.count(node, reply));
        }
        if tally.is_quorate() {
            Ok(replies)
        } else {
            Err(self.no_quorum(&tally))
        }
    }

    /// Lists the locks that are held on a majority, and those that somebody waits for. If only a minority reports a holder, nobody holds
    /// the lock: a request is still running, or has left something behind.
    pub(super) async fn list(
        self: &Arc<Self>,
        listing: &Listing,
    ) -> Result<Vec<Listed>, BackendError> {
        let until = clock::now() + LIST + self.min_wait().0;
        let round = Round::new(self, |_, node| node.backend.list(listing.clone()));
        let inventories = self.collect(round, until).await?;
        let mut locks: BTreeMap<String, Vec<Listed>> = BTreeMap::new();
        // a single server has no gaps
        for lock in inventories.into_iter().flat_map(|found| found.locks) {
            locks.entry(lock.key.clone()).or_default().push(lock);
        }
        let needed = majority(self.nodes.len());
        Ok(locks
            .into_values()
            .filter_map(|seen| together(seen, needed))
            .collect())
    }

    pub(super) async fn snapshot(
        self: &Arc<Self>,
        record: String,
    ) -> Result<Snapshot, BackendError> {
        let until = clock::now() + SNAPSHOT + self.min_wait().0;
        let round = Round::new(self, |_, node| node.backend.snapshot(&record));
        let seen = self.collect(round, until).await?;
        let owner = |snapshot: &Snapshot| Some(snapshot.held.as_ref()?.owner);
        let held = seen.iter().find(|snapshot| {
            let same = seen.iter().filter(|other| owner(other) == owner(snapshot));
            owner(snapshot).is_some() && same.count() >= majority(self.nodes.len())
        });
        let held = held.and_then(|snapshot| snapshot.held.clone());
        let tickets = seen.into_iter().flat_map(|snapshot| snapshot.waiting);
        Ok(Snapshot {
            held,
            waiting: common_queue(tickets, majority(self.nodes.len())),
            ..Snapshot::default()
        })
    }
}

/// The tickets that enough nodes have, in the order of arrival. Only those keep others out, and no single node needs to have them all.
fn common_queue(all: impl Iterator<Item = WaitingTicket>, needed: usize) -> Vec<WaitingTicket> {
    let mut copies: BTreeMap<String, Vec<WaitingTicket>> = BTreeMap::new();
    for ticket in all {
        copies.entry(ticket.name.clone()).or_default().push(ticket);
    }
    let common = copies.into_values().filter_map(|mut copies| {
        copies.sort_by_key(|ticket| ticket.number);
        copies.into_iter().nth(needed - 1)
    });
    let mut queue: Vec<_> = common.collect();
    queue.sort_by_key(|ticket| ticket.number);
    queue
}

/// Combines the nodes' entries for one lock.
fn together(seen: Vec<Listed>, needed: usize) -> Option<Listed> {
    let owner = |lock: &Listed| match &lock.state {
        LockState::Held(Held { owner, .. }) => Some(*owner),
        LockState::Free | LockState::Broken { .. } => None,
    };
    let is_broken = |lock: &&Listed| matches!(lock.state, LockState::Broken { .. });
    let held = seen.iter().find(|lock| {
        let same = seen.iter().filter(|other| owner(other) == owner(lock));
        owner(lock).is_some() && same.count() >= needed
    });
    let decided = held.or_else(|| seen.iter().find(is_broken));
    let mut state = decided.map_or(LockState::Free, |lock| lock.state.clone());
    if let LockState::Broken { what, .. } = &mut state {
        let count = seen.iter().filter(is_broken).count();
        *what = format!("on {count} of the masters, {what}");
    }
    let queue = seen.into_iter().max_by_key(|lock| lock.waiting)?;
    (state != LockState::Free || queue.waiting > 0).then_some(Listed { state, ..queue })
}
