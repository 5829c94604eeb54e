//! Renews leases on all nodes, and finds those that lack a held lock.

use std::sync::Arc;
use std::time::Duration;

use super::Quorum;
use super::copies::Win;
use super::tally::{Tally, Verdict, majority};
use crate::backend::redis::Node;
use crate::backend::{Backend, RenewRequest, Renewed, Replies};
use crate::os::clock;

/// One renewal so far.
#[derive(Default)]
struct Progress {
    /// The nodes that lack the lock, and haven't been given a copy.
    lacking: Vec<usize>,
    /// The first node that has renewed the lock, which is probably the nearest.
    fastest: Option<usize>,
    win: Option<Win>,
}

impl Quorum {
    pub(super) async fn renew(
        self: &Arc<Self>,
        batch: Vec<RenewRequest>,
        replies: Replies<Renewed>,
    ) {
        let send = |node: Node, replies| node.backend.renew(batch.clone(), replies);
        let read = |request: usize, (node, reply), tally: &mut Tally, progress: &mut Progress| {
            // too many nodes refused, so the others don't matter
            let is_lost =
                |tally: &Tally| tally.refusals() > self.nodes.len() - majority(self.nodes.len());
            let renew = batch.get(request)?;
            if let Some(win) = progress.win {
                // A far node always replies after the majority.
                if matches!(reply, Ok(Renewed::Lost)) {
                    self.copy(renew, node, win);
                }
                return None;
            }
            if tally.verdict() == Verdict::Failed && is_lost(tally) {
                return None;
            }
            tally.forget_failure(node);
            match reply {
                Ok(Renewed::Renewed) => {
                    tally.yes(node);
                    progress.fastest.get_or_insert(node);
                }
                Ok(Renewed::Lost) => {
                    tally.no(node, Duration::ZERO);
                    progress.lacking.push(node);
                }
                Err(error) => tally.failed(node, error),
            }
            match tally.verdict() {
                Verdict::Open => None,
                Verdict::Won => {
                    let win = *progress.win.insert(Win {
                        at: clock::now(),
                        witness: progress.fastest.unwrap_or(node),
                    });
                    for node in progress.lacking.drain(..) {
                        self.copy(renew, node, win);
                    }
                    Some(Ok(Renewed::Renewed))
                }
                Verdict::Failed if is_lost(tally) => Some(Ok(Renewed::Lost)),
                Verdict::Failed => Some(Err(self.no_quorum(tally))),
            }
        };
        self.batch(batch.len(), replies, send, read).await;
    }
}
