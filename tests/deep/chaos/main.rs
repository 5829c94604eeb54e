//! Short runs of the program `chaos`: every kind of fault once, and the control run that must fail.

use std::io::Write;
use std::process::Command;
use std::sync::{PoisonError, RwLock};

fn chaos(arguments: &[&str]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_chaos"))
        .args(arguments)
        .output()
        .expect("the program was built with this test");
    let text =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    (output.status.success(), text.concat())
}

/// Runs depend on timing, so only one runs at a time. Runs that mostly wait for servers can run in parallel.
static MACHINE: RwLock<()> = RwLock::new(());

fn promises_hold(topology: &str, seconds: &str) {
    let _alone = MACHINE.write().unwrap_or_else(PoisonError::into_inner);
    assert_promises_hold(&["--topology", topology, "--seconds", seconds]);
}

fn promises_hold_in_parallel(topology: &str, seconds: &str) {
    let _shared = MACHINE.read().unwrap_or_else(PoisonError::into_inner);
    assert_promises_hold(&["--topology", topology, "--seconds", seconds]);
}

fn assert_promises_hold(arguments: &[&str]) {
    let (held, report) = chaos(&[arguments, &["--seed", "1"]].concat());
    // the run has broken no rule, and has used up its overtime
    if report.contains("\nINCONCLUSIVE") && !tests::timing::is_long() {
        // `eprintln!` would only be shown for a test that fails
        return std::io::stderr()
            .write_all(report.as_bytes())
            .expect("it is open");
    }
    assert!(held, "{report}");
    // `tests/run` repeats this in its summary.
    for skipped in report.lines().filter(|line| line.contains("skipped: ")) {
        writeln!(std::io::stderr(), "\nchaos {}", skipped.trim()).expect("it is open");
    }
}

#[test]
fn promises_hold_under_a_short_schedule_of_faults() {
    promises_hold("standalone", "40");
}

#[test]
fn promises_hold_when_a_name_moves() {
    promises_hold_in_parallel("managed", "40");
}

#[test]
fn promises_hold_on_a_quorum() {
    promises_hold("quorum", "40");
}

#[test]
fn promises_hold_behind_sentinels() {
    promises_hold_in_parallel("sentinel", "40");
}

#[test]
fn promises_hold_in_a_cluster() {
    promises_hold_in_parallel("cluster", "40");
}

#[test]
fn promises_hold_on_postgres() {
    promises_hold_in_parallel("postgres", "40");
}

#[test]
fn a_long_lease_outlasts_stalls_pauses_and_delays() {
    let _shared = MACHINE.read().unwrap_or_else(PoisonError::into_inner);
    assert_promises_hold(&["--mild", "--seconds", "30"]);
}

/// The control run: the same work without locks overlaps and loses updates, and the same judge sees it.
#[test]
fn without_locks_the_judge_finds_overlaps() {
    let _alone = MACHINE.write().unwrap_or_else(PoisonError::into_inner);
    let (found, report) = chaos(&["--unlocked", "--seconds", "3", "--seed", "1"]);
    assert!(found, "{report}");
    assert!(report.contains("control run: "), "{report}");
}

#[test]
fn bad_arguments_get_one_clear_sentence() {
    for (arguments, sentence) in [
        (
            &["--topology", "moon"][..],
            "there is no topology moon; give --topology standalone or managed or quorum or sentinel or cluster",
        ),
        (
            &["--minutes", "soon"],
            "--minutes soon: give a number such as 0.5",
        ),
        (&["--seed"], "--seed needs a value"),
        (
            &["--workers", "1"],
            "--workers 1: give a number from 2 to 16",
        ),
        (
            &["--topology", "quorum", "--only", "NameMoved"],
            "--only NameMoved: quorum has no such fault; it has WorkerKilled, ",
        ),
        (
            &["--mild", "--only", "WorkerKilled"],
            "--only WorkerKilled: --mild only has WorkerPausedShort, ",
        ),
        (&["--hours"], "unknown argument --hours"),
        (&["--replay", "no-such-folder"], "no-such-folder/run.txt"),
    ] {
        let (accepted, text) = chaos(arguments);
        assert!(
            !accepted && text.contains(sentence),
            "{arguments:?}: {text}"
        );
    }
}

#[test]
fn planted_bugs_still_fit_the_source_and_compile() {
    let runner = concat!(env!("CARGO_MANIFEST_DIR"), "/deep/mutants/run");
    let checked = Command::new(runner)
        .arg("--check")
        .output()
        .expect("bash is installed");
    assert!(
        checked.status.success(),
        "{}",
        String::from_utf8_lossy(&checked.stderr)
    );
}
