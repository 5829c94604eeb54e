//! The gauge of the calls that are stuck now.
//!
//! Each watchdog counts its stuck calls when it checks for them, so a call does nothing for this
//! gauge, and leaves the count however it ends.

use std::collections::BTreeMap;
use std::sync::Mutex;

use super::event::Stuck;
use super::metrics;
use super::observer::call_safely;
use crate::os::mutex::lock;

/// The number of stuck calls for each template.
pub(crate) type StuckCounts = BTreeMap<(&'static str, Stuck), u32>;

/// The sums of all managers, because they share one gauge.
static TOTALS: Mutex<StuckCounts> = Mutex::new(BTreeMap::new());

/// One manager's share of the gauge. Dropping it removes that share.
#[derive(Default)]
pub(crate) struct StuckCalls(StuckCounts);

impl StuckCalls {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Replaces this manager's counts. It also exports those that haven't changed, because an
    /// exporter can start late.
    pub(crate) fn replace(&mut self, counts: StuckCounts) {
        let before = std::mem::replace(&mut self.0, counts);
        if before.is_empty() && self.is_empty() {
            return;
        }
        // The lock is held during the export, so that no manager overwrites a newer sum.
        let mut totals = lock(&TOTALS);
        for (series, count) in &self.0 {
            *totals.entry(*series).or_default() += count;
        }
        for (series, count) in &before {
            *totals.entry(*series).or_default() -= count;
        }
        for (&(template, what), &total) in &*totals {
            call_safely(|| metrics::stuck_calls(template, what, total));
        }
        totals.retain(|_, total| *total > 0);
    }
}

impl Drop for StuckCalls {
    fn drop(&mut self) {
        self.replace(StuckCounts::new());
    }
}
