//! One request to all nodes at the same time.

use futures_util::stream::{FuturesUnordered, StreamExt};

use super::IndexedReply;
use crate::backend::BoxFuture;
use crate::clock::{self, Moment};

/// The pending replies, each with its node.
pub(super) struct Round<T>(FuturesUnordered<BoxFuture<IndexedReply<T>>>);

impl<T: Send + 'static> Round<T> {
    pub(super) fn new(calls: impl Iterator<Item = BoxFuture<IndexedReply<T>>>) -> Self {
        Self(calls.collect())
    }

    /// The next reply. `None` if all nodes have replied, or none replies before `until`.
    pub(super) async fn next(&mut self, until: Moment) -> Option<IndexedReply<T>> {
        clock::within(until.since(clock::now()), self.0.next())
            .await
            .flatten()
    }

    /// The next reply, without a time limit: each request has its own.
    pub(super) async fn rest(&mut self) -> Option<IndexedReply<T>> {
        self.0.next().await
    }
}
