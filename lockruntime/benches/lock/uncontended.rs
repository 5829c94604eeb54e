//! Measures what acquiring and releasing an uncontended lock costs on top of the two raw commands.

use std::time::Duration;

use tests::RedisServer;
use tests::fault::Proxy;

use crate::bench::Bench;
use crate::field::{FLOOR, Field, Windows, number};
use crate::report::Goal;
use crate::statistics::median;
use crate::work::Work;

const TASKS: usize = 64;

pub(crate) fn run(bench: &mut Bench) {
    let server = RedisServer::start();
    let rounds = bench.windows(9);
    let length = bench.length(300);

    let mut field = Field::new(&bench.runtime, &server.address(), bench.peers.as_ref());
    let alone = field.job(Work::Alone, "bench-alone", 1, length);
    let windows = field.windows(rounds, |name| plain(name).then(|| alone.clone()));
    let goal = Goal::at_least(0.76, 0.65);
    rows(bench, "uncontended, one task, p50", &windows, one, goal);

    let mut field = Field::new(&bench.runtime, &server.address(), bench.peers.as_ref());
    let many = field.job(Work::Many, "bench-own", TASKS, length);
    let windows = field.windows(rounds, |name| plain(name).then(|| many.clone()));
    let what = "64 tasks, own keys, pairs a second";
    let goal = Goal::at_least(0.76, 0.30);
    rows(bench, what, &windows, number("a second"), goal);

    let proxy = Proxy::before(&server.address());
    proxy.delay(Duration::from_micros(500));
    let mut field = Field::new(&bench.runtime, &proxy.address(), bench.peers.as_ref());
    let far = field.job(Work::Alone, "bench-alone", 1, length);
    let windows = field.windows(rounds, |name| plain(name).then(|| far.clone()));
    let what = "the same over 0.5 ms of delay";
    rows(bench, what, &windows, one, Goal::at_least(0.98, 0.95));
}

/// Excludes the tuned peers: tuning only affects waiting, and no caller waits here.
fn plain(name: &str) -> bool {
    !name.ends_with("tuned")
}

/// Acquire-release pairs per second of one task, from its median time.
fn one(answer: &crate::work::Answer) -> f64 {
    1e6 / number("p50")(answer)
}

/// Adds each speed relative to the raw commands of the same round. The goal applies to the attribute.
fn rows(
    bench: &mut Bench,
    what: &str,
    windows: &Windows,
    speed: impl Fn(&crate::work::Answer) -> f64,
    goal: Goal,
) {
    let floor = windows.of(FLOOR, &speed);
    for name in windows.names() {
        let own = windows.of(name, &speed);
        let ratios = own.iter().zip(&floor).map(|(own, floor)| own / floor);
        let goal = (name == "attribute").then_some(goal);
        let detail = format!("{:.1} us a pair", 1e6 / median(own.clone()));
        let ratio = median(ratios.collect());
        bench.report.row(what, name, ratio, "x raw", detail, goal);
    }
}
