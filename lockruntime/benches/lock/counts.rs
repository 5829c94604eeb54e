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
    if answer.is_none() {
        say("the program that counts didn't run");
    }
    let allocations = "allocations of an uncontended call";
    let one = "instructions of an uncontended call, one task";
    let many = "instructions of an uncontended call, 64 tasks";
    let server = "instructions of the server for a call";
    let once = "once, instructions of the client";
    let once_server = "once, instructions of the server";
    let limit = |goal, gate| Some(Goal::at_most(goal, gate));
    for (row, name, goal) in [
        (allocations, "allocations, raw commands", None),
        (allocations, "allocations, guard", None),
        (allocations, "allocations, attribute", limit(25.0, 27.0)),
        (allocations, "allocations, in memory", limit(13.0, 14.0)),
        (one, "instructions, raw commands, 1", None),
        (one, "instructions, guard, 1", None),
        (one, "instructions, attribute, 1", limit(38e3, 41.9e3)),
        (one, "instructions, Unix socket, 1", limit(40e3, 43.8e3)),
        (one, "instructions, in memory, 1", limit(17e3, 18e3)),
        (many, "instructions, raw commands, 64", None),
        (many, "instructions, guard, 64", None),
        (many, "instructions, attribute, 64", limit(32e3, 36.2e3)),
        (many, "instructions, Unix socket, 64", limit(32e3, 36.5e3)),
        (server, "instructions of the server, raw commands", None),
        (
            server,
            "instructions of the server, attribute",
            limit(105e3, 114.7e3),
        ),
        (
            server,
            "instructions of the server, 64 tasks",
            limit(59e3, 67.6e3),
        ),
        (
            server,
            "instructions of the server, 16 waiters",
            limit(285e3, 313.6e3),
        ),
        (once, "instructions, new key by hand, 1", None),
        (once, "instructions, new key, 1", limit(115e3, 126.2e3)),
        (once, "instructions, replay by hand, 1", None),
        (once, "instructions, replay, 1", limit(68e3, 74.1e3)),
        (
            once_server,
            "instructions of the server, new key by hand",
            None,
        ),
        (
            once_server,
            "instructions of the server, new key",
            limit(207e3, 227.3e3),
        ),
        (
            once_server,
            "instructions of the server, replay by hand",
            None,
        ),
        (
            once_server,
            "instructions of the server, replay",
            limit(70e3, 76.3e3),
        ),
    ] {
        let count = answer.as_ref().map_or(f64::NAN, number(name));
        let side = name.split(", ").nth(1).unwrap_or(name);
        let detail = match count.is_nan() && row != allocations {
            true => "needs valgrind".to_owned(),
            false => String::new(),
        };
        (bench.report).row(row, side, count, "", detail, goal);
    }
}
