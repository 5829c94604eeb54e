//! Long runs of real processes with a random schedule of faults, and the checks of what happened. The program is `bin/chaos`.
//!
//! | module | content |
//! |---|---|
//! | [`plan`] | the schedule of faults, from a seed |
//! | [`journal`] | the file in which a worker records its calls, line by line, so that `kill -9` loses nothing |
//! | [`payments`] | the same for the calls with `once` |
//! | [`evidence`] | all records of one run, read from a folder, so that each run can be checked again |
//! | [`judge`] | the checks of all promises, without I/O |
//! | [`report`] | a readable summary |
//! | [`topology`] | the kinds of servers, and the effects that faults may have there |
//!
//! All times are nanoseconds of the boot-time clock, which the processes of one machine share.

pub mod evidence;
pub mod journal;
pub mod judge;
pub mod payments;
pub mod plan;
pub mod report;
pub mod stalls;
pub mod topology;

/// A poll that takes more nanoseconds than this is recorded.
pub const LONG_POLL: u64 = 2_000_000;

/// Now, in nanoseconds of the boot-time clock.
#[must_use]
pub fn now() -> u64 {
    #[cfg(target_os = "linux")]
    let clock = rustix::time::ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    let clock = rustix::time::ClockId::Monotonic;
    read(clock)
}

/// For how many nanoseconds this thread has run.
#[must_use]
pub fn thread_time() -> u64 {
    read(rustix::time::ClockId::ThreadCPUTime)
}

fn read(clock: rustix::time::ClockId) -> u64 {
    let time = rustix::time::clock_gettime(clock);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    seconds * 1_000_000_000 + u64::try_from(time.tv_nsec).unwrap_or(0)
}

/// A duration in nanoseconds.
#[must_use]
pub fn nanos(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// The workers' key with this number.
#[must_use]
pub fn key(number: u64) -> String {
    format!("chaos:{number}")
}
