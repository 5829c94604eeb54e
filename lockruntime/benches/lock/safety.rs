//! Measures what happens to a lock if its critical section is interrupted. The peers use their default settings.

use std::time::{Duration, Instant};

use tests::RedisServer;
use tests::server::Raw;

use crate::bench::Bench;
use crate::driver::Driver;
use crate::field::number;
use crate::peers::DEFAULTS;
use crate::report::Goal;
use crate::statistics::median;
use crate::work::{Ending, Job, Work, count};

const SHORT: Duration = Duration::from_secs(1);
const LONG: Duration = Duration::from_secs(20);
/// The longest wait for a lock to be released.
const LIMIT: Duration = Duration::from_millis(1_500);

pub(crate) fn run(bench: &mut Bench) {
    let mut drivers = vec![("guard", Driver::ourselves(&["serve"]))];
    if let Some(peers) = bench.peers.as_ref().filter(|_| !bench.short) {
        drivers.extend(DEFAULTS.map(|peer| (peer, peers.start())));
    }
    let rounds = bench.windows(5);
    let blocked = [
        (
            "kept while the only thread is blocked for 3 leases",
            Ending::BlockedAlone,
        ),
        (
            "kept while all workers are blocked for 3 leases",
            Ending::BlockedWorkers,
        ),
    ];
    for (what, ending) in blocked {
        for (who, driver) in &mut drivers {
            let kept: Vec<_> = (0..if bench.short { 1 } else { rounds })
                .map(|_| share_kept(who, driver, ending))
                .collect();
            // reports the worst round
            let kept = kept.into_iter().fold(1.0, f64::min);
            let goal = (*who == "guard").then_some(Goal::at_least(1.0, 1.0));
            let what = format!("{what}, share of the time");
            bench.report.row(&what, who, kept, "", String::new(), goal);
        }
    }
    let endings = [
        ("released after a panic", Ending::Panic),
        ("released after an abort", Ending::Abort),
        ("released after the runtime's end", Ending::Shutdown),
    ];
    for (what, ending) in endings {
        for (who, driver) in &mut drivers {
            let times: Vec<_> = (0..rounds).map(|_| release(who, driver, ending)).collect();
            // the gate only tells a release from the end of the lease, which takes 20 s
            let goal = (*who == "guard").then_some(Goal::at_most(100.0, 1_000.0));
            let worst = times.iter().copied().fold(0.0, f64::max);
            let detail = if worst < 1e3 * LIMIT.as_secs_f64() {
                format!("p50 {:.1} ms", median(times))
            } else {
                "not released".to_owned()
            };
            bench.report.row(what, who, worst, "ms", detail, goal);
        }
    }
    for (what, own) in [("own keys", true), ("8 keys", false)] {
        for (who, driver) in &mut drivers {
            let (left, cut) = cancel(who, driver, own, if bench.quick { 200 } else { 1_000 });
            let goal = (*who == "guard").then_some(Goal::at_most(0.0, 0.0));
            let what = format!("keys and tickets left by 1,000 cancelled callers, {what}");
            let detail = format!("{cut:.0} were cut");
            bench.report.row(&what, who, count(left), "", detail, goal);
        }
    }
}

fn job(who: &str, ending: Ending, address: &str, tasks: usize, lease: Duration) -> Job {
    Job {
        who: who.to_owned(),
        work: Work::End(ending),
        address: address.to_owned(),
        key: "bench-ending".to_owned(),
        tasks,
        length: lease,
        start: Duration::ZERO,
    }
}

/// All keys but the counters that outlive their locks on purpose.
fn keys(raw: &Raw) -> usize {
    let keys = raw.keys("*");
    keys.iter().filter(|key| !key.ends_with(":n")).count()
}

/// The share of samples in which the lock existed.
fn share_kept(who: &str, driver: &mut Driver, ending: Ending) -> f64 {
    let server = RedisServer::start();
    let raw = server.raw();
    driver.send(&job(who, ending, &server.address(), 1, SHORT));
    assert!(driver.answer().held);
    let (begin, mut samples, mut there) = (Instant::now(), 0, 0);
    while begin.elapsed() < SHORT * 29 / 10 {
        samples += 1;
        there += keys(&raw).min(1);
        std::thread::sleep(Duration::from_millis(20));
    }
    driver.answer();
    count(there) / count(samples)
}

/// Milliseconds until the lock is gone; at most the limit.
fn release(who: &str, driver: &mut Driver, ending: Ending) -> f64 {
    let server = RedisServer::start();
    let raw = server.raw();
    driver.send(&job(who, ending, &server.address(), 1, LONG));
    assert!(driver.answer().held);
    let begin = Instant::now();
    while keys(&raw) > 0 && begin.elapsed() < LIMIT {
        std::thread::sleep(Duration::from_micros(500));
    }
    driver.answer();
    begin.elapsed().min(LIMIT).as_secs_f64() * 1e3
}

/// Returns how many keys are left half a second after the last cancellation, and how many callers were cancelled.
fn cancel(who: &str, driver: &mut Driver, own: bool, callers: usize) -> (usize, f64) {
    let server = RedisServer::start();
    let raw = server.raw();
    let ending = Ending::Cancelled { own };
    let answer = driver.request(&job(who, ending, &server.address(), callers, LONG));
    std::thread::sleep(Duration::from_millis(500));
    (keys(&raw), number("cut")(&answer))
}
