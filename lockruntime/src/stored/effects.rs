//! Counts the effects of one attempt.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// The bit that says that the function has finished. The other bits count its effects.
const CLOSED: u64 = 1 << 63;

/// The effects that a function has started and not taken back.
///
/// A spawned task can start one while the function returns. One atomic value decides that race, so
/// the effect either counts for this function, or its task learns that it came too late.
#[derive(Debug, Default)]
pub(crate) struct Effects(AtomicU64);

impl Effects {
    /// Counts an effect. Returns `false` if the function has finished.
    pub(crate) fn try_start(&self) -> bool {
        self.update_while_open(|count| count + 1)
    }

    /// Undoes one successful [`try_start`](Self::try_start), unless the function has finished.
    pub(crate) fn take_back(&self) {
        self.update_while_open(|count| count - 1);
    }

    /// Notes that the function has finished. Returns whether it has left any effects.
    pub(crate) fn close(&self) -> bool {
        self.0.fetch_or(CLOSED, SeqCst) & !CLOSED > 0
    }

    fn update_while_open(&self, change: fn(u64) -> u64) -> bool {
        let update = |state: u64| (state & CLOSED == 0).then(|| change(state));
        self.0.fetch_update(SeqCst, SeqCst, update).is_ok()
    }
}
