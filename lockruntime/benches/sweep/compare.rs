//! Compares the library's outcomes in two saved runs.

use std::collections::BTreeMap;

use crate::call::Error;
use crate::outcome::{Harms, Outcome, find_repeated_harms, join};
use crate::row;

pub(crate) fn print_worse_cells(new: &str, old: &str) -> Result<(), Error> {
    let new = read(new)?;
    let old = read(old)?;
    let mut common = 0;
    let mut worse = 0;
    let mut better = 0;
    for (name, new) in &new {
        let Some(old) = old.get(name) else { continue };
        common += 1;
        let harms = find_new_harms(new, old);
        if !harms.is_empty() {
            println!("worse: {name} {}", join(&harms));
            worse += 1;
        }
        if !find_new_harms(old, new).is_empty() {
            better += 1;
        }
    }
    if common == 0 {
        return Err("the runs have no cell in common".into());
    }
    println!("worse in {worse} and better in {better} of the {common} cells that both runs have");
    Ok(())
}

/// One better run of `old` is enough, so that its bad luck in the other hides no regression.
fn find_new_harms(new: &[Outcome; 2], old: &[Outcome; 2]) -> Harms {
    let harms = old.iter().flat_map(|run| find_repeated_harms(new, run));
    harms.collect()
}

fn read(path: &str) -> Result<BTreeMap<String, [Outcome; 2]>, Error> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    Ok(text.lines().filter_map(row::parse).collect())
}
