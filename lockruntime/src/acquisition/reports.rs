//! What an acquisition only remembers for its logs, metrics and events. None of it decides what
//! happens to the call or its lock.

use std::time::Duration;

use crate::backend::BackendError;
use crate::os::clock::Moment;
use crate::telemetry::Stuck;

/// For how long a queued call still blames its last failure. It isn't zero, because a backend that
/// fails each grant may still queue calls.
const BLAMED_FOR: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct AcquireFailure {
    error: BackendError,
    /// `END` while the call has had no place in the queue since the failure.
    blamed_until: Moment,
}

#[derive(Debug, Default)]
pub(super) struct Reports {
    /// The last failure of an acquire request.
    acquire_failure: Option<Box<AcquireFailure>>,
    /// The call has stopped waiting, and is reported if its last request turns out to have failed.
    expects_late_failure: bool,
    has_reported_stuck_wait: bool,
    has_reported_stuck_hold: bool,
}

impl Reports {
    pub(super) fn record_failure(&mut self, error: &BackendError) {
        self.acquire_failure = Some(Box::new(AcquireFailure {
            error: error.again(),
            blamed_until: Moment::END,
        }));
    }

    /// Records that the call is in the queue, so from now on it waits for the holder.
    pub(super) fn record_queued(&mut self, now: Moment) {
        if let Some(failure) = &mut self.acquire_failure {
            failure.blamed_until = failure.blamed_until.min(now + BLAMED_FOR);
        }
    }

    /// Returns the failure to blame for a call that stops waiting at `now`. Without one, its last
    /// request may still fail.
    pub(super) fn take_failure(&mut self, now: Moment) -> Option<BackendError> {
        let failure = self.acquire_failure.take();
        let failure = failure.filter(|failure| now < failure.blamed_until);
        self.expects_late_failure |= failure.is_none();
        failure.map(|failure| failure.error)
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
