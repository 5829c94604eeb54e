//! What all acquisitions of one manager share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::os::clock::Moment;
use crate::stored::LARGE_RESULT;
use crate::telemetry::Observer;

/// It is one value, so that each call only clones one `Arc`.
#[derive(Debug, Default)]
pub(crate) struct ManagerContext {
    pub(super) observer: Arc<Observer>,
    /// When the last large result arrived, in nanoseconds.
    last_large_result: AtomicU64,
}

impl ManagerContext {
    pub(crate) fn new(observer: Arc<Observer>) -> Self {
        Self {
            observer,
            last_large_result: AtomicU64::new(0),
        }
    }

    /// Records that a stored result of this many bytes has arrived.
    pub(super) fn record_result(&self, bytes: usize, now: Moment) {
        if bytes > LARGE_RESULT {
            self.last_large_result
                .store(now.as_nanos(), Ordering::Relaxed);
        }
    }

    /// When the last result arrived that was large enough to delay other replies.
    pub(super) fn last_large_result(&self) -> Moment {
        Moment::from_nanos(self.last_large_result.load(Ordering::Relaxed))
    }
}
