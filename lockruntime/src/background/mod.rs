//! Scheduled jobs and leaders: loops of ordinary locked calls, each in a task of its own.
//!
//! 1. Work only starts under its lock, and only if no [stop](stop::Stop) has been requested.
//! 2. A stop never cancels work that has started. A shutdown waits for that work, and for the log
//!    line about it.
//! 3. Errors and panics of the work don't end a loop. Only a stop does, or a setting that can never
//!    work.
//!
//! The public futures and handles can be dropped at any point, because that only requests a stop.

mod duty;
mod election;
mod job;
mod leader;
mod leadership;
mod role;
mod stop;
mod task;
mod term;

#[cfg(feature = "cli")]
pub(crate) use job::STATUS_PREFIX;
pub use job::{Attempts, JobRequest, JobRun, JobState, JobStatus};
pub use leader::LeaderRequest;
pub use leadership::Leadership;
pub use term::LeaderTerm;
