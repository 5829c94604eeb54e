//! Limits the time that the dashboard spends scanning, because it runs inside the user's service,
//! and a scan of Redis visits every key.
//!
//! A scan that a stall has lengthened says nothing about the next one, and its pause would hide the
//! recovery. So a scan costs at most twice as much as the slower of its two neighbours. On a
//! backend that is always slow, each scan has a slow neighbour, and so counts in full.

use std::time::Duration;

use crate::os::clock::Moment;

/// Each scan is followed by a pause that is this many times as long, so scans take a tenth of the
/// time.
const PAUSE_FACTOR: u32 = 9;
/// A scan that takes this many times as long as both its neighbours has met a stall.
const STALL_FACTOR: u32 = 2;
/// After a pause, pages have this long to poll, so that lists of marks can't take every turn.
const HEAD_START: Duration = Duration::from_secs(2);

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
    locks: Cost,
    interrupted: Cost,
}

/// The latest scan of one kind.
#[derive(Debug, Default)]
struct Cost {
    took: Duration,
    charged: Duration,
}

impl Budget {
    /// How long this scan has to wait.
    pub(super) fn wait(&self, scan: Scan, now: Moment) -> Duration {
        // Somebody has just asked for this list, so it may go first once, and lengthens the pause.
        if scan == Scan::Interrupted && self.last == Some(Scan::Locks) {
            return Duration::ZERO;
        }
        let head_start = match scan {
            Scan::Locks => Duration::ZERO,
            Scan::Interrupted => HEAD_START,
        };
        let ends = self.pause_ends.map(|end| end + head_start);
        ends.map_or(Duration::ZERO, |end| end.since(now))
    }

    pub(super) fn charge(&mut self, scan: Scan, started: Moment, took: Duration) {
        let previous = match scan {
            Scan::Locks => &mut self.locks,
            Scan::Interrupted => &mut self.interrupted,
        };
        let charged = took.min(previous.took * STALL_FACTOR);
        let confirmed = previous.took.min(took * STALL_FACTOR);
        let cost = charged + confirmed.saturating_sub(previous.charged);
        *previous = Cost { took, charged };
        let from = self.pause_ends.map_or(started, |end| end.max(started));
        self.pause_ends = Some(from + cost * (PAUSE_FACTOR + 1));
        self.last = Some(scan);
    }
}
