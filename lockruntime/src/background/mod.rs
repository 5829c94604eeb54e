//! Scheduled jobs and leaders: loops of ordinary locked calls, each in a task of its own.
//!
//! 1. Work only starts under its lock, and only if no [stop](task::Stop) has been requested.
//! 2. A stop never cancels work that has started. A shutdown waits for that work, and for the log
//!    line about it.
//! 3. Errors and panics of the work don't end a loop. Only a stop does, or a setting that can never
//!    work.
//!
//! The public futures can be dropped at any point, because that only requests a stop.

mod job;
mod leader;
mod schedule;
mod task;

use std::time::Duration;

pub use job::{JobRequest, JobRun};
pub use leader::LeaderRequest;

/// The time that started work has under the guide's shutdown budget. The guide's payment fits in.
const STEP_TIME: Duration = Duration::from_secs(14);
