//! Tells a nested call that it has been queued for long enough to suspect a deadlock.
//!
//! ```text
//!       joins a queue        `LONG_WAIT` later         its caller is polled
//! Off ----------------> At --------------------> Due -----------------------> Off
//!                       ^---- the log's limit has swallowed the line: `RETRY` -+
//! ```
//!
//! The watchdog only wakes the caller, because only the caller can see the locks around it.

use std::time::Duration;

use super::CallSpec;
use crate::os::clock::Moment;

const LONG_WAIT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(60);

/// Whether the call was told before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reminder {
    First,
    Repeated,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LongWait {
    Off,
    At(Moment, Reminder),
    Due(Reminder),
}

impl LongWait {
    /// For a call that joins a queue at `now`.
    pub(super) fn start(spec: &CallSpec, now: Moment) -> Self {
        if spec.may_deadlock() {
            Self::At(now + LONG_WAIT, Reminder::First)
        } else {
            Self::Off
        }
    }

    /// For a call that couldn't log its line at `now`.
    pub(super) fn retry(now: Moment) -> Self {
        Self::At(now + RETRY, Reminder::Repeated)
    }

    /// When the caller has to be woken.
    pub(super) fn wakes_at(self) -> Moment {
        match self {
            Self::At(moment, _) => moment,
            Self::Off | Self::Due(_) => Moment::END,
        }
    }

    /// Returns the reminder once, after its time has come.
    pub(super) fn take(&mut self) -> Option<Reminder> {
        let Self::Due(reminder) = *self else {
            return None;
        };
        *self = Self::Off;
        Some(reminder)
    }
}
