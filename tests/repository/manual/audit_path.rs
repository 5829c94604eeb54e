//! Checks the names in the table of the plain lock. They aren't links, because a link can't name
//! a function in a file.

use std::collections::BTreeSet;

use super::proofs::{mutant_runs, test_exists};
use super::{code_spans, read, table_rows};

const PAGE: &str = include_str!("../../../.github/AUDIT.md");

/// Returns the path of a file in `src`, or `None` for the name of a function.
fn locate(name: &str) -> Option<String> {
    if name.ends_with(".lua") {
        return Some(format!("backend/redis/scripts/{name}"));
    }
    name.ends_with(".rs").then(|| name.to_owned())
}

fn defines(source: &str, function: &str) -> bool {
    let forms = ["fn ?(", "fn ?<", "function ?("];
    forms
        .iter()
        .any(|form| source.contains(&form.replace('?', function)))
}

/// Returns the code and the proof of each promise.
fn rows(page: &str) -> Vec<(&str, &str)> {
    let rows = table_rows(page, "Promise");
    rows.iter().map(|cells| (cells[2], cells[3])).collect()
}

fn find_missing(page: &str) -> Vec<&str> {
    let mut missing = Vec::new();
    for (code, proof) in rows(page) {
        let mut source = String::new();
        for name in code_spans(code) {
            if let Some(file) = locate(name) {
                source = read(&format!("src/{file}"));
                missing.extend(source.is_empty().then_some(name));
            } else if !defines(&source, name) {
                missing.push(name);
            }
        }
        let [test, command] = code_spans(proof).collect::<Vec<_>>()[..] else {
            panic!("expected a test and a command: {proof}");
        };
        missing.extend((!test_exists(test)).then_some(test));
        let mutant = command.strip_prefix("tests/deep/mutants/run ");
        let runs_test = mutant.is_some_and(|mutant| mutant_runs(mutant, test));
        missing.extend((!runs_test).then_some(command));
    }
    missing
}

#[test]
fn every_file_function_test_and_mutant_of_the_table_exists() {
    assert_eq!(rows(PAGE).len(), 5);
    assert_eq!(find_missing(PAGE), [""; 0]);
}

#[test]
fn a_name_that_is_gone_is_found() {
    for name in [
        "timing.rs",
        "withdraw.lua",
        "poll_function",
        "next_number",
        "a_panic_releases",
        "last-in-first-out",
    ] {
        let page = PAGE.replace(name, &format!("former_{name}"));
        assert!(find_missing(&page).concat().contains("former_"), "{name}");
    }
}

#[test]
fn the_command_counts_exactly_the_files_of_the_table() {
    let (_, command) = PAGE.split_once("&& cat ").unwrap();
    let (patterns, _) = command.split_once('|').unwrap();
    let mut counted = BTreeSet::new();
    for pattern in patterns.split_whitespace().filter(|word| *word != "\\") {
        if let [folder, names, extension] = pattern.split(['{', '}']).collect::<Vec<_>>()[..] {
            counted.extend(
                names
                    .split(',')
                    .map(|name| [folder, name, extension].concat()),
            );
        } else {
            counted.insert(pattern.to_owned());
        }
    }
    let names = rows(PAGE)
        .into_iter()
        .flat_map(|(code, _)| code_spans(code));
    assert_eq!(counted, names.filter_map(locate).collect());
}
