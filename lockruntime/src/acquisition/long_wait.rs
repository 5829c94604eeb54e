//! Tells a nested call, once, that it has been queued for long enough to suspect a deadlock.
//!
//! ```text
//!       joins a queue        `LONG_WAIT` later         its caller is polled
//! Off ----------------> At --------------------> Due -----------------------> Off
//! ```
//!
//! The watchdog only wakes the caller, because only the caller can see the locks around it.

use std::time::Duration;

use super::CallSpec;
use crate::clock::Moment;

const LONG_WAIT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LongWait {
    Off,
    At(Moment),
    Due,
}

impl LongWait {
    /// For a call that joins a queue at `now`.
    pub(super) fn start(spec: &CallSpec, now: Moment) -> Self {
        if spec.may_deadlock() {
            Self::At(now + LONG_WAIT)
        } else {
            Self::Off
        }
    }

    /// When the caller has to be woken.
    pub(super) fn wakes_at(self) -> Moment {
        match self {
            Self::At(moment) => moment,
            Self::Off | Self::Due => Moment::END,
        }
    }

    /// Returns `true` once after the time has come.
    pub(super) fn take(&mut self) -> bool {
        let is_due = *self == Self::Due;
        if is_due {
            *self = Self::Off;
        }
        is_due
    }
}
