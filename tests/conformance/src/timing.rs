//! The durations of the cases. Those that have to pass are multiplied by the environment variable `LOCK_TEST_SCALE`.

use std::sync::LazyLock;
use std::time::Duration;

/// A lease or a presence that doesn't end within [`TIMEOUT`]. If such a lock is gone, it was released and hasn't expired.
pub(crate) const LONG: Duration = Duration::from_secs(60);
/// How long to wait for something that must happen. Only a failing case waits until the end.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// The time between two looks at a condition.
pub(crate) const TICK: Duration = Duration::from_millis(5);
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(100);

static SCALE: LazyLock<f64> = LazyLock::new(|| {
    let text = std::env::var("LOCK_TEST_SCALE").unwrap_or_else(|_| "1".to_owned());
    match text.parse::<f64>() {
        // longer leases wouldn't end within the timeout
        Ok(scale) if (0.1..=100.0).contains(&scale) => scale.min(5.0),
        _ => panic!(
            "LOCK_TEST_SCALE is {text:?}; give a number from 0.1 to 100, such as 2 for a slow machine"
        ),
    }
});

/// A lease or a presence that has to run out, but not while the machine is only busy.
pub(crate) fn lease() -> Duration {
    Duration::from_secs(1).mul_f64(*SCALE)
}

/// A time during which nothing has to happen, so it needs no scale.
pub(crate) fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub(crate) async fn pass(time: Duration) {
    tokio::time::sleep(time).await;
}

/// Awaits `future`. Panics with `what` after [`TIMEOUT`].
pub(crate) async fn soon<F: Future>(what: &str, future: F) -> F::Output {
    match tokio::time::timeout(TIMEOUT, future).await {
        Ok(output) => output,
        Err(_) => panic!("not within {TIMEOUT:?}: {what}"),
    }
}

/// Waits until `condition` is true. Panics with `what` after [`TIMEOUT`].
pub(crate) async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let polling = async {
        while !condition().await {
            pass(TICK).await;
        }
    };
    soon(what, polling).await;
}
