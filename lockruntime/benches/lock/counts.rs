//! The allocations and instructions of a locked call. The separate program `counts` measures them.

#[path = "../counts/figures.rs"]
mod figures;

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
    if answer.is_none() {
        say("the program that counts didn't run");
    }
    for (row, name, limits) in figures::list() {
        let goal = limits.map(|(goal, gate)| Goal::at_most(goal, gate));
        let count = answer.as_ref().map_or(f64::NAN, number(name));
        let side = name.split(", ").nth(1).unwrap_or(name);
        let detail = match count.is_nan() && name.starts_with("instructions") {
            true => "needs valgrind".to_owned(),
            false => String::new(),
        };
        (bench.report).row(row, side, count, "", detail, goal);
    }
}
