//! A boleto is paid once, or the second payment knows of the first.

use super::excuses::{Excuse, Stalls};
use super::{SECOND, Verdict};
use crate::chaos::evidence::{Evidence, Fault, Stall};
use crate::chaos::payments::{Entry, Step};
use crate::chaos::plan::Kind;
use crate::chaos::topology::Topology;

/// One run of a boleto's function.
struct Run {
    process: usize,
    token: u64,
    called: u64,
    begin: u64,
    told: bool,
    refuses: bool,
    pays: bool,
}

/// The runs of a boleto, in the order in which they got the lock.
fn runs(entries: &[Entry]) -> Vec<Run> {
    let run = |entry: &Entry| {
        let Step::Begin {
            token,
            called,
            told,
            refuses,
        } = entry.step
        else {
            return None;
        };
        let pays = !entries
            .iter()
            .any(|other| other.step == Step::Declined { token });
        Some(Run {
            process: entry.process,
            token,
            called,
            begin: entry.at,
            told,
            refuses,
            pays,
        })
    };
    let mut runs: Vec<_> = entries.iter().filter_map(run).collect();
    runs.sort_by_key(|run| run.token);
    runs
}

/// Whether the storage may have lost what `first` wrote, before `second` got the lock.
fn forgotten(evidence: &Evidence, first: &Run, second: &Run) -> bool {
    let mut faults = evidence.faults.iter();
    faults.any(|fault| {
        evidence.run.topology.forgets(fault.kind) && fault.touches(first.called, second.begin)
    })
}

/// R10: a replay has the value of a payment, and no function starts while that result is stored.
pub(super) fn no_run_while_a_result_is_stored(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R10 no run while a result is stored").needs(5);
    for (boleto, entries) in &evidence.payments {
        let runs = runs(entries);
        for entry in entries {
            let Step::Replayed { token } = entry.step else {
                continue;
            };
            verdict.checked += 1;
            let Some(paid) = runs.iter().find(|run| run.token == token && run.pays) else {
                (verdict.wrong).push(format!(
                    "boleto {boleto}: a call got the value {token}, which no payment has"
                ));
                continue;
            };
            for late in runs.iter().filter(|run| run.called > entry.at) {
                let sentence = format!(
                    "boleto {boleto}: run {} began after the result of {token} was replayed at {}",
                    late.token, entry.at
                );
                let excuse = (forgotten(evidence, paid, late).then_some(Excuse::LostData))
                    .or_else(|| for_an_unstored_result(evidence, entry, paid, late));
                verdict.blame(excuse, || sentence);
            }
        }
    }
    verdict.rest_is_unexcused()
}

/// A manager also replays its own result before the storage has it. If it then loses its lock, another manager can run the function.
fn for_an_unstored_result(
    evidence: &Evidence,
    replay: &Entry,
    paid: &Run,
    late: &Run,
) -> Option<Excuse> {
    // a later manager of the payer's process has got the result from the storage
    let is_own_replay = replay.process == paid.process && !was_shut_down(evidence, paid, replay.at);
    let is_other_manager =
        late.process != paid.process || was_shut_down(evidence, paid, late.begin);
    if !is_own_replay || !is_other_manager {
        return None;
    }
    (evidence.payments.get(&replay.boleto)?.iter()).find_map(|entry| {
        let Step::Succeeded {
            token,
            worker,
            lease,
        } = entry.step
        else {
            return None;
        };
        let excuse = for_a_lost_lock(evidence, paid, worker, lease, entry.at, late.begin);
        excuse.filter(|_| token == paid.token)
    })
}

/// Whether the manager of this run began to shut down before `until`.
fn was_shut_down(evidence: &Evidence, run: &Run, until: u64) -> bool {
    evidence.payments.values().flatten().any(|entry| {
        entry.step == Step::Shutdown
            && entry.process == run.process
            && (run.called..until).contains(&entry.at)
    })
}

