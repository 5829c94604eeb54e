//! The verdict on a cell, as a line of the output, and the summary of all lines.

use std::fmt;

use crate::cell::Cell;
use crate::outcome::{Harm, Harms, Outcome, find_repeated_harms, join};

pub(crate) struct Row {
    name: String,
    /// The library's harms, if each of its runs has one that neither run of the control has.
    behind: Harms,
    library: [Outcome; 2],
    control: Outcome,
    /// The control's harms, by the same rule.
    ahead: Harms,
}

impl Row {
    pub(crate) fn judge(cell: &Cell, library: [Outcome; 2], control: [Outcome; 2]) -> Self {
        let find_extra_harms = |one, other| find_repeated_harms(one, &Outcome::worst_of(other));
        Self {
            name: cell.to_string(),
            behind: find_extra_harms(&library, &control),
            control: Outcome::worst_of(&control),
            ahead: find_extra_harms(&control, &library),
            library,
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\t{}", self.name, join(&self.behind))?;
        for Outcome {
            harms,
            delay,
            connections,
        } in self.library.iter().chain([&self.control])
        {
            write!(f, "\t{}\t{delay:.1}\t{connections}", join(harms))?;
        }
        write!(f, "\t{}", join(&self.ahead))
    }
}

/// Reads the cell's name and the library's two runs back from a line.
pub(crate) fn parse(line: &str) -> Option<(String, [Outcome; 2])> {
    let columns: Vec<_> = line.split('\t').collect();
    let [name, _behind, outcomes @ .., _ahead] = &columns[..] else {
        return None;
    };
    let outcomes: Option<Vec<_>> = outcomes.chunks(3).map(parse_outcome).collect();
    let [first, second, _control] = outcomes?.try_into().ok()?;
    Some(((*name).to_owned(), [first, second]))
}

fn parse_outcome(columns: &[&str]) -> Option<Outcome> {
    let [harms, delay, connections] = columns else {
        return None;
    };
    Some(Outcome {
        harms: harms
            .split_terminator(',')
            .map(Harm::parse)
            .collect::<Option<_>>()?,
        delay: delay.parse().ok()?,
        connections: connections.parse().ok()?,
    })
}

/// Prints to standard error, so that you see it while the rows go to a file.
pub(crate) fn print_summary(rows: &[Row]) {
    let mut behind: Vec<_> = rows.iter().filter(|row| !row.behind.is_empty()).collect();
    behind.sort_by_key(|row| &row.name);
    for row in &behind {
        eprintln!("behind: {} {}", row.name, join(&row.behind));
    }
    eprintln!(
        "behind the hand-written lock in {} and ahead in {} of {} cells",
        behind.len(),
        rows.iter().filter(|row| !row.ahead.is_empty()).count(),
        rows.len()
    );
}
