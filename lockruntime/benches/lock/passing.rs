//! Computes handoff times and fairness from the times at which tasks entered and left.

use std::collections::HashMap;

use crate::statistics::{at, jain, median};
use crate::work::{Entry, count};

/// Figures of one window; times in microseconds.
pub(crate) struct Passing {
    /// From just before a release to the entry of another task.
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    pub(crate) longest_to_mean: f64,
    pub(crate) jain: f64,
    /// The share of entries by a task that had not just left.
    pub(crate) to_another: f64,
}

impl Passing {
    /// A task that never entered counts with a share of zero.
    pub(crate) fn of(mut entries: Vec<Entry>, tasks: usize) -> Self {
        entries.sort_unstable_by_key(|entry| entry.entered);
        let mut overs = Vec::new();
        for (before, after) in entries.iter().zip(entries.iter().skip(1)) {
            if before.task != after.task {
                overs.push(micros(after.entered.saturating_sub(before.left)));
            }
        }
        let waits: Vec<_> = (entries.iter())
            .map(|entry| micros(entry.entered.saturating_sub(entry.requested)))
            .collect();
        let mut shares: HashMap<usize, f64> = (0..tasks).map(|task| (task, 0.0)).collect();
        for entry in &entries {
            *shares.entry(entry.task).or_default() += 1.0;
        }
        let mean = waits.iter().sum::<f64>() / count(waits.len());
        Self {
            to_another: count(overs.len()) / count(entries.len().saturating_sub(1)),
            p50: median(overs.clone()),
            p99: at(overs, 99),
            longest_to_mean: waits.iter().copied().fold(0.0, f64::max) / mean,
            jain: jain(&shares.into_values().collect::<Vec<_>>()),
        }
    }
}

/// Converts nanoseconds to microseconds.
#[expect(clippy::cast_precision_loss, reason = "differences of some seconds")]
fn micros(nanos: u64) -> f64 {
    nanos as f64 / 1e3
}
