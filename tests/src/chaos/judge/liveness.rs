//! Waiters get their locks, and nothing is left behind.

use super::{MILLI, SECOND, Verdict, bodies, millis, stalled};
use crate::chaos::evidence::{Body, Call, Evidence};
use crate::chaos::plan::Kind;

/// The longest lease of a call plus a second. After this time without faults, their effects are over.
fn settled(evidence: &Evidence) -> u64 {
    let lease = evidence
        .calls
        .iter()
        .map(|call| call.options.lease * MILLI)
        .max()
        .unwrap_or(0);
    evidence.run.healed + lease + SECOND
}

/// A handoff from one function to the next, which was waiting.
#[derive(Clone, Copy, Debug)]
pub struct Handoff {
    /// How long nobody had the lock.
    pub idle: u64,
    /// Whether there was a fault between the two.
    pub during_a_fault: bool,
}

/// For each function, when its key was last used before.
fn turns(evidence: &Evidence) -> Vec<(u64, (&Call, &Body))> {
    let mut turns = Vec::new();
    for bodies in bodies(evidence).into_values() {
        let mut free = 0;
        for next in bodies {
            turns.push((free, next));
            free = free.max(next.1.last_sign);
        }
    }
    turns
}

/// All handoffs.
#[must_use]
pub fn handoffs(evidence: &Evidence) -> Vec<Handoff> {
    turns(evidence)
        .into_iter()
        .filter(|(free, (call, body))| {
            call.options.queues && call.want < *free && *free < body.begin
        })
        .map(|(free, (_, body))| Handoff {
            idle: body.begin - free,
            during_a_fault: evidence
                .faults
                .iter()
                .any(|fault| fault.touches(free, body.begin)),
        })
        .collect()
}

/// R5: after the last fault, a waiter gets a free lock within one heartbeat (on a quorum two), and all calls end. Without a fault, no call
/// ever fails because of the storage.
pub(super) fn nobody_is_left_waiting(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R5 nobody is left waiting");
    let quiet = settled(evidence);
    // on a quorum, several callers may get some nodes each; then the next request succeeds
    let attempts = u64::from(evidence.run.topology.attempts_for_a_free_lock());
    let bound = evidence.run.heartbeat * attempts + evidence.run.moment;
    let end = evidence
        .calls
        .iter()
        .filter_map(|call| call.left.as_ref())
        .map(|(at, _)| *at)
        .max()
        .unwrap_or(0);
    let ends = last_uses(evidence);
    let last = ends.iter().map(|(key, free)| (*key, *free, end));
    let idle: Vec<_> = turns(evidence)
        .into_iter()
        .map(|(free, (call, body))| (call.options.key.as_str(), free, body.begin))
        .chain(last)
        .filter(|(_, _, next)| *next > quiet)
        .collect();
    let mut departures: Vec<(u64, &str)> = evidence
        .calls
        .iter()
        .filter(|call| call.body.is_none())
        .filter_map(|call| Some((call.left.as_ref()?.0, call.options.key.as_str())))
        .collect();
    departures.sort_unstable();
    for call in &evidence.calls {
        let ended = gone(evidence, call).min(end);
        if let Some((at, how)) = &call.left
            && !OWN_ENDS.contains(&how.as_str())
            && !excused(evidence, call, (*at, how))
        {
            verdict.wrong.push(format!(
                "{}: {} failed at {at} without a fault that may cost it: {how}",
                call.options.key, call.id
            ));
        }
        if ended < quiet {
            continue;
        }
        verdict.checked += 1;
        if !call.options.queues {
            continue;
        }
        let waits_until = call.body.as_ref().map_or(ended, |body| body.begin);
        for (key, free, next) in &idle {
            let from = (*free).max(call.want).max(quiet);
            let to = (*next).min(waits_until);
            if *key != call.options.key
                || to <= from
                || longest_wait(&departures, key, from, to) <= bound
            {
                continue;
            }
            let mut stalls = evidence.stalls.iter().chain(&evidence.starved);
            if stalls.any(|stall| stall.touches(from, to)) {
                verdict.excused += 1;
            } else {
                verdict.wrong.push(format!(
                    "{key}: {} waited from {from} for {} ms, and nobody had the lock",
                    call.id,
                    millis(to - from)
                ));
            }
        }
    }
    verdict.wrong.extend(
        evidence
            .outcome
            .iter()
            .filter(|line| line.starts_with("hung "))
            .cloned(),
    );
    verdict
}

/// The results of calls that need no fault as an excuse.
const OWN_ENDS: [&str; 6] = [
    "ok",
    "early",
    "cancelled",
    "panicked",
    "Busy",
    "WaitTimedOut",
];

