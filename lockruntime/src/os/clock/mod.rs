//! The only place that reads time or sleeps.
//!
//! Lease arithmetic counts the time a machine was suspended: when a laptop wakes up, its leases
//! must have aged too. `Instant` stops during sleep on Linux and on Apple's systems, so they use
//! `CLOCK_BOOTTIME` and `CLOCK_MONOTONIC` respectively. Other systems use `Instant`, which counts
//! sleep on Windows.

#[cfg(feature = "testing")]
pub(crate) mod virtual_time;

use std::time::Duration;

/// A point in time on this machine's boot-time clock, in nanoseconds. Never sent anywhere.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Moment(u64);

impl Moment {
    /// Earlier than every moment [`now`] returns.
    pub(crate) const ZERO: Self = Self(0);

    /// Never.
    pub(crate) const END: Self = Self(u64::MAX);

    pub(crate) fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// The latest multiple of `step` that is not later.
    pub(crate) fn floor(self, step: Duration) -> Self {
        #[cfg(feature = "testing")]
        let counted = virtual_time::count_from_switch(self);
        #[cfg(not(feature = "testing"))]
        let counted = self.0;
        Self(self.0 - counted % nanos(step).max(1))
    }

    pub(crate) fn as_nanos(self) -> u64 {
        self.0
    }

    /// The time from `earlier` to `self`, zero when `earlier` is later.
    pub(crate) fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl std::ops::Add<Duration> for Moment {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0.saturating_add(nanos(time)))
    }
}

impl std::ops::Sub<Duration> for Moment {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(time)))
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Whole milliseconds, rounded up, for a server that counts in them.
pub(crate) fn millis_up(time: Duration) -> u64 {
    nanos(time).div_ceil(1_000_000)
}

/// The current time of this machine's clock, or of the test's clock if the thread has one.
pub(crate) fn now() -> Moment {
    #[cfg(feature = "testing")]
    if let Some(moment) = virtual_time::now() {
        return moment;
    }
    machine_now()
}

/// Whether this thread has a test's clock.
pub(crate) fn is_virtual() -> bool {
    #[cfg(feature = "testing")]
    return virtual_time::now().is_some();
    #[cfg(not(feature = "testing"))]
    false
}

#[cfg(any(target_os = "linux", target_vendor = "apple"))]
pub(crate) fn machine_now() -> Moment {
    #[cfg(target_os = "linux")]
    let clock = rustix::time::ClockId::Boottime;
    #[cfg(target_vendor = "apple")]
    let clock = rustix::time::ClockId::Monotonic;
    let time = rustix::time::clock_gettime(clock);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    Moment(seconds.saturating_mul(1_000_000_000).saturating_add(nanos))
}

#[cfg(not(any(target_os = "linux", target_vendor = "apple")))]
#[expect(
    clippy::disallowed_methods,
    reason = "this is the place that reads time"
)]
pub(crate) fn machine_now() -> Moment {
    use std::sync::OnceLock;
    use std::time::Instant;
    static START: OnceLock<Instant> = OnceLock::new();
    // one second ahead, so that `Moment::ZERO` stays in the past
    Moment::ZERO + Duration::from_secs(1) + START.get_or_init(Instant::now).elapsed()
}

/// Sleeps until `due`, at most a second at a time: the runtime's timer stops while the machine is suspended, so the caller has to check the
/// clock again.
#[expect(clippy::disallowed_methods, reason = "this is the place that sleeps")]
pub(crate) async fn sleep_towards(due: Moment) {
    #[cfg(feature = "testing")]
    if virtual_time::now().is_some() {
        return tokio::time::sleep(due.since(now())).await;
    }
    tokio::time::sleep(due.since(now()).min(Duration::from_secs(1))).await;
}

/// Sleeps for `time`.
#[expect(clippy::disallowed_methods, reason = "this is the place that sleeps")]
pub(crate) async fn sleep(time: Duration) {
    tokio::time::sleep(time).await;
}

/// Blocks this thread for `time`.
#[expect(clippy::disallowed_methods, reason = "this is the place that sleeps")]
pub(crate) fn block(time: Duration) {
    std::thread::sleep(time);
}

/// Waits for `future` for at most `limit`. `None` if it took longer.
pub(crate) async fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    tokio::time::timeout(limit, future).await.ok()
}

/// The wall clock, for people who read the record; never for decisions.
pub(crate) fn wall_time() -> std::time::SystemTime {
    std::time::UNIX_EPOCH + Duration::from_micros(wall_micros())
}

/// The wall clock in microseconds since 1970. Fencing tokens are at least this number if there is no server's clock.
#[expect(
    clippy::disallowed_methods,
    reason = "this is the place that reads time"
)]
pub(crate) fn wall_micros() -> u64 {
    #[cfg(feature = "testing")]
    if let Some(micros) = virtual_time::wall_micros() {
        return micros;
    }
    std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |time| {
            u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_saturates() {
        let moment = Moment::from_nanos(5);
        assert_eq!(moment - Duration::from_secs(1), Moment::ZERO);
        assert_eq!(moment + Duration::MAX, Moment::from_nanos(u64::MAX));
        assert_eq!(
            moment.since(moment + Duration::from_secs(1)),
            Duration::ZERO
        );
    }

    #[test]
    #[cfg(target_vendor = "apple")]
    fn a_mac_uses_the_clock_that_counts_sleep() {
        let read = || {
            let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
            Moment::ZERO + Duration::try_from(time).unwrap()
        };
        assert!([read(), machine_now(), read()].is_sorted());
    }

    #[test]
    fn milliseconds_round_up() {
        assert_eq!(millis_up(Duration::from_micros(1_001)), 2);
        assert_eq!(millis_up(Duration::from_millis(2)), 2);
        assert_eq!(millis_up(Duration::ZERO), 0);
    }
}
