//! Measures the cost of events and metrics, with uncontended calls over loopback.
//!
//! ```text
//! cargo run --release -p tests --bin overhead
//! ```
//!
//! The program compares three sides:
//!
//! - *on* has a Prometheus recorder, a hook, and a subscriber that formats spans and events at its default level.
//! - *off* has none of them.
//! - *off again* is identical to *off*, and shows the measurement noise.
//!
//! In each round, every side runs a slice of 200 calls, in random order. The program compares the wall time and the process's CPU time with
//! those of *off*. It prints the median of all rounds, with a 95 % confidence interval.
//!
//! If `valgrind` is installed, the program also prints the instructions per call. The count excludes the kernel. It includes idle threads
//! that poll for work, so it varies by a few percent between runs.
//!
//! `overhead 40` runs forty rounds.

mod instructions;
mod interval;
mod sides;
mod slices;
mod switch;

use tests::RedisServer;

#[expect(clippy::print_stdout, reason = "the program shows what it measured")]
fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [verb, side, cycles, url] = &arguments[..] {
        assert_eq!(verb, "cycles", "what instructions::count says");
        let cycles = cycles.parse().expect("a number of calls");
        return instructions::run(side, cycles, url);
    }
    let rounds = arguments.first().map(|rounds| rounds.parse());
    let rounds = rounds.unwrap_or(Ok(400)).expect("a number of rounds");
    let server = RedisServer::start();
    for line in slices::compare(&server.url(), rounds) {
        println!("{line}");
    }
    println!("{}", instructions::compare(&server.url()));
}
