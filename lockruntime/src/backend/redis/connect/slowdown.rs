//! Notices that the network has become slower than a request's timeout.
//!
//! Such a connection doesn't count as silent, because requests with longer timeouts, and the check after each timeout, still get their
//! replies. A busy server also delays the checks, but some requests get through in time. A smaller window is the cure for that.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::os::mutex::lock;

/// This many checks in a row must be slow, so that a pause of the process or the server doesn't count.
const SLOW_CHECKS: usize = 3;

pub(super) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[derive(Default)]
pub(super) struct Slowdown {
    /// The timeout that a request missed last, in nanoseconds. 0 if a request has met it since.
    missed: AtomicU64,
    /// The round trips of the latest checks, as long as each was longer than that timeout.
    checks: Mutex<Vec<Duration>>,
}

impl Slowdown {
    /// A request got no reply within this timeout.
    pub(super) fn missed(&self, limit: Duration) {
        self.missed.store(nanos(limit), Ordering::Relaxed);
    }

    /// A request got its reply within this timeout.
    pub(super) fn met(&self, limit: Duration) {
        if nanos(limit) <= self.missed.load(Ordering::Relaxed) {
            self.missed.store(0, Ordering::Relaxed);
            lock(&self.checks).clear();
        }
    }

    /// Whether the latest check was slow, so that more are needed.
    pub(super) fn is_suspected(&self) -> bool {
        !lock(&self.checks).is_empty()
    }

    /// A check took this long. Returns the new round trip if the network has become slower.
    pub(super) fn checked(&self, took: Duration) -> Option<Duration> {
        let mut checks = lock(&self.checks);
        if (1..nanos(took)).contains(&self.missed.load(Ordering::Relaxed)) {
            checks.push(took);
        } else {
            checks.clear();
        }
        if checks.len() < SLOW_CHECKS {
            return None;
        }
        checks.drain(..).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Before each check, a request meets a timeout of `met`, and another one misses one of 60 ms.
    fn found(met: u32, checks: &[u32]) -> Vec<Duration> {
        let slowdown = Slowdown::default();
        let check = |took: &u32| {
            slowdown.met(MS * met);
            slowdown.missed(MS * 60);
            slowdown.checked(MS * *took)
        };
        checks.iter().filter_map(check).collect()
    }

    #[test]
    fn the_shortest_of_three_slow_checks_is_the_round_trip() {
        assert_eq!(found(1_000, &[900, 80, 90, 85]), [MS * 80]);
    }

    #[test]
    fn pauses_are_no_slower_network() {
        assert_eq!(found(1_000, &[900, 900, 1, 900, 900]), [Duration::ZERO; 0]);
    }

    #[test]
    fn a_server_that_answers_some_requests_in_time_is_only_busy() {
        assert_eq!(found(60, &[80; 10]), [Duration::ZERO; 0]);
    }
}
