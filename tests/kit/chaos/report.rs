//! A readable summary of a run.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Write;

use super::evidence::Evidence;
use super::judge::{Verdict, handoffs, overlaps};
use super::plan::Kind;

const SHOWN: usize = 5;

/// The page.
#[must_use]
pub fn page(evidence: &Evidence, verdicts: &[Verdict]) -> String {
    let mut page = String::new();
    write_page(&mut page, evidence, verdicts).expect("writing to a string never fails");
    page
}

fn write_page(page: &mut String, evidence: &Evidence, verdicts: &[Verdict]) -> std::fmt::Result {
    let run = &evidence.run;
    writeln!(
        page,
        "chaos: {}, seed {}, {} s, {} workers{}{}",
        run.topology.name(),
        run.seed,
        run.seconds,
        run.workers,
        if run.mild { ", mild faults" } else { "" },
        if run.locked { "" } else { ", WITHOUT LOCKS" }
    )?;
    let mut faults: BTreeMap<Kind, usize> = BTreeMap::new();
    for fault in &evidence.faults {
        *faults.entry(fault.kind).or_default() += 1;
    }
    writeln!(page, "\nfaults: {}", evidence.faults.len())?;
    let cells: Vec<_> = faults
        .iter()
        .map(|(kind, count)| format!("{:<21}{count:>4}", kind.name()))
        .collect();
    for row in cells.chunks(3) {
        writeln!(page, "  {}", row.join("    "))?;
    }
    if !evidence.skipped.is_empty() {
        writeln!(
            page,
            "  skipped: {} partitions of packets; they need a network of the run's own: unshare, ip (iproute2), nft (nftables)",
            evidence.skipped.len()
        )?;
    }

    let began = evidence
        .calls
        .iter()
        .filter_map(|call| Some(call.body.as_ref()?.begin));
    let bodies = began.clone().count();
    let during = began
        .filter(|begin| {
            evidence
                .faults
                .iter()
                .any(|fault| fault.touches(*begin, *begin))
        })
        .count();
    writeln!(
        page,
        "\ncalls: {}, sections: {bodies}, of which {during} began during a fault",
        evidence.calls.len()
    )?;
    let mut outcomes: HashMap<&str, usize> = HashMap::new();
    for call in &evidence.calls {
        *outcomes
            .entry(call.left.as_ref().map_or("killed", |(_, how)| how))
            .or_default() += 1;
    }
    let mut outcomes: Vec<_> = outcomes.into_iter().collect();
    outcomes.sort_by_key(|(how, count)| (usize::MAX - count, *how));
    let outcomes: Vec<_> = outcomes
        .iter()
        .map(|(how, count)| format!("{how} {count}"))
        .collect();
    writeln!(page, "  ended: {}", outcomes.join(", "))?;
    let accepted = evidence
        .store
        .iter()
        .filter(|access| access.accepted && access.write)
        .count();
    let refused = evidence
        .store
        .iter()
        .filter(|access| !access.accepted)
        .count();
    writeln!(
        page,
        "  guarded store: {accepted} writes accepted, {refused} stale reads and writes refused"
    )?;
    let within = overlaps(evidence)
        .iter()
        .filter(|overlap| overlap.within_a_poll)
        .count();
    writeln!(
        page,
        "  overlaps: {} seen, {within} of them within the last poll of a process that stood still; stalls of the machine: {}",
        overlaps(evidence).len(),
        evidence.stalls.len()
    )?;
    for (name, during) in [("during faults", true), ("after and between faults", false)] {
        let mut idle: Vec<_> = handoffs(evidence)
            .iter()
            .filter(|turn| turn.during_a_fault == during)
            .map(|turn| turn.idle)
            .collect();
        idle.sort_unstable();
        let at = |percent: usize| {
            idle.get(idle.len() * percent / 100)
                .or(idle.last())
                .map_or(0, |idle| idle / 1_000)
        };
        writeln!(
            page,
            "  handoffs {name}: {}, p50 {} us, p99 {} us",
            idle.len(),
            at(50),
            at(99)
        )?;
    }

    write_verdicts(page, verdicts)
}

fn write_verdicts(page: &mut String, verdicts: &[Verdict]) -> std::fmt::Result {
    writeln!(
        page,
        "\n{:<36}  checked  unexcused  excused  wrong",
        "promise"
    )?;
    for verdict in verdicts {
        let Verdict {
            promise,
            checked,
            unexcused,
            ..
        } = verdict;
        let (excused, wrong) = (verdict.excuses(), verdict.wrong.len());
        writeln!(
            page,
            "{promise:<36}{checked:>9}{unexcused:>11}{excused:>9}{wrong:>7}"
        )?;
        let kinds = verdict.excused.iter();
        let kinds: Vec<_> = kinds
            .map(|(kind, count)| format!("{kind} {count}"))
            .collect();
        for row in kinds.chunks(4) {
            writeln!(page, "    excused by {}", row.join(", "))?;
        }
        if verdict.is_inconclusive() {
            writeln!(
                page,
                "    inconclusive: it needs {} unexcused cases",
                verdict.least
            )?;
        }
    }
    for verdict in verdicts.iter().filter(|verdict| !verdict.wrong.is_empty()) {
        writeln!(page, "\n{}:", verdict.promise)?;
        for sentence in verdict.wrong.iter().take(SHOWN) {
            writeln!(page, "  {sentence}")?;
        }
        if verdict.wrong.len() > SHOWN {
            writeln!(page, "  and {} more", verdict.wrong.len() - SHOWN)?;
        }
    }
    Ok(())
}
