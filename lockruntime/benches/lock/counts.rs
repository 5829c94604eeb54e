//! The allocations and instructions of a locked call. The separate program `counts` measures them.

use std::process::{Command, Stdio};

use crate::bench::Bench;
use crate::field::number;
use crate::report::{Goal, say};
use crate::work::Answer;

pub(crate) fn run(bench: &mut Bench) {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let counted = Command::new(cargo)
        .args([
            "bench",
            "--quiet",
            "--package",
            "lockruntime",
            "--features",
            "quorum",
        ])
        .args(["--bench", "counts", "--", "--json"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .stdin(Stdio::null())
        .output();
    let text = counted.map(|output| output.stdout).unwrap_or_default();
    let lines = String::from_utf8_lossy(&text).into_owned();
    let answer = lines
        .lines()
        .find_map(|line| serde_json::from_str::<Answer>(line).ok());
    let Some(answer) = answer else {
        say("the program that counts didn't run: its rows are left out");
        return;
    };
    let sides = ["raw commands", "guard", "attribute"];
    for (what, end, goal) in [
        ("allocations", "", Goal::at_most(31.0, 33.0)),
        ("instructions", ", 1", Goal::at_most(46_000.0, 46_000.0)),
        ("instructions", ", 64", Goal::at_most(38_000.0, 41_000.0)),
        (
            "instructions of the server",
            "",
            Goal::at_most(100_000.0, 122_000.0),
        ),
    ] {
        for side in sides {
            let count = number(&format!("{what}, {side}{end}"))(&answer);
            // without valgrind there are no instructions, and the server's aren't counted for a guard
            if count.is_nan() {
                continue;
            }
            let tasks = if end == ", 64" {
                "64 tasks"
            } else {
                "one task"
            };
            let goal = (side == "attribute").then_some(goal);
            let row = format!("{what} of an uncontended call, {tasks}");
            (bench.report).row(&row, side, count, "", String::new(), goal);
        }
    }
}
