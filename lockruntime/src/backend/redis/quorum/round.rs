//! One request to all nodes at the same time.
//!
//! A slow node is not a dead one (rule 1 of `backend/patience.rs`):
//!
//! 1. **Until a majority has replied, late replies are awaited**, and their requests aren't
//!    repeated. Only a node whose request has failed is asked again, because it may have recovered.
//! 2. **After that, the other nodes get one more timeout**, so that requests to a silent minority
//!    don't pile up. A node that misses it counts as failing.
//!
//! Dropping a round drops its requests, but a node may still execute them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};

use super::tally::Tally;
use super::{IndexedReply, Quorum};
use crate::backend::redis::Node;
use crate::backend::{BackendError, BackendErrorKind, BoxFuture};
use crate::os::clock::{self, Moment};

/// A request is given up this long after its timeout, so that its connection learns that the reply
/// is late, and measures the round trip.
const GRACE: Duration = Duration::from_millis(10);

/// The pending replies, each with its node.
pub(super) struct Round<T> {
    quorum: Arc<Quorum>,
    pending: FuturesUnordered<BoxFuture<IndexedReply<T>>>,
    /// The nodes of `pending`.
    awaited: Vec<usize>,
    /// When the nodes were last asked.
    asked: Moment,
}

/// When the stragglers of a round that is decided now are given up (rule 2 of [`round`](self)).
pub(super) fn last_chance(timeout: Duration) -> Moment {
    clock::now() + timeout + GRACE
}

impl<T: Send + 'static> Round<T> {
    /// Calls all nodes. `call` gets each node with its index.
    pub(super) fn new<F>(quorum: &Arc<Quorum>, call: impl Fn(usize, Node) -> F) -> Self
    where
        F: Future<Output = Result<T, BackendError>> + Send + 'static,
    {
        let mut round = Self {
            quorum: Arc::clone(quorum),
            pending: FuturesUnordered::new(),
            awaited: Vec::with_capacity(quorum.nodes.len()),
            asked: Moment::ZERO,
        };
        round.ask(0..quorum.nodes.len(), call);
        round
    }

    fn ask<F>(&mut self, nodes: impl Iterator<Item = usize>, call: impl Fn(usize, Node) -> F)
    where
        F: Future<Output = Result<T, BackendError>> + Send + 'static,
    {
        self.asked = clock::now();
        for index in nodes {
            if let Some(node) = self.quorum.nodes.get(index)
                && !self.awaited.contains(&index)
            {
                self.awaited.push(index);
                let reply = call(index, node.clone());
                self.pending
                    .push(Box::pin(async move { (index, reply.await) }));
            }
        }
    }

    /// The nodes that haven't replied yet.
    pub(super) fn awaited(&self) -> &[usize] {
        &self.awaited
    }

    /// The next reply, without a time limit: each request has its own.
    pub(super) async fn rest(&mut self) -> Option<IndexedReply<T>> {
        let (node, reply) = self.pending.next().await?;
        self.awaited.retain(|other| *other != node);
        self.quorum.request_ended(node, reply.as_ref().err());
        Some((node, reply))
    }

    /// The next reply. `None` if all nodes have replied, or none replies before `until`.
    pub(super) async fn next(&mut self, until: Moment) -> Option<IndexedReply<T>> {
        clock::within(until.since(clock::now()), self.rest())
            .await
            .flatten()
    }

    /// Like [`next`](Self::next), but asks the nodes that have failed in `tally` again after each
    /// `timeout` (rule 1 of [`round`](self)). A reply removes its node's earlier failure.
    pub(super) async fn next_with_retries<F>(
        &mut self,
        tally: &mut Tally,
        timeout: Duration,
        until: Moment,
        call: impl Fn(usize, Node) -> F,
    ) -> Option<IndexedReply<T>>
    where
        F: Future<Output = Result<T, BackendError>> + Send + 'static,
    {
        loop {
            let retry_at = self.asked + timeout;
            if let Some((node, reply)) = self.next(retry_at.min(until)).await {
                tally.forget_failure(node);
                return Some((node, reply));
            }
            if self.awaited.is_empty() || retry_at >= until {
                return None;
            }
            self.ask(tally.failures(), &call);
        }
    }

    /// Like [`next`](Self::next), but from `until` on it gives up the other requests, and returns a
    /// timeout for each of them (rule 2 of [`round`](self)).
    pub(super) async fn next_or_give_up(&mut self, until: Moment) -> Option<IndexedReply<T>> {
        if let Some(reply) = self.next(until).await {
            return Some(reply);
        }
        self.pending.clear();
        let node = self.awaited.pop()?;
        let message = "this master didn't reply in time";
        let error = BackendError::new(BackendErrorKind::Timeout, message);
        self.quorum.request_ended(node, Some(&error));
        Some((node, Err(error)))
    }

    /// Lets the other requests finish in the background, until `until`.
    pub(super) fn finish(mut self, until: Moment) {
        if !self.awaited.is_empty() {
            let background = self.quorum.background.clone();
            background.add(async move { while self.next_or_give_up(until).await.is_some() {} });
        }
    }
}
