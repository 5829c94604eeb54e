//! The first calls on a quorum.
//!
//! A new quorum looks like one whose nodes have all just lost their data. The first request to a node starts its time without data, so a
//! process that has never seen a node with data takes care that a slow start isn't taken for a loss:
//!
//! - It sends no request before it is connected to a majority.
//! - It doesn't count the time since its own first request to a node, up to [`SLOWEST_START`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::round::Round;
use super::tally::{Tally, Verdict, majority};
use super::{FORGETS, Quorum};
use crate::backend::redis::Node;
use crate::backend::{AcquireRequest, BackendError};
use crate::os::clock::{self, Moment};

/// A node that has been without data for less than this may be one of a new quorum.
pub(super) const JUST_STARTED: Duration = Duration::from_secs(1);
const SLOWEST_START: Duration = Duration::from_secs(10);

impl Quorum {
    /// Waits until a majority is connected.
    pub(super) async fn connect(
        self: &Arc<Self>,
        timeout: Duration,
        until: Moment,
    ) -> Result<(), BackendError> {
        // longer than the round, because a node that is only slow must not look like a wrong address
        let limit = until.since(clock::now()) * 2;
        let call = |index, node: Node| {
            let quorum = Arc::clone(self);
            async move {
                node.connected(limit).await?;
                quorum.asked_for(index);
                Ok(())
            }
        };
        let mut round = Round::new(self, call);
        let mut tally = Tally::new(self.nodes.len());
        while tally.verdict() == Verdict::Open
            && let Some((node, reply)) = round
                .next_with_retries(&mut tally, timeout, until, call)
                .await
        {
            tally.count(node, reply);
        }
        if tally.verdict() != Verdict::Won {
            let awaited = self.nodes.iter().find_map(Node::awaits_credentials);
            return Err(awaited.unwrap_or_else(|| self.no_quorum(&tally)));
        }
        // the others may be connected too, and get their first request now
        for node in 0..self.nodes.len() {
            self.asked_for(node);
        }
        Ok(())
    }

    /// For how long this node may have been without data if the quorum is new. After a restart its time begins a second before this
    /// process can have asked it, so it is never young enough.
    pub(super) fn young(&self, node: usize) -> Duration {
        if self.has_seen_data.load(Ordering::Relaxed) {
            return JUST_STARTED;
        }
        (self.asked_for(node) + JUST_STARTED / 2).clamp(JUST_STARTED, SLOWEST_START)
    }

    /// Marks the nodes as those of a new quorum. The requests go on after `until`.
    pub(super) async fn establish(self: &Arc<Self>, request: &AcquireRequest, until: Moment) {
        let timeout = request.valid.max(JUST_STARTED);
        let mut round = Round::new(self, |index, node| {
            let (record, young) = (Arc::clone(&request.record), self.young(index));
            let quorum = Arc::clone(self);
            async move {
                if node.establish(&record, (young, FORGETS), timeout).await? {
                    quorum.record_counting(index);
                }
                Ok(())
            }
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
