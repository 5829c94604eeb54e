//! Detects when the whole machine pauses. No process runs then, so what a test measures meanwhile says nothing about locks.

use std::collections::VecDeque;
use std::sync::{Mutex, Once, PoisonError};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(20);
/// Shorter pauses are normal on a busy machine.
const LEAST: Duration = Duration::from_millis(100);
const REMEMBERED: Duration = Duration::from_secs(20);

/// The end and length of each pause.
static SEEN: Mutex<VecDeque<(Instant, Duration)>> = Mutex::new(VecDeque::new());

/// Starts to detect pauses, on its own thread.
pub(crate) fn watch() {
    static BEGUN: Once = Once::new();
    BEGUN.call_once(|| {
        std::thread::spawn(|| {
            loop {
                let start = Instant::now();
                std::thread::sleep(INTERVAL);
                let late = start.elapsed().saturating_sub(INTERVAL);
                if late >= LEAST {
                    let mut seen = SEEN.lock().unwrap_or_else(PoisonError::into_inner);
                    seen.push_back((Instant::now(), late));
                    seen.retain(|(at, _)| at.elapsed() < REMEMBERED);
                }
            }
        });
    });
}

/// How long the machine paused in the last 20 s.
#[must_use]
pub fn lately() -> Duration {
    let seen = SEEN.lock().unwrap_or_else(PoisonError::into_inner);
    let lately = seen.iter().filter(|(at, _)| at.elapsed() < REMEMBERED);
    lately.map(|(_, late)| *late).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timing;

    /// Only this process is stopped, by another one that continues to run.
    #[test]
    fn a_stop_is_noticed() {
        watch();
        let before = lately();
        let id = std::process::id();
        let stop = format!("kill -STOP {id}; sleep 0.2; kill -CONT {id}");
        let mut shell = std::process::Command::new("sh")
            .args(["-c", &stop])
            .spawn()
            .unwrap();
        assert!(shell.wait().unwrap().success());
        let noticed = || lately() >= before + Duration::from_millis(150);
        timing::block_until("it is noticed", timing::timeout(), noticed);
    }
}
