//! Checks the promises with the records of one run. There is no I/O here.

mod exclusion;
mod excuses;
mod failures;
mod fencing;
mod floor;
mod lease;
mod liveness;
mod once;
mod order;
#[cfg(test)]
mod planted;

use std::collections::BTreeMap;

use super::evidence::{Body, Call, Evidence};
use super::plan::Kind;

pub use exclusion::overlaps;
pub use excuses::Excuse;
pub use liveness::{Handoff, handoffs};

const MILLI: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MILLI;

/// The result for one promise.
#[derive(Clone, Debug)]
pub struct Verdict {
    /// The promise.
    pub promise: &'static str,
    /// The number of checked cases.
    pub checked: usize,
    /// The number of cases that held, and that needed no excuse. For a lost lock and for the order, only those that had none either.
    pub unexcused: usize,
    /// How many of those the run needs.
    pub least: usize,
    /// The violations that are excused, by kind.
    pub excused: BTreeMap<Excuse, usize>,
    /// The problems, with a sentence for each.
    pub wrong: Vec<String>,
}

impl Verdict {
    fn new(promise: &'static str) -> Self {
        Self {
            promise,
            checked: 0,
            unexcused: 0,
            least: 0,
            excused: BTreeMap::new(),
            wrong: Vec::new(),
        }
    }

    /// Sets how many unexcused cases a short run needs. A long one needs ten times as many.
    fn needs(self, least: usize) -> Self {
        Self { least, ..self }
    }

    /// Counts a violation.
    fn blame(&mut self, excuse: Option<Excuse>, sentence: impl FnOnce() -> String) {
        match excuse {
            Some(excuse) => *self.excused.entry(excuse).or_default() += 1,
            None => self.wrong.push(sentence()),
        }
    }

    /// Ends the check of a rule for which each case without a violation counts.
    fn rest_is_unexcused(mut self) -> Self {
        self.unexcused = (self.checked).saturating_sub(self.excuses() + self.wrong.len());
        self
    }

    /// The number of excused violations.
    #[must_use]
    pub fn excuses(&self) -> usize {
        self.excused.values().sum()
    }

    /// Whether the run has too few unexcused cases to say that the promise holds.
    #[must_use]
    pub fn is_inconclusive(&self) -> bool {
        self.unexcused < self.least
    }
}

/// Checks a run.
#[must_use]
pub fn judge(evidence: &Evidence) -> Vec<Verdict> {
    let mut verdicts = vec![
        exclusion::one_body_at_a_time(evidence),
        fencing::no_stale_write(evidence),
        fencing::tokens_grow(evidence),
        liveness::nobody_is_left_waiting(evidence),
        failures::no_call_fails_without_a_cause(evidence),
        liveness::freed_after_a_death(evidence),
        exclusion::no_poll_after_the_deadline(evidence),
        liveness::nothing_is_left(evidence),
        floor::something_happened(evidence),
    ];
    if evidence.run.topology.keeps_order() {
        verdicts.push(order::first_come_first_served(evidence));
        verdicts.push(order::the_dead_are_passed_over(evidence));
    }
    verdicts.sort_by_key(|verdict| verdict.promise);
    if !evidence.payments.is_empty() {
        verdicts.push(once::no_run_while_a_result_is_stored(evidence));
        verdicts.push(once::a_repeated_run_is_told(evidence));
        verdicts.push(once::refuse_pays_at_most_once(evidence));
        verdicts.push(once::no_run_after_a_success(evidence));
    }
    if evidence.run.mild {
        verdicts.push(lease::a_lease_outlasts_mild_faults(evidence));
    }
    if evidence.run.is_long() {
        verdicts.iter_mut().for_each(|verdict| verdict.least *= 10);
    }
    verdicts
}

/// The calls whose functions ran, by key, sorted by start.
fn bodies(evidence: &Evidence) -> BTreeMap<&str, Vec<(&Call, &Body)>> {
    let mut keys: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for call in &evidence.calls {
        if let Some(body) = &call.body {
            keys.entry(&call.options.key)
                .or_default()
                .push((call, body));
        }
    }
    for bodies in keys.values_mut() {
        bodies.sort_by_key(|(_, body)| body.begin);
    }
    keys
}

/// Whether the server may have lost the lock of `old`, so that `new` could run at the same time until `old` noticed.
fn forgotten(evidence: &Evidence, (old, old_body): (&Call, &Body), new: &Body) -> bool {
    let topology = evidence.run.topology;
    evidence.faults.iter().any(|fault| {
        let known = fault.to + old.options.lease * MILLI;
        let mut others = evidence.faults.iter().filter(|other| *other != fault);
        topology.forgets(fault.kind)
            && (topology.forgets_alone() || others.any(|other| other.touches(old.want, new.begin)))
            && old.want <= fault.to
            && new.begin >= fault.from
            && old_body.last_poll <= known
    })
}

/// Whether a process was paused between two moments, by a fault or because the machine was busy.
fn stood_still(evidence: &Evidence, worker: usize, from: u64, to: u64) -> bool {
    let pauses = [Kind::WorkerPausedShort, Kind::WorkerPausedLong];
    evidence.faults.iter().any(|fault| {
        fault.worker == Some(worker) && pauses.contains(&fault.kind) && fault.touches(from, to)
    }) || evidence
        .stalls
        .iter()
        .any(|stall| stall.worker == Some(worker) && stall.touches(from, to))
}

/// Whether a process was paused between the check of the deadline and the function's first instruction. It then finishes this one poll.
fn paused_before_it_began(evidence: &Evidence, (call, body): (&Call, &Body)) -> bool {
    /// For at most this long after a pause, a process does what it was about to do before.
    const AWAKE: u64 = MILLI;
    body.last_poll == body.begin
        && body.late.iter().any(|(at, ..)| *at == body.begin)
        && stood_still(evidence, call.worker, body.begin - AWAKE, body.begin)
}

fn millis(nanos: u64) -> u64 {
    nanos / MILLI
}
