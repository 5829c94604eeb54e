//! What a call has suffered, and when that is worse than what another call has.

use std::collections::BTreeSet;

/// A delay of up to this many seconds more than the other's isn't a harm.
const SLACK: f64 = 2.0;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Harm {
    /// The function didn't start, and the call returned an error.
    Failed,
    /// The function started, and was cancelled or lost its lock.
    Cut,
    /// The function finished, and its result was lost.
    Twice,
    /// The function never started, yet its retry was refused as interrupted.
    Refused,
    /// The call didn't return.
    Hung,
    /// The delay was longer than the other's. Only a comparison finds this harm.
    Slow,
}

pub(crate) type Harms = BTreeSet<Harm>;

impl Harm {
    fn name(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Cut => "cut",
            Self::Twice => "twice",
            Self::Refused => "refused",
            Self::Hung => "hung",
            Self::Slow => "slow",
        }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let all = [
            Self::Failed,
            Self::Cut,
            Self::Twice,
            Self::Refused,
            Self::Hung,
            Self::Slow,
        ];
        all.into_iter().find(|harm| harm.name() == name)
    }
}

pub(crate) fn join(harms: &Harms) -> String {
    let names: Vec<_> = harms.iter().map(|harm| harm.name()).collect();
    names.join(",")
}

#[derive(Clone)]
pub(crate) struct Outcome {
    pub(crate) harms: Harms,
    /// Seconds from the fault's end until the function started, or until the key was free after
    /// the call, whichever is more.
    pub(crate) delay: f64,
    /// How many connections the instance has opened since just before the call.
    pub(crate) connections: usize,
}

impl Outcome {
    /// Whether no other outcome can be better.
    pub(crate) fn is_unharmed(&self) -> bool {
        self.harms.is_empty() && self.delay <= SLACK
    }

    /// What either run has suffered.
    pub(crate) fn worst_of([first, second]: &[Self; 2]) -> Self {
        Self {
            harms: &first.harms | &second.harms,
            delay: first.delay.max(second.delay),
            connections: first.connections,
        }
    }

    /// What this call has suffered and the other hasn't.
    fn harms_beyond(&self, other: &Self) -> Harms {
        let mut harms = &self.harms - &other.harms;
        // A call that fails is often quick, so its delay is no standard.
        if other.harms.is_empty() && self.delay > other.delay + SLACK {
            harms.insert(Harm::Slow);
        }
        harms
    }
}

/// What the runs have suffered beyond `other`, if both have suffered something. Their harms may
/// differ, because a call that fails in one run can be slow in the next.
pub(crate) fn find_repeated_harms(runs: &[Outcome; 2], other: &Outcome) -> Harms {
    let [first, second] = runs.each_ref().map(|run| run.harms_beyond(other));
    if first.is_empty() || second.is_empty() {
        return Harms::new();
    }
    &first | &second
}
