//! Measures acquisitions, releases, handoffs and renewals, and what happens to a lock if its critical section is interrupted.
//! Compares with the raw commands and two other crates (the peers), in interleaved windows. See `benches/README.md`.
//!
//! `cargo bench -p lockruntime --features quorum` starts its own servers, prints a table, and writes `target/bench/lock.json`.
//! With `-- uncontended` it runs the sections whose names contain the word.
#![expect(
    clippy::disallowed_methods,
    reason = "the benchmark spawns tasks and reads the clock like an application"
)]

mod bench;
mod commands;
mod contender;
mod counts;
mod crowd;
mod driver;
mod field;
mod first;
mod floor;
mod handoff;
mod limits;
mod memory;
mod once;
mod options;
mod overload;
mod passing;
mod payer;
mod peers;
mod processes;
mod quorum;
mod recovery;
mod renewing;
mod report;
mod safety;
mod statistics;
mod uncontended;
mod values;
#[path = "../work/mod.rs"]
mod work;

use std::process::ExitCode;

use bench::Bench;
use peers::Peers;
use report::{Goal, Report};

/// A part of the run: its name, whether it needs the peers, and its function.
struct Section(&'static str, bool, fn(&mut Bench));

const SECTIONS: [Section; 20] = [
    Section("uncontended", true, uncontended::run),
    Section("tls", true, uncontended::over_tls),
    Section("once", false, once::run),
    Section("values", false, values::run),
    Section("handoff", true, handoff::run),
    Section("processes", true, processes::run),
    Section("commands", true, commands::run),
    Section("safety", true, safety::run),
    Section("crowd", false, crowd::run),
    Section("memory", false, memory::run),
    Section("limits", false, limits::run),
    Section("first", false, first::run),
    Section("counts", false, counts::run),
    Section("quorum", false, quorum::run),
    Section("quorum_speed", true, uncontended::on_quorum),
    Section("overload", false, overload::run),
    Section("overload_recovery", false, recovery::run),
    Section("renewing_1k", false, |bench| renewing::run(bench, 1_000)),
    Section("renewing_10k", false, |bench| renewing::run(bench, 10_000)),
    Section("renewing_100k", false, renewing::run_100k),
];

/// These have no gate, or only repeat `renewing_10k` with another size.
const NOT_IN_A_SHORT_RUN: [&str; 5] = [
    "values",
    "memory",
    "overload",
    "renewing_1k",
    "renewing_100k",
];

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if let [verb, arguments @ ..] = &words[..] {
        // this program also runs as its own child process
        match verb.as_str() {
            "serve" => work::serve::<contender::Contender>(&bench::runtime()),
            "hold" => renewing::hold(arguments),
            "take-first" => first::take(arguments),
            _ => return measure(&words),
        }
        return ExitCode::SUCCESS;
    }
    measure(&words)
}

fn measure(words: &[String]) -> ExitCode {
    let has = |flag: &str| words.iter().any(|word| word == flag);
    let names = options::read_names(words);
    for name in &names {
        // A run that measures nothing would pass all gates.
        if !SECTIONS.iter().any(|section| section.0.contains(name)) {
            eprintln!("no section has {name} in its name; see lockruntime/benches/README.md");
            return ExitCode::FAILURE;
        }
    }
    let selected = |name: &str| match names.is_empty() {
        true => !(has("--short") && NOT_IN_A_SHORT_RUN.contains(&name)),
        false => names.iter().any(|word| name.contains(*word)),
    };
    let sections = || SECTIONS.iter().filter(|section| selected(section.0));
    let with_peers = sections().any(|section| section.1) && !has("--no-peers");
    let mut bench = Bench {
        runtime: bench::runtime(),
        peers: with_peers.then(Peers::build).flatten(),
        report: Report::default(),
        quick: has("--quick"),
        short: has("--short"),
    };
    if with_peers && bench.peers.is_none() {
        // the gates against them can't be checked, which must not pass for a success
        let (detail, goal) = (
            "they couldn't be built".to_owned(),
            Goal::at_least(1.0, 1.0),
        );
        (bench.report).row("all ratios", "the peers", f64::NAN, "", detail, Some(goal));
    }
    for Section(_, _, run) in sections() {
        run(&mut bench);
    }
    bench.report.finish(bench.quick, has("--gate"))
}
