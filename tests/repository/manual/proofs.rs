//! Checks that `tests/deep/README.md` names a test and a mutant for each guarantee.

use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;

use super::{code_spans, files_in, in_crate, read, table_rows};

const GUARANTEES: &str = include_str!("../../../lockruntime/src/docs/guarantees.md");
const LIST: &str = "../tests/deep/README.md";

static TEST_FILES: LazyLock<Vec<PathBuf>> = LazyLock::new(|| files_in(in_crate("../tests"), "rs"));
static MUTANTS: LazyLock<String> = LazyLock::new(|| {
    let files = fs::read_dir(in_crate("../tests/deep/mutants/bugs")).unwrap();
    files
        .map(|file| fs::read_to_string(file.unwrap().path()).unwrap() + "\n")
        .collect()
});

/// Returns the rows of the page's tables, and the section that states its promise in prose.
fn guarantees(page: &str) -> Vec<&str> {
    let rows = table_rows(page, "Guarantee");
    let section = page
        .contains("\n## Stored results\n")
        .then_some("Stored results");
    rows.iter().map(|row| row[0]).chain(section).collect()
}

/// Whether a file that is named after the test's module defines its function.
pub(super) fn test_exists(test: &str) -> bool {
    // In the suite `postgres`, a macro turns each function into one test for each isolation level.
    let is_level = |name: &&str| ["read_committed", "repeatable_read"].contains(name);
    let mut names = test.rsplit("::").skip_while(is_level);
    let definition = format!("fn {}(", names.next().unwrap());
    let module = names.next().unwrap();
    let file_names = [format!("{module}.rs"), format!("{module}/mod.rs")];
    TEST_FILES
        .iter()
        .filter(|file| file_names.iter().any(|name| file.ends_with(name)))
        .any(|file| fs::read_to_string(file).unwrap().contains(&definition))
}

pub(super) fn mutant_runs(mutant: &str, test: &str) -> bool {
    let heading = format!("bug {mutant}");
    MUTANTS
        .lines()
        .skip_while(|line| *line != heading)
        .skip(1)
        .take_while(|line| !line.starts_with("bug "))
        .any(|line| line.starts_with("test ") && line.split(' ').nth(2) == Some(test))
}

/// Returns the guarantees without a proof, and the names in the list that lead nowhere.
fn find_missing<'a>(page: &'a str, list: &'a str) -> Vec<&'a str> {
    let guarantees = guarantees(page);
    let proofs = table_rows(list, "guarantee");
    let mut missing = guarantees.clone();
    missing.retain(|guarantee| proofs.iter().all(|proof| proof[0] != *guarantee));
    for proof in proofs {
        let [guarantee, _, test, mutant] = proof[..] else {
            panic!("expected four cells: {proof:?}");
        };
        let test = code_spans(test).next().expect("a proof has a test");
        let mutant = code_spans(mutant).next().expect("a proof has a mutant");
        missing.extend((!guarantees.contains(&guarantee)).then_some(guarantee));
        missing.extend((!test_exists(test)).then_some(test));
        missing.extend((!mutant_runs(mutant, test)).then_some(mutant));
    }
    missing
}

#[test]
fn every_guarantee_has_a_test_and_a_mutant() {
    assert_eq!(find_missing(GUARANTEES, &read(LIST)), [""; 0]);
}

#[test]
fn a_new_guarantee_in_either_table_needs_a_proof() {
    for row in ["| Fencing |", "| Errors are accurate |"] {
        let page = GUARANTEES.replace(row, &format!("| New | Details |\n{row}"));
        assert_eq!(find_missing(&page, &read(LIST)), ["New"]);
    }
}

#[test]
fn a_guarantee_test_or_mutant_that_is_gone_is_found() {
    for name in ["Stored results", "a_panic_releases", "no-max-hold"] {
        let list = read(LIST).replace(name, &format!("former_{name}"));
        let missing = find_missing(GUARANTEES, &list);
        assert!(missing.concat().contains("former_"), "{name}");
    }
}

#[test]
fn a_mutant_that_runs_another_test_is_no_proof() {
    let list = read(LIST).replace("no-max-hold", "no-min-hold");
    assert_eq!(find_missing(GUARANTEES, &list), ["no-min-hold"]);
}
