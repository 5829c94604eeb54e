//! Calls get the lock in the order of their arrival.

use std::collections::HashMap;

use super::excuses::{Excuse, Stalls, StallsByWorker};
use super::{SECOND, Verdict, bodies, millis};
use crate::chaos::evidence::{Call, Evidence};
use crate::chaos::journal::Share;
use crate::chaos::plan::Kind;

/// Within this time, a manager that has measured a long round trip measures twice more.
const MEASURED_AGAIN: u64 = 3 * SECOND;

/// R4: calls get the lock in the order of their arrival, unless a fault or stalls explain why a call lost its place.
///
/// Calls that never got the lock are ignored, because their tickets are unknown.
pub(super) fn first_come_first_served(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R4 first come, first served").needs(20);
    let stalls = StallsByWorker::new(evidence);
    let excuse = |call: &Call, arrived: u64, to: u64| {
        // a request before the fault keeps the place for a while
        let from = arrived.saturating_sub(SECOND);
        let fault = evidence.faults.iter().find(|fault| {
            fault.touches(from, to) && fault.kind.costs_places() && fault.concerns(call.worker)
        });
        let is_gone = || (stalls.of(call.worker)).exhaust(evidence.run.presence(), from, to);
        (fault.map(|fault| Excuse::Fault(fault.kind)))
            .or_else(|| is_gone().then_some(Excuse::Stall))
    };
    let mut places: HashMap<&str, (usize, u64)> = HashMap::new();
    for (place, (at, _, ticket)) in evidence.arrivals.iter().enumerate() {
        places.entry(ticket).or_insert((place, *at));
    }
    let mut first_grants: HashMap<&str, (usize, usize)> = HashMap::new();
    for (order, (ticket, arrivals)) in evidence.arrivals_before_grant.iter().enumerate() {
        first_grants.entry(ticket).or_insert((order, *arrivals));
    }
    for (key, mut bodies) in bodies(evidence) {
        // functions that share a lock may start in another order than they got it
        if bodies
            .iter()
            .any(|(call, _)| call.options.share != Share::Alone)
        {
            bodies.sort_by_key(|(_, body)| body.token);
        }
        let arrived: Vec<_> = bodies
            .into_iter()
            .filter_map(|(call, body)| Some((call, body, *places.get(body.owner.as_str())?)))
            .collect();
        let mut last = 0;
        for (index, (call, body, (place, at))) in arrived.iter().enumerate() {
            verdict.checked += 1;
            if *place >= last {
                last = *place;
                verdict.unexcused += usize::from(excuse(call, *at, body.begin).is_none());
                continue;
            }
            // the first call that overtook it, for the shortest time in which a fault must have happened
            let overtook = arrived
                .iter()
                .take(index)
                .find(|(_, other, (later, _))| other.begin >= *at && later > place);
            let Some((other, entered, (later, _))) = overtook else {
                continue;
            };
            // A reader whose first grant came before the other call's wasn't overtaken. A later
            // fault can still end its reservation, and then its token is from a second grant.
            let own_grant = first_grants.get(body.owner.as_str());
            let is_earlier = match (own_grant, first_grants.get(entered.owner.as_str())) {
                (Some((own, _)), Some((others, _))) => own < others,
                // The other call never waited, so its arrival was its grant.
                (Some((_, arrivals)), None) => arrivals <= later,
                (None, _) => false,
            };
            let granted_first = call.options.share == Share::Readers && is_earlier;
            let until = if granted_first {
                body.begin.max(entered.begin)
            } else {
                entered.begin
            };
            verdict.blame(excuse(call, *at, until), || {
                format!(
                    "{key}: {} entered at {} before {}, which had arrived before it and entered at {}",
                    other.id, entered.begin, call.id, body.begin
                )
            });
        }
    }
    verdict
}

/// R4b: a ticket lives for four heartbeats of its process. The lock isn't given to a ticket that has been dead for long.
pub(super) fn the_dead_are_passed_over(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R4b the dead are passed over").needs(20);
    let expiry = evidence.run.presence() + evidence.run.moment;
    let slow_replies = || (evidence.stalls.iter()).filter(|stall| stall.worker.is_none());
    let stalls = Stalls::new(slow_replies());
    let deaths: HashMap<u32, u64> = evidence
        .deaths
        .iter()
        .map(|(at, process)| (*process, *at))
        .collect();
    for (at, key, process) in &evidence.grants {
        verdict.checked += 1;
        if let Some(death) = deaths.get(process)
            && *at > death + expiry
        {
            // if a clock is set back, tickets live longer, and late requests are still executed; a server that was paused executes the last
            // heartbeat of the dead when it runs again; over a slow network, heartbeats are rarer, and tickets live longer
            let longer = [
                Kind::ServerClockBack,
                Kind::ServerPaused,
                Kind::MasterFrozen,
                Kind::MajorityPaused,
                Kind::LongRoundTrips,
                Kind::Latency,
                Kind::SlowThenSilent,
            ];
            let from = death.saturating_sub(expiry);
            let mut faults = evidence.faults.iter();
            let fault =
                faults.find(|fault| longer.contains(&fault.kind) && fault.touches(from, *at));
            // a presence ends with five round trips if those are longer than a heartbeat
            let measured = slow_replies()
                .filter(|it| it.touches(death.saturating_sub(MEASURED_AGAIN), *death));
            let round_trip = measured.map(|it| it.to - it.from).max().unwrap_or(0);
            let raised = (5 * round_trip).saturating_sub(evidence.run.heartbeat);
            // a server that is slow executes the last heartbeat late too
            let is_slow = raised + stalls.sum(from, at - expiry) >= at - expiry - death;
            let excuse = fault.map(|fault| Excuse::Fault(fault.kind));
            verdict.blame(excuse.or(is_slow.then_some(Excuse::Stall)), || {
                let dead = millis(at - death);
                format!("{key}: given to a ticket of process {process}, which had been dead for {dead} ms")
            });
        }
    }
    verdict.rest_is_unexcused()
}
