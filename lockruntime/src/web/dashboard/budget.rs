//! Limits the time that the dashboard spends scanning, because it runs inside the user's service,
//! and a scan of Redis visits every key.

use std::time::Duration;

use crate::clock::Moment;

/// Each scan is followed by a pause that is this many times as long, so scans take a tenth of the
/// time.
const PAUSE_FACTOR: u32 = 9;

/// What a scan reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scan {
    Locks,
    Interrupted,
}

/// The pause that earlier scans still require.
#[derive(Debug, Default)]
pub(super) struct Budget {
    pause_ends: Option<Moment>,
    last: Option<Scan>,
}

impl Budget {
    /// How long this scan has to wait.
    pub(super) fn wait(&self, scan: Scan, now: Moment) -> Duration {
        // Somebody has just asked for this list, so it may go first once, and lengthens the pause.
        if scan == Scan::Interrupted && self.last == Some(Scan::Locks) {
            return Duration::ZERO;
        }
        self.pause_ends.map_or(Duration::ZERO, |end| end.since(now))
    }

    pub(super) fn charge(&mut self, scan: Scan, started: Moment, ended: Moment) {
        let took = ended.since(started);
        let from = self.pause_ends.map_or(started, |end| end.max(started));
        self.pause_ends = Some(from + took * (PAUSE_FACTOR + 1));
        self.last = Some(scan);
    }
}
