//! What scheduled jobs and leaders report, beside the events of their locks.

use std::time::Duration;

use crate::error::{ConfigError, LockError};
use crate::token::FencingToken;

/// Something that has happened to a job or a leader.
pub(crate) enum BackgroundEvent<'a> {
    /// The loop has ended, because it can never work.
    Refused(&'a ConfigError),
    /// The work didn't start, because its lock failed.
    NotLocked(&'a LockError),
    /// This instance runs a job with periods of this length.
    JobScheduled(Duration),
    /// The period that started at this Unix time is finished, by any instance.
    PeriodFinished(Duration),
    JobFailed {
        period: u64,
        error: &'a str,
    },
    /// A run has returned because it was told to, possibly with an error.
    JobStopped {
        period: u64,
        is_at_limit: bool,
        error: Option<&'a str>,
    },
    Leading(FencingToken),
    /// This instance no longer leads, because of this error, or else because it is stopping.
    SteppedDown(Option<&'a str>),
}
