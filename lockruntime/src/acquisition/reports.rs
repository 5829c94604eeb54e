//! What an acquisition only remembers for its logs, metrics and events. None of it decides what
//! happens to the call or its lock.

use crate::backend::BackendError;
use crate::telemetry::Stuck;

#[derive(Debug, Default)]
pub(super) struct Reports {
    /// The last failure of an acquire request. It outlasts a place in the queue.
    acquire_error: Option<BackendError>,
    /// The call has stopped waiting, and is reported if its last request turns out to have failed.
    expects_late_failure: bool,
    has_reported_stuck_wait: bool,
    has_reported_stuck_hold: bool,
}

impl Reports {
    pub(super) fn record_failure(&mut self, error: &BackendError) {
        self.acquire_error = Some(error.again());
    }

    /// Returns the failure to blame for a call that stops waiting. Without one, its last request
    /// may still fail.
    pub(super) fn take_failure(&mut self) -> Option<BackendError> {
        let error = self.acquire_error.take();
        self.expects_late_failure |= error.is_none();
        error
    }

    pub(super) fn expects_late_failure(&self) -> bool {
        self.expects_late_failure
    }

    /// Returns `true` once for the wait, and once for the hold.
    pub(super) fn claim_stuck_event(&mut self, what: Stuck) -> bool {
        let has_reported = match what {
            Stuck::Wait => &mut self.has_reported_stuck_wait,
            Stuck::Hold => &mut self.has_reported_stuck_hold,
        };
        !std::mem::replace(has_reported, true)
    }
}
