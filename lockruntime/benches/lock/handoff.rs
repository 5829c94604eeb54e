//! Measures the speed and fairness of handoffs while sixteen tasks of one process contend for a lock.

use tests::RedisServer;

use crate::bench::Bench;
use crate::field::{FLOOR, Field, Windows, number};
use crate::passing::Passing;
use crate::peers::{DEFAULTS, TUNED};
use crate::report::Goal;
use crate::statistics::median;
use crate::work::Work;

const TASKS: usize = 16;

pub(crate) fn run(bench: &mut Bench) {
    let server = RedisServer::start();
    let mut field = Field::new(&bench.runtime, &server.address(), bench.peers.as_ref());
    let pair = field.job(Work::Alone, "bench-raw", 1, bench.length(200));
    let burst = field.job(Work::Burst, "bench-burst", TASKS, bench.length(0));
    let job = |name: &str| Some(if name == FLOOR { &pair } else { &burst }.clone());
    let bursts = field.windows(bench.windows(7), job);
    burst_rows(bench, &bursts);

    let turns = field.job(Work::Turns, "bench-loop", TASKS, bench.length(800));
    let job = |name: &str| Some(if name == FLOOR { &pair } else { &turns }.clone());
    let loops = field.windows(bench.windows(5), job);
    turn_rows(bench, "16 waiters", &loops);
}

fn burst_rows(bench: &mut Bench, windows: &Windows) {
    let pair = windows.median(FLOOR, number("p50"));
    for name in windows.names() {
        if name == FLOOR {
            continue;
        }
        let all = windows.median(name, number("all"));
        let goal = (name == "attribute").then_some(Goal::cost(30.0, 42.0));
        let detail = format!("{:.2} ms for all 16", all / 1e3);
        let what = "burst of 16";
        bench
            .report
            .row(what, name, all / pair, "raw pairs", detail, goal);
    }
    let goals = [Goal::speed(50.0, 39.0), Goal::speed(350.0, 230.0)];
    for (peer, goal) in DEFAULTS.into_iter().zip(goals) {
        if windows.names().contains(&peer) {
            let [theirs, own] = [peer, "attribute"].map(|name| windows.median(name, number("all")));
            let what = format!("burst of 16, against {peer}");
            (bench.report).row(
                &what,
                "attribute",
                theirs / own,
                "x faster",
                String::new(),
                Some(goal),
            );
        }
    }
    let best = TUNED.map(|peer| windows.median(peer, number("all")));
    let best = best.into_iter().filter(|all| all.is_finite());
    let best = best.fold(f64::INFINITY, f64::min);
    if best.is_finite() {
        let times = best / windows.median("attribute", number("all"));
        let goal = Some(Goal::speed(1.4, 1.06));
        let what = "burst of 16, against the best tuned peer";
        bench
            .report
            .row(what, "attribute", times, "x faster", String::new(), goal);
    }
}

/// Adds the rows for windows in which all tasks take turns.
pub(crate) fn turn_rows(bench: &mut Bench, what: &str, windows: &Windows) {
    let pair = windows.median(FLOOR, number("p50"));
    let passings: Vec<_> = (windows.names().into_iter())
        .filter(|name| *name != FLOOR)
        .map(|name| {
            (
                name,
                windows.of(name, |answer| Passing::of(answer.entries.clone(), TASKS)),
            )
        })
        .collect();
    let report = &mut bench.report;
    for (name, passings) in &passings {
        let of = |figure: fn(&Passing) -> f64| median(passings.iter().map(figure).collect());
        let (p50, p99) = (of(|passing| passing.p50), of(|passing| passing.p99));
        let detail = format!("{p50:.1} us, p99 {p99:.1} us; raw pair {pair:.1} us");
        let (row, goal) = (format!("handoff, {what}, p50"), Goal::cost(1.0, 1.7));
        let goal = (*name == "attribute").then_some(goal);
        report.row(&row, name, p50 / pair, "raw pairs", detail, goal);
    }
    for (name, passings) in &passings {
        let of = |figure: fn(&Passing) -> f64| median(passings.iter().map(figure).collect());
        let waits = of(|passing| passing.longest_to_mean);
        let detail = format!(
            "{:.1} % of entries by another task",
            of(|passing| passing.to_another) * 100.0
        );
        let goal = (*name == "attribute").then_some(Goal::cost(3.0, 2.2));
        report.row(
            &format!("longest / mean wait, {what}"),
            name,
            waits,
            "",
            detail,
            goal,
        );
    }
    for (name, passings) in &passings {
        let jain = median(passings.iter().map(|passing| passing.jain).collect());
        let goal = (*name == "attribute").then_some(Goal::at_least(0.99, 0.99));
        report.row(
            &format!("Jain's index, {what}"),
            name,
            jain,
            "",
            String::new(),
            goal,
        );
    }
}
