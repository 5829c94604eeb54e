//! What excuses a broken promise. An excuse is as long as its cause:
//!
//! - Something that came late is excused if the stalls in that time add up to the delay.
//! - Something that ran out, such as a lease, is excused if stalls fill half of its length. The library has at least two thirds of each
//!   such time to spare. The difference is for pauses that are too short to be recorded.

use std::collections::BTreeMap;
use std::fmt;

use crate::chaos::evidence::{Evidence, Stall};
use crate::chaos::plan::Kind;

/// A kind of excuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Excuse {
    /// The worker or a server stood still, because the machine was busy.
    Stall,
    /// Threads waited for a processor.
    Starved,
    /// The process stood still in a function's poll, or right before it.
    PausedPoll,
    /// The function was stopped, and its write was still under way.
    Stopped,
    /// The server may have lost the lock or the result.
    LostData,
    /// Another effect of a fault.
    Fault(Kind),
}

impl fmt::Display for Excuse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stall => "stalls",
            Self::Starved => "starved threads",
            Self::PausedPoll => "a paused poll",
            Self::Stopped => "a stopped function",
            Self::LostData => "lost data",
            Self::Fault(kind) => return f.write_str(&kind.name()),
        })
    }
}

/// Times in which something stood still. They are sorted and don't overlap, so no moment counts twice.
#[derive(Debug)]
pub(super) struct Stalls(Vec<(u64, u64)>);

impl Stalls {
    pub(super) fn new<'a>(stalls: impl IntoIterator<Item = &'a Stall>) -> Self {
        let stalls = stalls.into_iter().map(|stall| (stall.from, stall.to));
        let mut stalls: Vec<_> = stalls.collect();
        stalls.sort_unstable();
        stalls.dedup_by(|next, last| {
            let joins = next.0 <= last.1;
            if joins {
                last.1 = last.1.max(next.1);
            }
            joins
        });
        Self(stalls)
    }

    fn between(&self, from: u64, to: u64) -> impl Iterator<Item = (u64, u64)> {
        let first = self.0.partition_point(|(_, end)| *end <= from);
        let stalls = self.0.iter().skip(first);
        let stalls = stalls.map(move |(begin, end)| (from.max(*begin), to.min(*end)));
        stalls.take_while(|(begin, end)| begin < end)
    }

    /// How long they lasted between two moments.
    pub(super) fn sum(&self, from: u64, to: u64) -> u64 {
        self.between(from, to).map(|(begin, end)| end - begin).sum()
    }

    /// Whether they can have made a time of this length run out, between two moments.
    pub(super) fn exhaust(&self, length: u64, from: u64, to: u64) -> bool {
        let mut begins = self.between(from, to).map(|(begin, _)| begin);
        begins.any(|begin| self.sum(begin, to.min(begin + length)) >= length / 2)
    }
}

/// For each worker, its own stalls and those of the servers.
#[derive(Debug)]
pub(super) struct StallsByWorker(BTreeMap<usize, Stalls>);

impl StallsByWorker {
    pub(super) fn new(evidence: &Evidence) -> Self {
        let mut all = BTreeMap::new();
        for call in &evidence.calls {
            let concerns = |stall: &&Stall| stall.worker.is_none_or(|of| of == call.worker);
            let stalls = || Stalls::new(evidence.stalls.iter().filter(concerns));
            all.entry(call.worker).or_insert_with(stalls);
        }
        Self(all)
    }

    pub(super) fn of(&self, worker: usize) -> &Stalls {
        self.0.get(&worker).expect("the worker has made a call")
    }
}
