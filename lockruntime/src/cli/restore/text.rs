//! The report for people. `guide::recovery` relies on the first words of its last line.

use std::io::{self, Write};

use super::Plan;
use super::rules::{Concern, Handled};
use super::tally::{COUNTS, Tally, count_keys};
use crate::backend::export::Entry;
use crate::cli::render::{self, cell, clean};
use crate::cli::{NOT_HELD, SUCCESS, Screen, advice};
use crate::report;

pub(super) fn write_plan(plan: &Plan<'_>, out: &mut dyn Write) -> io::Result<()> {
    let target = ("to", plan.target.to_line());
    let lines = plan.lines.iter().chain([&target]);
    let rows: Vec<_> = lines
        .map(|(label, text)| vec![cell(*label), cell(text)])
        .collect();
    render::table(out, false, &[], &rows)?;
    writeln!(out)
}

pub(super) fn write_key(entry: &Entry, concern: &Concern, out: &mut dyn Write) -> io::Result<()> {
    let ((_, label), reason) = concern.describe();
    let key = &entry.key;
    writeln!(out, "{}  {label}: {}", advice::word(key), clean(reason))?;
    if key.contains('%') {
        writeln!(out, "  values   {}", report::values(key))?;
    }
    if let Some(started) = report::start(entry.label.started) {
        writeln!(out, "  started  {started} (the source's attempt)")?;
    }
    Ok(())
}

pub(super) fn write_counts(tally: &Tally, writes: bool, screen: &mut Screen<'_>) -> io::Result<()> {
    let verb = if writes { "written" } else { "to write" };
    let mut rows = Vec::new();
    for (handled, _, label) in COUNTS {
        let count = tally.count(handled);
        if matches!(handled, Handled::Result | Handled::Mark) {
            rows.push(vec![
                cell(format!("{label} {verb}")),
                cell(count.to_string()),
            ]);
        } else if count > 0 {
            rows.push(vec![cell(label), cell(count.to_string())]);
        }
    }
    let marks = tally.count(Handled::Mark) + tally.count(Handled::HadMark);
    let Screen { out, advice, .. } = screen;
    render::table(*out, false, &[], &rows)?;
    writeln!(out)?;
    if tally.ran_twice > 0 {
        writeln!(
            out,
            "{} may have run twice, which only your bank can confirm: a mark from a replica or \
                 a backup is listed too, and equal values aren't. Save this list, because a repeat \
                 may not show it again",
            count_keys(tally.ran_twice)
        )?;
    }
    if marks > 0 && writes {
        writeln!(
            out,
            "a mark only stops a retry that has on_interrupted = \"refuse\", so resolve the \
                 marks before you start your service: {}",
            advice.command("ls", "*", " --interrupted")
        )?;
    }
    Ok(())
}

pub(super) fn write_last_line(
    tally: &Tally,
    writes: bool,
    code: u8,
    out: &mut dyn Write,
) -> io::Result<()> {
    let to_write = tally.count(Handled::Result) + tally.count(Handled::Mark);
    if code == NOT_HELD && tally.total() == 0 {
        writeln!(
            out,
            "empty: the source has no result and no mark under these names"
        )
    } else if code != SUCCESS {
        writeln!(out, "incomplete: see the error, and repeat this command")
    } else if writes {
        writeln!(out, "done: every key was handled")
    } else if to_write == 0 {
        writeln!(out, "nothing to write")
    } else {
        writeln!(out, "{to_write} to write: repeat this command with --write")
    }
}
