//! All durations of the tests, multiplied by the environment variable `LOCK_TEST_SCALE` (default 1; use 2 on a slow machine).
//!
//! All durations are scaled in the same way, because they depend on each other: a lease is longer than a heartbeat.

use std::future::poll_fn;
use std::sync::OnceLock;
use std::task::Poll;
use std::time::{Duration, Instant};

use crate::stall;

fn scale() -> f64 {
    static SCALE: OnceLock<f64> = OnceLock::new();
    stall::watch();
    *SCALE.get_or_init(|| match std::env::var("LOCK_TEST_SCALE") {
        Err(_) => 1.0,
        Ok(text) => match text.parse::<f64>() {
            Ok(scale) if (0.1..=100.0).contains(&scale) => scale,
            _ => panic!("LOCK_TEST_SCALE is {text:?}; give a number from 0.1 to 100, such as 2 for a slow machine"),
        },
    })
}

/// Whether to do the long runs too: `LOCK_TEST_LONG=1`, which `tests/run --long` sets.
#[must_use]
pub fn is_long() -> bool {
    std::env::var_os("LOCK_TEST_LONG").is_some_and(|value| value == "1")
}

/// This many milliseconds, scaled.
#[must_use]
pub fn millis(count: u64) -> Duration {
    Duration::from_millis(count).mul_f64(scale())
}

/// This many microseconds, scaled.
#[must_use]
pub fn micros(count: u64) -> Duration {
    Duration::from_micros(count).mul_f64(scale())
}

/// The lease of most tests.
#[must_use]
pub fn lease() -> Duration {
    millis(1_000)
}

/// A lease that is longer than its test. If such a lock is gone, it was released and hasn't expired. A quorum allows a minute at most.
#[must_use]
pub fn long_lease() -> Duration {
    millis(30_000).min(Duration::from_secs(60))
}

/// The lease of holders that get killed.
#[must_use]
pub fn crash_lease() -> Duration {
    millis(2_000)
}

/// A lease so short that many of them fit into a test.
#[must_use]
pub fn short_lease() -> Duration {
    millis(600)
}

/// The time between two heartbeats of a process with waiters.
#[must_use]
pub fn heartbeat() -> Duration {
    millis(120)
}

/// How long waiters keep their places without a heartbeat. If a process dies, the waiters behind its own wait this much longer.
#[must_use]
pub fn presence() -> Duration {
    heartbeat() * 4
}

/// The default lease, heartbeat and presence timeout of a manager. Not scaled.
pub const DEFAULTS: (Duration, Duration, Duration) = (
    Duration::from_secs(30),
    Duration::from_millis(500),
    Duration::from_secs(2),
);

/// The length of a function that takes hardly any time.
#[must_use]
pub fn short_body() -> Duration {
    millis(5)
}

/// How often a function records that it still runs.
#[must_use]
pub fn tick() -> Duration {
    millis(5)
}

/// How long a call over loopback may take on a busy machine, plus the recent pauses of the machine.
#[must_use]
pub fn moment() -> Duration {
    millis(100) + stall::lately()
}

/// How long to wait for something that must happen. It is long, because only a failing test waits until the end.
#[must_use]
pub fn timeout() -> Duration {
    millis(20_000)
}

/// A `wait` that is longer than its test. Without a `wait`, a call fails if a busy machine is slow to connect, or to reply for a lease.
#[must_use]
pub fn long_wait() -> Duration {
    timeout() * 2
}

/// How often to repeat something: a few times in a short run, `long` times in a long run.
#[must_use]
pub fn times(short: usize, long: usize) -> usize {
    if is_long() { long } else { short }
}

/// Lets time pass. Use this for functions under a lock, and if the time itself is tested. Otherwise wait for a condition.
pub async fn pass(time: Duration) {
    tokio::time::sleep(time).await;
}

/// Ready at the first poll after `due`, whatever caused that poll. A timer is only ready once its runtime has noticed.
pub async fn past(due: Instant) {
    let mut timer = Box::pin(tokio::time::sleep_until(due.into()));
    poll_fn(|context| {
        if Instant::now() >= due {
            Poll::Ready(())
        } else {
            timer.as_mut().poll(context)
        }
    })
    .await;
}

/// Lets time pass on this thread, blocking it.
pub fn block(time: Duration) {
    std::thread::sleep(time);
}

/// Waits until `condition` is true, and returns how long that took. Panics with `what` after `limit`.
///
/// For conditions that have to be polled, such as a key on a server.
pub async fn until(what: &str, limit: Duration, mut condition: impl FnMut() -> bool) -> Duration {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < limit, "not within {limit:?}: {what}");
        pass(Duration::from_millis(1)).await;
    }
    start.elapsed()
}

/// Like [`until`] within [`timeout`], for async conditions.
pub async fn until_async<F: Future<Output = bool>>(what: &str, mut condition: impl FnMut() -> F) {
    let polling = async {
        while !condition().await {
            pass(Duration::from_millis(1)).await;
        }
    };
    soon(what, polling).await;
}

/// Like [`until`], but blocks this thread.
pub fn block_until(what: &str, limit: Duration, mut condition: impl FnMut() -> bool) -> Duration {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < limit, "not within {limit:?}: {what}");
        block(Duration::from_millis(1));
    }
    start.elapsed()
}

/// Awaits `future`. Panics with `what` after [`timeout`].
pub async fn soon<F: Future>(what: &str, future: F) -> F::Output {
    match tokio::time::timeout(timeout(), future).await {
        Ok(output) => output,
        Err(_) => panic!("not within {:?}: {what}", timeout()),
    }
}
