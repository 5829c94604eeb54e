//! Histories of runs with mild faults and a lease of 30 s, for R14.

use super::*;

/// Two functions of one key. The first one's worker is paused for this long, just after it starts.
fn paused_for(length: u64) -> Evidence {
    let mut evidence = history(&[(1, length + 10, 5), (1, 5, 5)]);
    evidence.run.mild = true;
    evidence.run.healed = 100 * SECOND;
    for call in &mut evidence.calls {
        call.options.lease = 30_000;
    }
    let worker = Some(evidence.calls[0].worker);
    let from = body(&mut evidence, 0).begin + MILLI;
    let to = from + length * MILLI;
    let pause = fault(Kind::WorkerPausedLong, worker, from, to);
    evidence.faults.push(pause);
    evidence.stalls.push(Stall { worker, from, to });
    evidence
}

/// The first function is never polled after the pause, but dropped.
fn drop_first(evidence: &mut Evidence, how: &str) {
    evidence.calls[0].left.as_mut().unwrap().1 = how.to_owned();
    let first = body(evidence, 0);
    first.dropped = first.last_sign;
    first.last_poll = first.begin;
    first.last_sign = first.begin;
    first.ended = false;
}

fn broken_rules(evidence: &Evidence) -> Vec<&'static str> {
    judge(evidence)
        .into_iter()
        .filter(|verdict| !verdict.wrong.is_empty())
        .map(|verdict| verdict.promise.split(' ').next().unwrap())
        .filter(|rule| *rule != "R9")
        .collect()
}

#[test]
fn only_a_function_that_ran_during_a_fault_counts_as_a_case() {
    let evidence = paused_for(3_000);
    assert_eq!(broken_rules(&evidence), [""; 0]);
    let verdict = judge(&evidence).pop().unwrap();
    assert!(verdict.promise.starts_with("R14"));
    assert_eq!(verdict.unexcused, 1);
    assert!(verdict.is_inconclusive());
}

#[test]
fn a_lock_that_is_lost_in_less_than_half_of_its_lease_is_found() {
    for (pause, expected) in [(3_000, &["R14"][..]), (14_999, &["R14"]), (15_000, &[])] {
        let mut evidence = paused_for(pause);
        drop_first(&mut evidence, "Lost");
        assert_eq!(broken_rules(&evidence), expected, "{pause}");
    }
}

#[test]
fn a_function_that_starts_beside_a_paused_one_is_found() {
    let mut evidence = paused_for(3_000);
    // The caller drops the first call after the pause, so it reports no lost lock.
    drop_first(&mut evidence, "cancelled");
    assert_eq!(broken_rules(&evidence), [""; 0]);
    body(&mut evidence, 1).begin -= 1_500 * MILLI;
    assert_eq!(broken_rules(&evidence), ["R14"]);
}

#[test]
fn a_failover_excuses_a_lost_lock_only_if_it_happened_during_the_call() {
    for (at, expected) in [(11 * SECOND, &[][..]), (5 * SECOND, &["R14"])] {
        let mut evidence = paused_for(3_000);
        evidence.run.topology = Topology::Sentinel;
        drop_first(&mut evidence, "Lost");
        evidence
            .faults
            .push(fault(Kind::Failover, None, at, at + 1));
        assert_eq!(broken_rules(&evidence), expected, "{at}");
    }
}