/// R11: a run after a payment was told of it. Without a fault, no other run is told of one.
pub(super) fn a_repeated_run_is_told(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R11 a repeated run is told").needs(2);
    let stalls = Stalls::new(&evidence.stalls);
    for (boleto, entries) in &evidence.payments {
        let runs = runs(entries);
        for run in &runs {
            let paid: Vec<_> = runs
                .iter()
                .filter(|earlier| earlier.pays && earlier.token < run.token)
                .collect();
            verdict.checked += usize::from(run.told || !paid.is_empty());
            if !paid.is_empty() && !run.told {
                let excused = paid.iter().all(|earlier| forgotten(evidence, earlier, run));
                verdict.blame(excused.then_some(Excuse::LostData), || {
                    format!(
                        "boleto {boleto}: run {} wasn't told of an earlier payment",
                        run.token
                    )
                });
            } else if paid.is_empty() && run.told {
                // an orderly end may not have reached the storage, also of a call that never began
                let first = runs
                    .iter()
                    .map(|run| run.called)
                    .min()
                    .unwrap_or(run.called);
                let (from, to) = (first.saturating_sub(10 * SECOND), run.begin);
                let fault = (evidence.faults.iter())
                    .find(|fault| fault.kind != Kind::PasswordRotated && fault.touches(from, to));
                // the shortest timeout of a request
                let timed_out = stalls.exhaust(evidence.run.presence() / 5, from, to);
                let excuse = fault.map(|fault| Excuse::Fault(fault.kind));
                verdict.blame(excuse.or(timed_out.then_some(Excuse::Stall)), || {
                    format!(
                        "boleto {boleto}: run {} was told of an attempt that wasn't interrupted",
                        run.token
                    )
                });
            }
        }
    }
    verdict.rest_is_unexcused()
}

/// R12: a call with `on_interrupted = "refuse"` never runs after a payment.
pub(super) fn refuse_pays_at_most_once(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R12 refuse pays at most once").needs(1);
    for (boleto, entries) in &evidence.payments {
        verdict.checked += entries
            .iter()
            .filter(|entry| entry.step == Step::Refused)
            .count();
        let runs = runs(entries);
        for run in runs.iter().filter(|run| run.refuses) {
            for earlier in runs
                .iter()
                .filter(|earlier| earlier.pays && earlier.token < run.token)
            {
                let sentence = format!(
                    "boleto {boleto}: run {} refuses to repeat, and began after run {}",
                    run.token, earlier.token
                );
                // A call that refuses has waited for the replicas, so a failover keeps its mark.
                let only_fails_over = matches!(
                    evidence.run.topology,
                    Topology::Sentinel | Topology::Cluster
                );
                let is_kept = earlier.refuses && only_fails_over;
                let is_excused = !is_kept && forgotten(evidence, earlier, run);
                verdict.blame(is_excused.then_some(Excuse::LostData), || sentence);
            }
        }
    }
    verdict.rest_is_unexcused()
}

/// R13: no function runs after one that has succeeded, unless that one's lock was lost before its result was stored. A release that is only
/// late excuses nothing, because the lock is renewed until then.
pub(super) fn no_run_after_a_success(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R13 no run after a success").needs(2);
    for (boleto, entries) in &evidence.payments {
        let runs = runs(entries);
        for entry in entries {
            let Step::Succeeded {
                token,
                worker,
                lease,
            } = entry.step
            else {
                continue;
            };
            verdict.checked += 1;
            let mut later = runs.iter().skip_while(|run| run.token != token);
            let (Some(first), Some(second)) = (later.next(), later.next()) else {
                continue;
            };
            let excuse =
                (forgotten(evidence, first, second).then_some(Excuse::LostData)).or_else(|| {
                    for_a_lost_lock(evidence, first, worker, lease, entry.at, second.begin)
                });
            verdict.blame(excuse, || {
                format!(
                    "boleto {boleto}: run {} began after run {token} had succeeded, and nothing can have cost that run its lock",
                    second.token
                )
            });
        }
    }
    verdict.rest_is_unexcused()
}

