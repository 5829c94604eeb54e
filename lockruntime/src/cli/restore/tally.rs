//! Counts the keys of a run, and decides how it has ended.

use super::rules::{Concern, Handled, RAN_TWICE, Verdict};
use crate::cli::{NO_REPLY, NOT_HELD};

/// Each count, with its name in JSON and its label.
pub(super) const COUNTS: [(Handled, &str, &str); 7] = [
    (Handled::Result, "results", "results"),
    (Handled::Mark, "marks", "marks"),
    (Handled::HadResult, "hadResult", "had a result already"),
    (Handled::HadMark, "hadMark", "had a mark already"),
    (Handled::Expired, "expired", "expired meanwhile"),
    (Handled::Locked, "locked", "locked"),
    (Handled::Failed, "failed", "failed"),
];

const EMPTY_SOURCE: &str = "the source has no result and no mark under these names. Check its \
    address, its database number, and its app and env. A scratch server ignores its dump if it \
    has `appendonly yes`, or another dir or dbfilename. Correct that, and repeat this command. \
    Only go on without a copy if you know that the source has lost its data, or that nothing was \
    stored there within one TTL; `lockctl record` can then store what is missing";

#[derive(Default)]
pub(super) struct Tally {
    /// In the order of [`COUNTS`].
    counts: [u64; COUNTS.len()],
    running: u64,
    dropped_values: u64,
    pub(super) ran_twice: u64,
    pub(super) has_stopped_early: bool,
}

impl Tally {
    pub(super) fn add(&mut self, verdict: &Verdict) {
        for ((handled, ..), count) in COUNTS.iter().zip(&mut self.counts) {
            *count += u64::from(*handled == verdict.handled);
        }
        for concern in &verdict.concerns {
            self.running += u64::from(*concern == Concern::Running);
            self.dropped_values += u64::from(*concern == Concern::ValueDropped);
            self.ran_twice += u64::from(concern.describe().0 == RAN_TWICE);
        }
    }

    pub(super) fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    pub(super) fn count(&self, wanted: Handled) -> u64 {
        let mut counts = COUNTS.iter().zip(self.counts);
        let found = counts.find(|((handled, ..), _)| *handled == wanted);
        found.map_or(0, |(_, count)| count)
    }

    /// How many keys have failed, apart from those that have a result without its value.
    fn failures(&self) -> u64 {
        self.count(Handled::Failed) - self.dropped_values
    }

    /// Why not every key was handled. The first one decides the exit code.
    pub(super) fn list_obstacles(&self, gaps: &[String]) -> Vec<(u8, String)> {
        let mut obstacles = Vec::new();
        for gap in gaps {
            let text = format!("{gap}. Fix that, and repeat this command");
            obstacles.push((NO_REPLY, text));
        }
        if self.failures() > 0 {
            let rest = if self.has_stopped_early {
                ", and any remaining keys weren't tried"
            } else {
                ""
            };
            let text = format!(
                "{} failed{rest}. Fix the cause that the list names, and repeat this command",
                count_keys(self.failures())
            );
            obstacles.push((NO_REPLY, text));
        }
        if self.dropped_values > 0 {
            let text = format!(
                "the target has refused the large value of {}, so their retries don't run, but get \
                 the error \"Already done\". To store the values too, raise the size limit of the \
                 target or its proxy, keep your service stopped, run `lockctl forget` on each of \
                 these keys, and repeat this command",
                count_keys(self.dropped_values)
            );
            obstacles.push((NO_REPLY, text));
        }
        if self.count(Handled::Locked) > 0 {
            let text = format!(
                "{} couldn't be handled because of a lock on the target that has outlasted --wait. \
                 Stop every instance that uses it, and repeat this command, with a --wait that is \
                 longer than their leases",
                count_keys(self.count(Handled::Locked))
            );
            obstacles.push((NOT_HELD, text));
        }
        if self.running > 0 {
            let text = format!(
                "the source has a running attempt for {}, whose result may still come. Stop every \
                 instance that uses the source, and repeat this command, with a --wait that is \
                 longer than their leases",
                count_keys(self.running)
            );
            obstacles.push((NOT_HELD, text));
        }
        if obstacles.is_empty() && self.total() == 0 {
            obstacles.push((NOT_HELD, EMPTY_SOURCE.to_owned()));
        }
        obstacles
    }
}

pub(super) fn count_keys(count: u64) -> String {
    format!("{count} key{}", if count == 1 { "" } else { "s" })
}
