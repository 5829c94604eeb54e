//! Waiters get their locks, and nothing is left behind.

use super::excuses::{Excuse, Stalls, StallsByWorker};
use super::{MILLI, SECOND, Verdict, bodies, millis};
use crate::chaos::evidence::{Body, Call, Evidence};
use crate::chaos::plan::Kind;

/// The longest lease of a call plus a second. After this time without faults, their effects are over.
fn settled(evidence: &Evidence) -> u64 {
    // Mild faults leave no lock without a holder, so nobody has to wait for the end of a lease.
    if evidence.run.mild {
        return evidence.run.healed + evidence.run.presence() + SECOND;
    }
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

/// R5: after the last fault, a waiter gets a free lock within one heartbeat (on a quorum two), and all calls end.
pub(super) fn nobody_is_left_waiting(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R5 nobody is left waiting").needs(20);
    // the lock may have gone to a waiter of any worker
    let delays = [
        (Excuse::Stall, Stalls::new(&evidence.stalls)),
        (
            Excuse::Starved,
            Stalls::new(evidence.stalls.iter().chain(&evidence.starved)),
        ),
    ];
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
        let waits_until = call.body.as_ref().map_or(ended, |body| body.begin);
        if waits_until < quiet || !call.options.queues {
            continue;
        }
        for (key, free, next) in &idle {
            let from = (*free).max(call.want).max(quiet);
            let to = (*next).min(waits_until);
            if *key != call.options.key || to <= from {
                continue;
            }
            verdict.checked += 1;
            let mut waits = waits(&departures, key, from, to);
            waits.retain(|(from, to)| to - from > bound);
            if waits.is_empty() {
                verdict.unexcused += 1;
                continue;
            }
            let explains = |stalls: &Stalls| {
                (waits.iter()).all(|(from, to)| to - from <= bound + stalls.sum(*from, *to))
            };
            let excuse = delays.iter().find(|(_, stalls)| explains(stalls));
            verdict.blame(excuse.map(|(excuse, _)| *excuse), || {
                let (id, idle) = (&call.id, millis(to - from));
                format!("{key}: {id} waited from {from} for {idle} ms, and nobody had the lock")
            });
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

/// Splits the time between two moments wherever a call ended. Each ending call may hand the lock to a waiter that hasn't noticed yet.
fn waits(departures: &[(u64, &str)], key: &str, from: u64, to: u64) -> Vec<(u64, u64)> {
    let first = departures.partition_point(|(at, _)| *at <= from);
    let between = departures.iter().skip(first).take_while(|(at, _)| *at < to);
    let ends = between.filter(|(_, of)| *of == key).map(|(at, _)| *at);
    let mut last = from;
    let wait = |end| (std::mem::replace(&mut last, end), end);
    ends.chain([to]).map(wait).collect()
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
    // the few deaths of a short run may all miss the holders
    let least = usize::from(evidence.run.is_long() && evidence.run.selects(Kind::WorkerKilled));
    let mut verdict = Verdict::new("R6 freed after a death").needs(least);
    let (bodies, stalls) = (bodies(evidence), StallsByWorker::new(evidence));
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
            let due = death.from + call.options.lease * MILLI + SECOND;
            let until = |worker| put_off(evidence, worker, death.from, due);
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
                continue;
            };
            verdict.checked += 1;
            let until = until(waits.worker);
            let later = bodies.get(call.options.key.as_str()).into_iter().flatten();
            let entered = later
                .map(|(_, next)| next.begin)
                .find(|next| *next > body.begin);
            if entered.is_some_and(|entered| entered <= until) {
                continue;
            }
            // the dead holder's last renewal, or the waiter's request, may have been slow
            let end = entered.unwrap_or(u64::MAX).min(gone(evidence, waits));
            let stood = stalls.of(waits.worker).sum(death.from, end);
            let is_slow =
                stood > 0 && end <= put_off(evidence, waits.worker, death.from, due + stood);
            verdict.blame(is_slow.then_some(Excuse::Stall), || {
                format!(
                    "{}: {} was killed at {} and nobody had entered by {until}, though {} waited",
                    call.options.key, call.id, death.from, waits.id
                )
            });
        }
    }
    verdict.rest_is_unexcused()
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
    verdict.rest_is_unexcused()
}
