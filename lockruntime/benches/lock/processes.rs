//! Four processes with four tasks each contend for one lock.

use std::collections::HashMap;
use std::time::Duration;

use tests::RedisServer;

use crate::bench::Bench;
use crate::driver::Driver;
use crate::field::{FLOOR, Field, number};
use crate::passing::Passing;
use crate::peers::DEFAULTS;
use crate::report::Goal;
use crate::statistics::median;
use crate::work::{Job, Work, now};

const PROCESSES: usize = 4;
const TASKS: usize = 4;

pub(crate) fn run(bench: &mut Bench) {
    let server = RedisServer::start();
    let mut field = Field::new(&bench.runtime, &server.address(), None);
    let pair = field.job(Work::Alone, "bench-raw", 1, bench.length(200));
    let turns = field.job(Work::Turns, "bench-processes", TASKS, bench.length(800));
    let mut crowds: Vec<(&str, Vec<Driver>)> = vec![("attribute", ours())];
    if let Some(peers) = &bench.peers {
        crowds.extend(DEFAULTS.map(|peer| (peer, (0..PROCESSES).map(|_| peers.start()).collect())));
    }
    let (mut pairs, mut passings) = (Vec::new(), HashMap::<&str, Vec<Passing>>::new());
    for round in 0..=bench.windows(5) {
        let answer = field.window(FLOOR, pair.clone());
        let crowds = crowds.iter_mut();
        let passed: Vec<_> = crowds
            .map(|(who, drivers)| (*who, window(who, drivers, &turns)))
            .collect();
        // the first window warms up
        if round > 0 {
            pairs.push(number("p50")(&answer));
            for (who, passing) in passed {
                passings.entry(who).or_default().push(passing);
            }
        }
    }
    let pair = median(pairs);
    for (who, _) in &crowds {
        let ours = *who == "attribute";
        let windows = passings.remove(who).unwrap_or_default();
        let of = |figure: fn(&Passing) -> f64| median(windows.iter().map(figure).collect());
        let (p50, p99) = (of(|passing| passing.p50), of(|passing| passing.p99));
        let detail = format!("{p50:.1} us, p99 {p99:.1} us; raw pair {pair:.1} us");
        let goal = ours.then_some(Goal::cost(1.3, 2.2));
        let what = "handoff, 4 processes x 4, p50";
        bench
            .report
            .row(what, who, p50 / pair, "raw pairs", detail, goal);
        let goal = ours.then_some(Goal::cost(3.0, 3.0));
        let what = "handoff, 4 processes x 4, p99 / p50";
        bench
            .report
            .row(what, who, p99 / p50, "", String::new(), goal);
        let detail = format!("Jain's index {:.3}", of(|passing| passing.jain));
        let goal = ours.then_some(Goal::cost(3.0, 3.0));
        let waits = of(|passing| passing.longest_to_mean);
        let what = "longest / mean wait, 4 processes x 4";
        bench.report.row(what, who, waits, "", detail, goal);
    }
}

fn ours() -> Vec<Driver> {
    (0..PROCESSES)
        .map(|_| Driver::ourselves(&["serve"]))
        .collect()
}

/// All processes begin at once.
fn window(who: &str, drivers: &mut [Driver], turns: &Job) -> Passing {
    let job = Job {
        who: who.to_owned(),
        start: Duration::from_nanos(now()) + Duration::from_millis(50),
        ..turns.clone()
    };
    for driver in &mut *drivers {
        driver.send(&job);
    }
    let mut entries = Vec::new();
    for (process, driver) in drivers.iter_mut().enumerate() {
        let own = driver.answer().entries.into_iter();
        entries.extend(own.map(|mut entry| {
            entry.task += process * TASKS;
            entry
        }));
    }
    Passing::of(entries, PROCESSES * TASKS)
}
