//! No call fails, and no lock is lost, without a cause.

use super::excuses::{Excuse, Stalls, StallsByWorker};
use super::{MILLI, SECOND, Verdict};
use crate::chaos::evidence::{Call, Evidence, Fault};

/// The results of calls that need no excuse.
const OWN_ENDS: [&str; 6] = [
    "ok",
    "early",
    "cancelled",
    "panicked",
    "Busy",
    "WaitTimedOut",
];

/// The longest timeout of a request.
const REQUEST: u64 = 500 * MILLI;

/// R5b: a call only fails because of the storage, or loses its lock, if a fault or stalls explain that.
pub(super) fn no_call_fails_without_a_cause(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R5b no call fails without a cause").needs(50);
    let stalls = StallsByWorker::new(evidence);
    for call in &evidence.calls {
        let Some((at, how)) = &call.left else {
            continue;
        };
        verdict.checked += 1;
        let stalls = stalls.of(call.worker);
        if OWN_ENDS.contains(&how.as_str()) {
            // it only shows something if it had a lock, and a loss of that lock would have been found
            let shows = call.body.is_some() && for_a_loss(evidence, stalls, call, *at).is_none();
            verdict.unexcused += usize::from(shows);
            continue;
        }
        let excuse = match how.as_str() {
            "Lost" => for_a_loss(evidence, stalls, call, *at),
            _ => for_a_failure(evidence, stalls, call, *at),
        };
        verdict.blame(excuse, || {
            let (key, id) = (&call.options.key, &call.id);
            format!("{key}: {id} failed at {at} without a fault or stalls that may cost it: {how}")
        });
    }
    verdict
}

/// The faults that may have disturbed the requests of a call between two moments.
fn faults<'a>(
    evidence: &'a Evidence,
    call: &'a Call,
    from: u64,
    to: u64,
) -> impl Iterator<Item = &'a Fault> {
    let from = from.saturating_sub(SECOND);
    (evidence.faults.iter()).filter(move |fault| {
        fault.touches(from, to) && fault.concerns(call.worker) && fault.kind.delays_requests()
    })
}

/// Any of these faults may last longer than a lease. One that was over before the call's last lease began hasn't cost that lease.
fn for_a_loss(evidence: &Evidence, stalls: &Stalls, call: &Call, to: u64) -> Option<Excuse> {
    let last_poll = call.body.as_ref().map_or(to, |body| body.last_poll);
    let lease = call.options.lease * MILLI;
    let from = call.want.max(last_poll.saturating_sub(lease));
    let fault = faults(evidence, call, from, to).next();
    fault.map(|fault| Excuse::Fault(fault.kind)).or_else(|| {
        let is_over = stalls.exhaust(lease, last_poll.saturating_sub(lease), to);
        is_over.then_some(Excuse::Stall)
    })
}

fn for_a_failure(evidence: &Evidence, stalls: &Stalls, call: &Call, to: u64) -> Option<Excuse> {
    // a call gives up after the storage has failed for its `wait` or its lease; its last request may have been sent during the fault
    let (lease, tries_for) = (call.options.lease * MILLI, call.options.tries_for * MILLI);
    let waited = to.saturating_sub(call.want) >= tries_for;
    let fault = faults(evidence, call, call.want, to).find(|fault| {
        let outlasts = waited && fault.touches(to.saturating_sub(lease / 3), to);
        (fault.kind).costs_calls(call.options.queues && !outlasts)
    });
    fault.map(|fault| Excuse::Fault(fault.kind)).or_else(|| {
        let timeout = REQUEST.min(lease / 3);
        let from = call.want.max(to.saturating_sub(tries_for));
        let timed_out = stalls.exhaust(timeout, from.saturating_sub(SECOND), to);
        let is_late = || !call.options.queues && connects_late(evidence, stalls, call, to);
        (timed_out.then_some(Excuse::Stall)).or_else(|| is_late().then_some(Excuse::Starved))
    })
}

/// Whether a busy machine explains why a process hadn't reconnected a second after a fault. Until then, a call that can't wait gets the error
/// of the last attempt. Threads that wait for a processor count for that delay, but they excuse no failure without a stall.
fn connects_late(evidence: &Evidence, stalls: &Stalls, call: &Call, to: u64) -> bool {
    let due = call.want.saturating_sub(SECOND);
    let faults = evidence.faults.iter().filter(|fault| {
        let kind = fault.kind;
        fault.to < due
            && fault.concerns(call.worker)
            && kind.delays_requests()
            && kind.costs_calls(false)
    });
    let delays = Stalls::new(evidence.stalls.iter().chain(&evidence.starved));
    let last = faults.map(|fault| fault.to).max();
    stalls.sum(due, to) > 0 && last.is_some_and(|end| delays.sum(end, call.want) >= due - end)
}