/// What can have cost a run its lock between its success and the moment `to`.
fn for_a_lost_lock(
    evidence: &Evidence,
    run: &Run,
    worker: usize,
    lease: u64,
    succeeded: u64,
    to: u64,
) -> Option<Excuse> {
    // the lease began after the call, and no outage makes it shorter
    if to < run.called + lease && !was_shut_down(evidence, run, to) {
        return None;
    }
    let from = run.called.max(succeeded.saturating_sub(lease));
    // reconnecting takes up to a second after a fault
    let faults = evidence.faults.iter().filter(|fault| {
        fault.concerns(worker)
            && fault.kind.costs_places()
            && fault.touches(from.saturating_sub(SECOND), to)
    });
    let (delays, outages): (Vec<&Fault>, Vec<_>) =
        faults.partition(|fault| fault.kind.only_delays());
    if let Some(outage) = outages.first() {
        return Some(Excuse::Fault(outage.kind));
    }
    let as_stalls = Vec::from_iter(delays.iter().map(|fault| Stall {
        worker: fault.worker,
        from: fault.from,
        to: fault.to,
    }));
    let stalls = evidence.stalls.iter().chain(&as_stalls);
    let stalls = Stalls::new(stalls.filter(|stall| stall.worker.is_none_or(|of| of == worker)));
    let excuse = delays.first().map(|fault| Excuse::Fault(fault.kind));
    (stalls.exhaust(lease, from, to)).then(|| excuse.unwrap_or(Excuse::Stall))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(token: u64, told: bool, refuses: bool) -> Step {
        let called = token * SECOND;
        Step::Begin {
            token,
            called,
            told,
            refuses,
        }
    }

    /// The rules that a boleto with these steps breaks. Step `n` happens at second `n`, counted from 1.
    fn broken(steps: &[Step], fault: Option<Kind>) -> Vec<&'static str> {
        broken_in(&[], steps, fault)
    }

    /// The same, if the steps at these seconds happen in another process.
    fn broken_in(other: &[u64], steps: &[Step], fault: Option<Kind>) -> Vec<&'static str> {
        let entries = (1..).zip(steps).map(|(at, step)| Entry {
            at: at * SECOND,
            boleto: 1,
            step: *step,
            process: usize::from(other.contains(&at)),
        });
        let mut evidence = Evidence::default();
        evidence.payments.insert(1, entries.collect());
        evidence.faults.extend(fault.map(|kind| Fault {
            from: SECOND,
            to: 2 * SECOND,
            kind,
            worker: None,
        }));
        let rules = [
            no_run_while_a_result_is_stored,
            a_repeated_run_is_told,
            refuse_pays_at_most_once,
            no_run_after_a_success,
        ];
        let wrong = rules
            .map(|rule| rule(&evidence))
            .into_iter()
            .filter(|verdict| !verdict.wrong.is_empty());
        wrong
            .map(|verdict| verdict.promise.get(..3).unwrap())
            .collect()
    }

    #[test]
    fn only_a_lost_lock_excuses_a_run_after_a_success() {
        let with_lease = |lease| {
            let (token, worker) = (1, 0);
            let succeeded = Step::Succeeded {
                token,
                worker,
                lease,
            };
            [begin(1, false, false), succeeded, begin(3, true, false)]
        };
        // the fault lasts for a second
        let (steps, longer) = (with_lease(SECOND), with_lease(3 * SECOND));
        for fault in [Kind::WorkerPausedShort, Kind::OneReplyLost] {
            assert_eq!(broken(&steps, Some(fault)), [""; 0], "{fault:?}");
            assert_eq!(broken(&longer, Some(fault)), ["R13"], "{fault:?}");
        }
        for fault in [None, Some(Kind::Cut), Some(Kind::AnnouncementsLost)] {
            assert_eq!(broken(&steps, fault), ["R13"], "{fault:?}");
        }
        for fault in [Kind::WorkerKilled, Kind::BlackHole, Kind::DataFlushed] {
            assert_eq!(broken(&steps, Some(fault)), [""; 0], "{fault:?}");
        }
    }

    #[test]
    fn an_outage_excuses_no_run_within_the_lease_unless_the_payer_was_shut_down() {
        let succeeded = Step::Succeeded {
            token: 2,
            worker: 0,
            lease: 10 * SECOND,
        };
        let (idle, shutdown) = (Step::Refused, Step::Shutdown);
        let (first, second) = (begin(2, false, false), begin(5, true, false));
        // the outage ends when the payment is called
        for fault in [Kind::BlackHole, Kind::WorkerKilled, Kind::ServerPaused] {
            let steps = [idle, first, succeeded, idle, second];
            assert_eq!(broken(&steps, Some(fault)), ["R13"], "{fault:?}");
            let steps = [idle, first, succeeded, shutdown, second];
            assert_eq!(broken(&steps, Some(fault)), [""; 0], "{fault:?}");
            assert_eq!(broken(&steps, None), ["R13"]);
        }
    }

    #[test]
    fn only_another_manager_may_run_after_a_replay_that_may_not_have_been_stored() {
        let succeeded = Step::Succeeded {
            token: 1,
            worker: 0,
            lease: SECOND,
        };
        let steps = [
            begin(1, false, false),
            succeeded,
            Step::Replayed { token: 1 },
            begin(4, true, false),
        ];
        let outage = Some(Kind::BlackHole);
        assert_eq!(broken_in(&[4], &steps, outage), [""; 0]);
        assert_eq!(broken_in(&[4], &steps, None), ["R10", "R13"]);
        assert_eq!(broken_in(&[3, 4], &steps, outage), ["R10"]);
        assert_eq!(broken_in(&[], &steps, outage), ["R10"]);

        let [first, _, replayed, _] = steps;
        let (shutdown, second) = (Step::Shutdown, begin(5, true, false));
        let by_the_payer = [first, succeeded, replayed, shutdown, second];
        assert_eq!(broken(&by_the_payer, outage), [""; 0]);
        let by_a_later_manager = [first, succeeded, shutdown, replayed, second];
        assert_eq!(broken(&by_a_later_manager, outage), ["R10"]);
    }

    #[test]
    fn each_rule_finds_its_own_violation_and_only_lost_data_excuses_it() {
        let (first, declined, replayed) = (
            begin(1, false, false),
            Step::Declined { token: 1 },
            Step::Replayed { token: 1 },
        );
        for (steps, rules) in [
            (&[first, replayed, replayed][..], &[][..]),
            (&[first, declined, begin(3, false, true)], &[]),
            (&[first, Step::Refused, begin(3, true, false)], &[]),
            (&[first, replayed, begin(3, true, false)], &["R10"]),
            (&[first, begin(2, false, false)], &["R11"]),
            (&[first, begin(2, true, true)], &["R12"]),
        ] {
            assert_eq!(broken(steps, None), rules, "{steps:?}");
            assert_eq!(broken(steps, Some(Kind::ServerPaused)), rules, "{steps:?}");
            assert_eq!(broken(steps, Some(Kind::DataFlushed)), [""; 0], "{steps:?}");
        }
        assert_eq!(
            broken(&[first, declined, replayed], Some(Kind::DataFlushed)),
            ["R10"]
        );
        let without_a_cause = [first, declined, begin(3, true, false)];
        for fault in [None, Some(Kind::PasswordRotated)] {
            assert_eq!(broken(&without_a_cause, fault), ["R11"]);
        }
        assert_eq!(broken(&without_a_cause, Some(Kind::ServerPaused)), [""; 0]);
    }
}
