//! Paces the dashboard's scans, because it runs inside the user's service, and a scan of Redis
//! visits every key.
//!
//! A pause after a stall would hide the recovery, just when operators are watching. So a scan that
//! fails has no cost, the fastest of the recent scans sets the pause, and that pause has a low cap.

use std::collections::VecDeque;
use std::time::Duration;

use crate::os::clock::Moment;

/// A pause is this many times as long as a scan, so that scans take a tenth of the time.
const PAUSE_FACTOR: u32 = 9;
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// The backend only counts as slow if this many scans in a row were.
const RECENT_SCANS: usize = 5;

/// The pause that earlier scans still require.
#[derive(Debug)]
pub(super) struct Budget {
    max_pause: Duration,
    recent: VecDeque<Duration>,
    pause_ends: Option<Moment>,
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(MAX_PAUSE)
    }
}

impl Budget {
    pub(super) fn new(max_pause: Duration) -> Self {
        Self {
            max_pause,
            recent: VecDeque::new(),
            pause_ends: None,
        }
    }

    /// How long the next scan has to wait.
    pub(super) fn wait(&self, now: Moment) -> Duration {
        self.pause_ends.map_or(Duration::ZERO, |end| end.since(now))
    }

    /// Counts a scan that has read the whole backend.
    pub(super) fn charge(&mut self, started: Moment, now: Moment) {
        let took = now.since(started);
        self.recent.push_front(took);
        self.recent.truncate(RECENT_SCANS);
        let cost = self.recent.iter().copied().fold(took, Duration::min);
        self.pause_ends = Some(now + self.max_pause.min(cost * PAUSE_FACTOR));
    }
}
