//! Renews leases on all nodes, and stores a held lock on those that lack it.

use std::sync::Arc;
use std::time::Duration;

use super::tally::{Tally, Verdict, majority};
use super::{FORGETS, Quorum};
use crate::backend::redis::Node;
use crate::backend::{AcquireRequest, Backend, Holder, Patience, RenewRequest, Renewed, Replies};
use crate::clock::{self, Moment};
use crate::options::{Mode, Sharing};

impl Quorum {
    pub(super) async fn renew(
        self: &Arc<Self>,
        batch: Vec<RenewRequest>,
        replies: Replies<Renewed>,
    ) {
        let sent = clock::now();
        let send = |node: Node, replies| node.backend.renew(batch.clone(), replies);
        let read = |request: usize, (node, reply), tally: &mut Tally, free: &mut Vec<usize>| {
            // too many nodes refused, so the others don't matter
            let is_lost =
                |tally: &Tally| tally.refusals() > self.nodes.len() - majority(self.nodes.len());
            let renew = batch.get(request)?;
            let verdict = tally.verdict();
            // A far node always replies after the majority.
            if verdict == Verdict::Won
                && matches!(reply, Ok(Renewed::Lost))
                && clock::now() < sent + renew.timeout
            {
                self.take_along(renew, node, tally);
            }
            if verdict == Verdict::Won || verdict == Verdict::Failed && is_lost(tally) {
                return None;
            }
            tally.forget_failure(node);
            match reply {
                Ok(Renewed::Renewed) => tally.yes(node),
                Ok(Renewed::Lost) => {
                    tally.no(node, Duration::ZERO);
                    free.push(node);
                }
                Err(error) => tally.failed(node, error),
            }
            match tally.verdict() {
                Verdict::Open => None,
                Verdict::Won => {
                    for node in free.drain(..) {
                        self.take_along(renew, node, tally);
                    }
                    Some(Ok(Renewed::Renewed))
                }
                Verdict::Failed if is_lost(tally) => Some(Ok(Renewed::Lost)),
                Verdict::Failed => Some(Err(self.no_quorum(tally))),
            }
        };
        self.batch(batch.len(), replies, send, read).await;
    }

    /// Also stores the lock on a node that doesn't have it, for a ticket that has it on the majority
    /// in `tally`. Then it survives more failures, such as the restart of each node in turn.
    fn take_along(&self, renew: &RenewRequest, node: usize, tally: &Tally) {
        let mut nodes = self.nodes.iter().enumerate();
        let witness = nodes.find(|(index, _)| tally.has_accepted(*index));
        let Some(((_, witness), node)) = witness.zip(self.nodes.get(node)) else {
            return;
        };
        let witness = witness.clone();
        let node = node.clone();
        let request = AcquireRequest {
            record: Arc::clone(&renew.record),
            ticket: renew.ticket,
            mode: Mode::Reject,
            sharing: Sharing::Alone,
            once: false,
            waited_as: None,
            mark: None,
            max_waiters: None,
            // a short lease: if the lock is released meanwhile, this node keeps it for at most this time
            lease: renew.lease.min(renew.timeout * 4),
            presence_timeout: Duration::ZERO,
            valid: renew.timeout,
            channel: "".into(),
            holder: Holder::default(),
            patience: Patience::default(),
        };
        let token = renew.token;
        let lease = renew.lease;
        self.background.add(async move {
            let extend = async |node: &Node, lease| {
                let extended = node.extend(&request, token, lease, Moment::ZERO).await;
                extended.unwrap_or(false)
            };
            // The witness shows whether the lock has been released: first to avoid a needless
            // copy, and then in case a release has overtaken the copy. Only then does that get the
            // whole lease, which it needs to last until the next renewal.
            if extend(&witness, Duration::ZERO).await
                && matches!(node.keep(&request, token, FORGETS).await, Ok(true))
                && extend(&witness, Duration::ZERO).await
            {
                extend(&node, lease).await;
            }
        });
    }
}
