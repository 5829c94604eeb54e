//! One round of faults of the program `ledger`, with `transaction`, with `within`, with both, and with neither.

use std::process::Command;

/// Whether the run has held, and its report.
fn ledger(arguments: &[&str]) -> (bool, String) {
    let minutes = tests::timing::times(0, 5).to_string();
    let mut command = Command::new(env!("CARGO_BIN_EXE_ledger"));
    let run = command.args(["--minutes", &minutes]).args(arguments);
    let run = run.output().unwrap();
    let report = String::from_utf8_lossy(&[run.stdout, run.stderr].concat()).into_owned();
    (run.status.success(), report)
}

#[test]
fn under_all_faults_each_payment_is_in_the_ledger_exactly_once() {
    let (holds, report) = ledger(&[]);
    assert!(holds, "{report}");
    for line in ["paid more than once: 0\n", "confirmed and lost: 0\n"] {
        assert!(report.contains(line), "{report}");
    }
}

#[test]
#[ignore = "repeats the run with another storage; ./tests/run --long runs it"]
fn the_same_holds_with_the_locks_in_postgres() {
    let (holds, report) = ledger(&["--locks-in-postgres"]);
    assert!(holds, "{report}");
}

#[test]
fn the_same_holds_with_within() {
    let (holds, report) = ledger(&["--within"]);
    assert!(holds && report.contains(" 0 of `transaction`"), "{report}");
}

#[test]
fn the_same_holds_with_half_of_the_processes_on_within() {
    let (holds, report) = ledger(&["--mixed"]);
    assert!(holds && report.contains(" 0 evictions"), "{report}");
}

#[test]
fn the_same_run_without_transaction_finds_doubles() {
    let (holds, report) = ledger(&["--without-transaction"]);
    assert!(!holds && report.contains("missing: 0\n"), "{report}");
    assert!(!report.contains("paid more than once: 0\n"), "{report}");
}
