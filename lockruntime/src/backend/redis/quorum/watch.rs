//! Emits an event when a node fails, and when it works again.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::backend::BackendError;
use crate::telemetry::{self, Event};

/// The state of one node, from its latest replies.
#[derive(Default)]
pub(super) struct Watch {
    fails: AtomicBool,
}

impl Watch {
    /// Records a failed request.
    pub(super) fn failed(&self, address: &str, error: &BackendError) {
        if !self.fails.swap(true, Ordering::Relaxed) {
            let failure = Some(error);
            telemetry::emit(&Event::Node { address, failure });
        }
    }

    /// Records a successful write. A node that can only be read doesn't count as working.
    pub(super) fn wrote(&self, address: &str) {
        if self.fails.swap(false, Ordering::Relaxed) {
            let failure = None;
            telemetry::emit(&Event::Node { address, failure });
        }
    }
}
