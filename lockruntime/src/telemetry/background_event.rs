//! What scheduled jobs and leaders report, beside the events of their locks.

use std::time::Duration;

use crate::error::{BackendErrorKind, ConfigError, LockError};
use crate::token::FencingToken;

/// Something that has happened to a job or a leader.
pub(crate) enum BackgroundEvent<'a> {
    /// The loop has ended, because it can never work.
    Refused(&'a ConfigError),
    /// A job skips a period, because another function has stored its result under that key.
    KeyShared {
        period: u64,
    },
    /// The work didn't start, because its lock failed.
    NotLocked(&'a LockError),
    /// A request for a job's status has failed, which counts like a failed lock call.
    StatusFailed(BackendErrorKind),
    /// This instance runs a job with periods of this length.
    JobScheduled(Duration),
    /// The period that started at this Unix time is finished, by any instance.
    PeriodFinished(Duration),
    /// This instance has started a job with a calendar.
    CalendarStarted {
        schedule: &'a str,
        next_due: &'a str,
    },
    /// A job with a calendar is late if it hasn't succeeded by this Unix time.
    JobDeadline(Duration),
    JobFailed {
        attempt: u32,
        period: u64,
        error: &'a str,
    },
    /// A job's last attempt has failed.
    JobGaveUp {
        attempt: u32,
        period: u64,
        error: &'a str,
        until: &'a str,
    },
    /// A run has returned because it was told to, possibly with an error.
    JobStopped {
        period: u64,
        is_at_limit: bool,
        error: Option<&'a str>,
    },
    Elected(FencingToken),
    /// Whether this process leads. It is repeated, even if nothing has changed.
    IsLeading(bool),
    /// At this Unix time, a leader has finished a step, or is about to start its first one.
    StepFinished(Duration),
    /// This instance no longer leads, and nothing has failed.
    SteppedDown,
    /// This instance no longer leads, because its "step" or its "term" has failed.
    LeaderFailed {
        kind: &'static str,
        error: &'a str,
    },
}