/// Whether a fault or a pause explains why a call failed. Any fault may last longer than a lease, and so cause a lost lock.
fn excused(evidence: &Evidence, call: &Call, (to, how): (u64, &str)) -> bool {
    let from = call.want.saturating_sub(SECOND);
    // a call gives up after the storage has failed for its `wait` or its lease; its last request may have been sent during the fault
    let waited = to.saturating_sub(call.want) >= call.options.tries_for * MILLI;
    let request = call.options.lease * MILLI / 3;
    // a process that has never reached the storage doesn't try again
    let process = call.id.split('/').next();
    let mut others = (evidence.calls.iter()).filter(|call| call.id.split('/').next() == process);
    let reached = others.any(|other| other.body.as_ref().is_some_and(|body| body.begin < to));
    let mut faults = evidence.faults.iter();
    faults.any(|fault| {
        let outlasts = waited && fault.touches(to.saturating_sub(request), to);
        (how == "Lost"
            || fault
                .kind
                .costs_calls(call.options.queues && !outlasts && reached))
            && fault.concerns(call.worker)
            && fault.touches(from, to)
    }) || stalled(evidence, call.worker, from, to)
}

/// When a call ended, or its process was killed. `u64::MAX` if neither happened.
fn gone(evidence: &Evidence, call: &Call) -> u64 {
    if let Some((at, _)) = call.left {
        return at;
    }
    let deaths = evidence.faults.iter().filter(|fault| {
        fault.kind == Kind::WorkerKilled
            && fault.worker == Some(call.worker)
            && fault.from >= call.want
    });
    deaths.map(|death| death.from).min().unwrap_or(u64::MAX)
}

/// The longest time between two moments in which no call ended. Each ending call may hand the lock to a waiter that hasn't noticed yet.
fn longest_wait(departures: &[(u64, &str)], key: &str, from: u64, to: u64) -> u64 {
    let first = departures.partition_point(|(at, _)| *at <= from);
    let (mut longest, mut last) = (0, from);
    for (at, of) in departures.iter().skip(first) {
        if *at >= to {
            break;
        }
        if *of == key {
            longest = longest.max(at - last);
            last = *at;
        }
    }
    longest.max(to - last)
}

fn last_uses(evidence: &Evidence) -> Vec<(&str, u64)> {
    bodies(evidence)
        .into_iter()
        .map(|(key, bodies)| {
            (
                key,
                bodies
                    .iter()
                    .map(|(_, body)| body.last_sign)
                    .max()
                    .unwrap_or(0),
            )
        })
        .collect()
}

/// R6: after a holder was killed, a waiter gets the lock within a lease and a second. If a fault stops its requests, that adds the length
/// of the fault, and a second to reconnect. If the dead process shared the lock, the waiter may have to wait for the other holders.
pub(super) fn freed_after_a_death(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R6 freed after a death");
    let bodies = bodies(evidence);
    for death in evidence
        .faults
        .iter()
        .filter(|fault| fault.kind == Kind::WorkerKilled)
    {
        let dead = evidence
            .calls
            .iter()
            .filter_map(|call| Some((call, call.body.as_ref()?)))
            .filter(|(call, body)| {
                death.worker == Some(call.worker)
                    && call.left.is_none()
                    && !body.ended
                    && gone(evidence, call) == death.from
            });
        for (call, body) in dead {
            let until = |worker| {
                put_off(
                    evidence,
                    worker,
                    death.from,
                    death.from + call.options.lease * MILLI + SECOND,
                )
            };
            let waits = evidence
                .calls
                .iter()
                .filter(|other| {
                    other.options.key == call.options.key
                        && other.options.queues
                        && other.want < death.from
                        && (gone(evidence, other) > until(other.worker)
                            || other
                                .body
                                .as_ref()
                                .is_some_and(|next| next.begin > death.from))
                })
                .min_by_key(|other| until(other.worker));
            let shared = bodies.get(call.options.key.as_str()).is_some_and(|bodies| {
                bodies.iter().any(|(other, concurrent)| {
                    other.id != call.id
                        && concurrent.begin < death.from
                        && gone(evidence, other) > death.from
                })
            });
            let Some(waits) = waits.filter(|_| !shared) else {
                verdict.excused += 1;
                continue;
            };
            verdict.checked += 1;
            let until = until(waits.worker);
            let entered = bodies.get(call.options.key.as_str()).is_some_and(|bodies| {
                bodies
                    .iter()
                    .any(|(_, next)| next.begin > body.begin && next.begin <= until)
            });
            if entered {
                continue;
            }
            // the dead holder's last renewal, or the waiter's request, may have been slow
            if stalled(evidence, waits.worker, death.from, until) {
                verdict.excused += 1;
            } else {
                verdict.wrong.push(format!(
                    "{}: {} was killed at {} and nobody had entered by {until}, though {} waited",
                    call.options.key, call.id, death.from, waits.id
                ));
            }
        }
    }
    verdict
}

fn put_off(evidence: &Evidence, worker: usize, from: u64, mut until: u64) -> u64 {
    for fault in &evidence.faults {
        if fault.kind.costs_places() && fault.concerns(worker) && fault.touches(from, until) {
            until += fault.to - fault.from.max(from).min(fault.to) + SECOND;
        }
    }
    until
}

/// R8: no lock, ticket or queue is left, and all keys expire.
pub(super) fn nothing_is_left(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R8 nothing is left");
    verdict.checked = 1;
    verdict.wrong.extend(
        evidence
            .outcome
            .iter()
            .filter(|line| !line.starts_with("hung "))
            .cloned(),
    );
    verdict
}
