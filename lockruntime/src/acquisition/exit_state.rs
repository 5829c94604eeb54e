//! What calls mean for a process that is exiting. `watchdog/exit.rs` has the rules.

use crate::os::clock::Moment;

/// The state of one call, or of several together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ExitState {
    /// The exit must not wait beyond this: the first deadline of a lease that isn't released yet,
    /// or zero if a call hasn't left or has lost its lock.
    pub(crate) limit: Moment,
    /// Whether the backend may still confirm a release or withdrawal soon.
    pub(crate) is_pending: bool,
    /// Whether a call has left an acquire request that has no reply yet.
    pub(crate) is_unanswered: bool,
    /// Whether a locked mutex hides a call, which may be in any state.
    pub(crate) is_hidden: bool,
    /// Whether a release in the background has found its lock gone, which may not be logged yet.
    pub(crate) has_found_loss: bool,
}

impl ExitState {
    pub(crate) const DONE: Self = Self {
        limit: Moment::END,
        is_pending: false,
        is_unanswered: false,
        is_hidden: false,
        has_found_loss: false,
    };

    pub(crate) const ACTIVE: Self = Self {
        limit: Moment::ZERO,
        ..Self::DONE
    };

    pub(crate) const HIDDEN: Self = Self {
        is_pending: true,
        is_hidden: true,
        ..Self::DONE
    };

    pub(crate) fn join(self, other: Self) -> Self {
        Self {
            limit: self.limit.min(other.limit),
            is_pending: self.is_pending || other.is_pending,
            is_unanswered: self.is_unanswered || other.is_unanswered,
            is_hidden: self.is_hidden || other.is_hidden,
            has_found_loss: self.has_found_loss || other.has_found_loss,
        }
    }
}
