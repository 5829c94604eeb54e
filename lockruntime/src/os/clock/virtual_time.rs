//! Virtual time for the thread of a test.
//!
//! A runtime with one thread runs everything of a test there: its tasks, and the watchdogs of its managers. So the thread can have its own
//! clock: tokio's, which a test can pause.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

use super::Moment;

/// When a thread switched to tokio's clock, on all clocks.
#[derive(Clone, Copy)]
struct Begin {
    instant: Instant,
    moment: Moment,
    wall: u64,
}

thread_local! {
    static BEGIN: Cell<Option<Begin>> = const { Cell::new(None) };
    /// The `moment` of `BEGIN`, which is cheaper to read from here.
    static SWITCH: Cell<Moment> = const { Cell::new(Moment::ZERO) };
    static LAST: Cell<Moment> = const { Cell::new(Moment::ZERO) };
}

/// Switches this thread to tokio's clock. It starts at the machine's time, so that other threads of the test don't take leases for expired.
#[expect(clippy::disallowed_methods, reason = "this is a place that reads time")]
pub(crate) fn begin() {
    // each runtime of the thread has its own time, so continue where the last one ended
    let begin = Begin {
        instant: Instant::now(),
        moment: super::now(),
        wall: super::wall_micros(),
    };
    BEGIN.set(Some(begin));
    SWITCH.set(begin.moment);
}

/// Like [`begin`], but the wall clock starts at this Unix time in microseconds.
pub(crate) fn begin_at(wall: u64) {
    begin();
    BEGIN.set(BEGIN.get().map(|begin| Begin { wall, ..begin }));
}

/// The time since the switch. `None` on a thread with the machine's clock.
#[expect(clippy::disallowed_methods, reason = "this is a place that reads time")]
#[inline]
fn passed() -> Option<(Begin, Duration)> {
    let begin = BEGIN.get()?;
    Some((begin, Instant::now().duration_since(begin.instant)))
}

/// The current virtual time. Each call returns a later moment, even while the test's clock is paused.
#[inline]
pub(crate) fn now() -> Option<Moment> {
    let (begin, passed) = passed()?;
    let next = LAST.get() + Duration::from_nanos(1);
    let now = next.max(begin.moment + passed);
    LAST.set(now);
    Some(now)
}

/// The nanoseconds from the switch to `moment`, or from the machine's start without a switch.
/// Heartbeats and renewals are rounded from there, so that they fall alike in each run of a test.
#[inline]
pub(super) fn count_from_switch(moment: Moment) -> u64 {
    moment.as_nanos().saturating_sub(SWITCH.get().as_nanos())
}

/// In microseconds since 1970.
pub(crate) fn wall_micros() -> Option<u64> {
    let (begin, passed) = passed()?;
    let passed = u64::try_from(passed.as_micros()).unwrap_or(u64::MAX);
    Some(begin.wall.saturating_add(passed))
}
