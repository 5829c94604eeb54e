//! A lease lasts as long as it says.
//!
//! The other rules can't show that. Their runs have leases that a single fault outlasts, so R5b lets
//! any fault excuse a lost lock, and R1 ends a paused function at its last poll.

use super::exclusion::overlaps_until;
use super::excuses::{Excuse, StallsByWorker};
use super::{MILLI, Verdict, millis};
use crate::chaos::evidence::{Body, Call, Evidence};

/// R14: stalls, pauses and delays far below the lease cancel no function, and no other function
/// starts before it has finished or was dropped. Only a function that ran during such a fault counts
/// as a case.
pub(super) fn a_lease_outlasts_mild_faults(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R14 a lease outlasts mild faults").needs(5);
    let stalls = StallsByWorker::new(evidence);
    for call in &evidence.calls {
        let (Some(body), Some((left, how))) = (&call.body, &call.left) else {
            continue;
        };
        let is_disturbed = evidence
            .faults
            .iter()
            .filter(|fault| fault.kind.delays_requests() && fault.concerns(call.worker))
            .any(|fault| fault.touches(body.begin, end(body)));
        let is_lost = how == "Lost";
        if !is_disturbed && !is_lost {
            continue;
        }
        verdict.checked += 1;
        let excuse = find_excuse(evidence, &stalls, call, body.begin, *left);
        if !is_lost {
            verdict.unexcused += usize::from(excuse.is_none());
            continue;
        }
        verdict.blame(excuse, || {
            format!(
                "{}: {} began at {}, and had lost its lease of {} ms after {} ms",
                call.options.key,
                call.id,
                body.begin,
                call.options.lease,
                millis(left - body.begin)
            )
        });
    }
    for overlap in overlaps_until(evidence, end) {
        let (first, running) = overlap.first;
        let (second, started) = overlap.second;
        let excuse = find_excuse(evidence, &stalls, first, running.begin, started.begin);
        verdict.blame(excuse, || {
            format!(
                "{}: {} began at {}, {} ms after {}, which had a lease of {} ms and hadn't finished",
                first.options.key,
                second.id,
                started.begin,
                millis(started.begin - running.begin),
                first.id,
                first.options.lease
            )
        });
    }
    verdict
}

/// A paused function is still in the middle of its work, although it isn't polled.
fn end(body: &Body) -> u64 {
    body.last_sign.max(body.dropped)
}

/// No planned fault is an excuse. A busy machine is one if it stalls for half of the lease while the
/// function runs, or if it causes a failover.
fn find_excuse(
    evidence: &Evidence,
    stalls: &StallsByWorker,
    call: &Call,
    from: u64,
    to: u64,
) -> Option<Excuse> {
    let topology = evidence.run.topology;
    let mut faults = evidence.faults.iter();
    if faults.any(|fault| topology.forgets(fault.kind) && fault.touches(call.want, to)) {
        return Some(Excuse::LostData);
    }
    let lease = call.options.lease * MILLI;
    let is_over = stalls.of(call.worker).exhaust(lease, from, to);
    is_over.then_some(Excuse::Stall)
}
