//! The limits of a result: the goal that it should meet, and the gate that it must meet.

use serde::Serialize;

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Goal {
    pub(super) goal: f64,
    pub(super) gate: f64,
    pub(super) more_is_better: bool,
}

/// How a result compares with its goal.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Verdict {
    Met,
    WithinGate,
    Missed,
}

impl Goal {
    pub(crate) fn at_least(goal: f64, gate: f64) -> Self {
        Self {
            goal,
            gate,
            more_is_better: true,
        }
    }

    pub(crate) fn at_most(goal: f64, gate: f64) -> Self {
        Self {
            goal,
            gate,
            more_is_better: false,
        }
    }

    /// A goal for a ratio of times, of which more is better. It fails at half of `today`, its value in a full run.
    pub(crate) fn speed(goal: f64, today: f64) -> Self {
        Self::at_least(goal, today / 2.0)
    }

    /// A goal for a ratio of times, of which less is better. It fails at twice `today`, its value in a full run.
    pub(crate) fn cost(goal: f64, today: f64) -> Self {
        Self::at_most(goal, today * 2.0)
    }

    /// A goal for a figure that depends on the machine, so that no value fails the run.
    pub(crate) fn without_gate(at_most: f64) -> Self {
        Self::at_most(at_most, f64::INFINITY)
    }

    /// A result that couldn't be measured misses its goal.
    pub(super) fn verdict(self, value: f64) -> Verdict {
        let reaches = |bound| {
            if self.more_is_better {
                value >= bound
            } else {
                value <= bound
            }
        };
        match (reaches(self.goal), reaches(self.gate)) {
            (true, true) => Verdict::Met,
            (false, true) => Verdict::WithinGate,
            (_, false) => Verdict::Missed,
        }
    }

    pub(super) fn text(self, value: f64) -> String {
        let sign = if self.more_is_better { ">=" } else { "<=" };
        let verdict = match self.verdict(value) {
            Verdict::Met => "met",
            Verdict::WithinGate => "within the gate",
            Verdict::Missed => "MISSED",
        };
        match self.gate.is_finite() {
            true => format!("{sign} {} ({}): {verdict}", self.goal, self.gate),
            false => format!(
                "{sign} {}: {}",
                self.goal,
                verdict.replace("within the gate", "not met")
            ),
        }
    }
}
