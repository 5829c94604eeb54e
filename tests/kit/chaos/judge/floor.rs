//! Checks that enough happened in a run.

use std::collections::HashMap;

use super::excuses::{Excuse, Stalls};
use super::{SECOND, Verdict};
use crate::chaos::evidence::Evidence;
use crate::chaos::payments::Step;
use crate::chaos::plan::Kind;
use crate::chaos::topology::Topology;

/// R9: enough functions ran, every kind of fault happened, and the lock worked after each. A long run must have every kind
/// ten times, and also stale writes.
pub(super) fn something_happened(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R9 enough happened");
    let run = &evidence.run;
    let mut begins: Vec<u64> = evidence
        .calls
        .iter()
        .filter_map(|call| Some(call.body.as_ref()?.begin))
        .collect();
    begins.sort_unstable();
    verdict.checked = begins.len();
    let least = usize::try_from(run.seconds * 2).unwrap_or(usize::MAX);
    if begins.len() < least {
        verdict.wrong.push(format!(
            "only {} bodies ran; {least} are the least that says something",
            begins.len()
        ));
    }
    let mut counts: HashMap<Kind, usize> = HashMap::new();
    for fault in &evidence.faults {
        *counts.entry(fault.kind).or_default() += 1;
    }
    for kind in run.topology.kinds().filter(|kind| run.selects(*kind)) {
        let rare = run.topology.rare().contains(&kind);
        let each = match (run.is_long(), rare) {
            (true, false) => 10,
            (true, true) => 3,
            (false, false) => 1,
            (false, true) => 0,
        };
        if evidence.skipped.contains(&kind) {
            continue;
        }
        let count = counts.get(&kind).copied().unwrap_or(0);
        if count < each {
            verdict.wrong.push(format!(
                "{} was there {count} times; {each} are the least",
                kind.name()
            ));
        }
    }
    check_recoveries(evidence, &begins, &mut verdict);
    let refused = evidence
        .store
        .iter()
        .filter(|access| !access.accepted)
        .count();
    if run.is_long() && run.only.is_empty() && refused == 0 {
        verdict
            .wrong
            .push("the store had nothing to refuse: no stale holder ever came to it".to_owned());
    }
    if run.is_long() && run.only.is_empty() && run.topology != Topology::Quorum {
        let steps = || evidence.payments.values().flatten().map(|entry| entry.step);
        for (what, count) in [
            (
                "replays",
                steps()
                    .filter(|step| matches!(step, Step::Replayed { .. }))
                    .count(),
            ),
            (
                "repeated runs",
                steps()
                    .filter(|step| matches!(step, Step::Begin { told: true, .. }))
                    .count(),
            ),
            (
                "refusals",
                steps().filter(|step| *step == Step::Refused).count(),
            ),
            (
                "shutdowns",
                steps().filter(|step| *step == Step::Shutdown).count(),
            ),
        ] {
            if count < 10 {
                verdict
                    .wrong
                    .push(format!("the payments had {count} {what}; 10 are the least"));
            }
        }
    }
    verdict.rest_is_unexcused()
}

/// A function begins soon after each fault. `begins` is sorted.
fn check_recoveries(evidence: &Evidence, begins: &[u64], verdict: &mut Verdict) {
    let stopped = evidence.run.stopped;
    // while one worker stands still, the others can go on
    let stalls = Stalls::new((evidence.stalls.iter()).filter(|stall| stall.worker.is_none()));
    for fault in evidence.faults.iter().filter(|fault| fault.to < stopped) {
        let next = begins.get(begins.partition_point(|begin| *begin < fault.to));
        let due = due(evidence, fault.to);
        if next.is_some_and(|next| *next <= due) {
            continue;
        }
        let end = next.copied().unwrap_or(stopped);
        let stood = stalls.sum(fault.to, end);
        let is_slow = stood > 0 && end <= due + stood;
        verdict.blame(is_slow.then_some(Excuse::Stall), || {
            let (kind, at) = (fault.kind.name(), fault.to);
            format!("no body began within 6 s after {kind} at {at}")
        });
    }
}

/// One lease of a dead process, and the time to reconnect.
const RECOVERY_TIME: u64 = 6 * SECOND;

/// The time until which a function must have begun after this moment. During an outage of the servers nobody gets a lock, so each outage in
/// this time starts it again.
fn due(evidence: &Evidence, at: u64) -> u64 {
    let outages = [
        Kind::MasterReplaced,
        Kind::MasterFrozen,
        Kind::MasterSwapped,
        Kind::NameMoved,
        Kind::MajorityPaused,
        Kind::MajorityRestarted,
    ];
    let faults = evidence.faults.iter();
    let mut outages: Vec<_> = faults
        .filter(|fault| outages.contains(&fault.kind) && fault.to > at)
        .collect();
    outages.sort_by_key(|fault| fault.from);
    outages.iter().fold(at + RECOVERY_TIME, |due, outage| {
        if outage.from < due {
            due.max(outage.to + RECOVERY_TIME)
        } else {
            due
        }
    })
}
