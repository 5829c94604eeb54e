//! Knows whether a node works, and emits an event when that changes.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::backend::BackendError;
use crate::backend::redis::NodeReply;
use crate::telemetry::{self, Event};

/// The state of one node, from its latest replies.
#[derive(Default)]
pub(super) struct Watch {
    fails: AtomicBool,
    /// Whether the node doesn't count, because it has lost its data.
    is_left_out: AtomicBool,
}

impl Watch {
    /// Whether the node has granted a lock since it last failed or didn't count.
    pub(super) fn works(&self) -> bool {
        !self.fails.load(Ordering::Relaxed) && !self.is_left_out.load(Ordering::Relaxed)
    }

    /// Records a failed request.
    pub(super) fn failed(&self, address: &str, error: &BackendError) {
        if !self.fails.swap(true, Ordering::Relaxed) {
            let failure = Some(error);
            telemetry::emit(&Event::Node { address, failure });
        }
    }

    /// Records a vote. A refusal proves nothing, because a node that can't write or doesn't count
    /// refuses too.
    pub(super) fn record_vote(&self, address: &str, reply: NodeReply) {
        match reply {
            NodeReply::Held => {
                self.is_left_out.store(false, Ordering::Relaxed);
                if self.fails.swap(false, Ordering::Relaxed) {
                    let failure = None;
                    telemetry::emit(&Event::Node { address, failure });
                }
            }
            NodeReply::Empty { .. } => self.is_left_out.store(true, Ordering::Relaxed),
            NodeReply::Old { .. } | NodeReply::Taken { .. } | NodeReply::Full { .. } => {}
        }
    }
}
