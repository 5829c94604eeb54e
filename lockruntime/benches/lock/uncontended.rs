//! Measures what acquiring and releasing an uncontended lock costs on top of the two raw commands.

use std::time::{Duration, Instant};

use tests::RedisServer;
use tests::fault::Proxy;

use crate::bench::Bench;
use crate::field::{FLOOR, Field, Windows, number};
use crate::report::Goal;
use crate::statistics::median;
use crate::work::{Answer, Work};

const TASKS: usize = 64;

pub(crate) fn run(bench: &mut Bench) {
    let server = RedisServer::start();
    // many short windows, because the speed of a shared machine changes within seconds
    let rounds = bench.windows(41);
    let length = bench.length(120);

    let mut field = Field::new(&bench.runtime, &server.address(), bench.peers.as_ref());
    let alone = field.job(Work::Alone, "bench-alone", 1, length);
    let windows = field.windows(rounds, |name| plain(name).then(|| alone.clone()));
    rows(bench, "uncontended, one task, p50", &windows, one, None);
    against_peer(bench, "one task", &windows, one, Goal::at_least(1.0, 0.95));

    let mut field = Field::new(&bench.runtime, &server.address(), bench.peers.as_ref());
    let many = field.job(Work::Many, "bench-own", TASKS, length);
    let windows = field.windows(rounds, |name| plain(name).then(|| many.clone()));
    let what = "64 tasks, own keys, pairs a second";
    rows(bench, what, &windows, number("a second"), None);
    let goal = Goal::at_least(0.9, 0.5);
    against_peer(bench, "64 tasks", &windows, number("a second"), goal);
    let long = field.job(Work::Many, "bench-own", TASKS, bench.length(3_000));
    let (before, start) = (processor_time(&server), Instant::now());
    field.window("attribute", long);
    let busy = (processor_time(&server) - before) / start.elapsed().as_secs_f64();
    let what = "64 tasks, load of the server";
    (bench.report).row(what, "attribute", busy, "cores", String::new(), None);

    let proxy = Proxy::before(&server.address());
    // tokio's timers count in milliseconds, so a round trip takes about 3.5 ms
    proxy.delay(Duration::from_micros(500));
    let mut field = Field::new(&bench.runtime, &proxy.address(), bench.peers.as_ref());
    let far = field.job(Work::Alone, "bench-alone", 1, length);
    let windows = field.windows(rounds, |name| plain(name).then(|| far.clone()));
    let what = "one task through a slow proxy";
    rows(bench, what, &windows, one, Some(Goal::at_least(0.98, 0.95)));
}

/// The seconds for which the server has used a processor.
fn processor_time(server: &RedisServer) -> f64 {
    let info: redis::InfoDict = server.raw().run(&["INFO", "cpu"]);
    let seconds = |field| info.get::<f64>(field).expect("every Redis reports it");
    seconds("used_cpu_sys") + seconds("used_cpu_user")
}

/// Adds the attribute's speed relative to async-redis-lock, the peer that also renews its locks.
fn against_peer(
    bench: &mut Bench,
    what: &str,
    windows: &Windows,
    speed: impl Fn(&Answer) -> f64,
    goal: Goal,
) {
    let [own, peer] = ["attribute", "async-redis-lock"].map(|name| windows.of(name, &speed));
    if !peer.is_empty() {
        let ratio = median(own.iter().zip(peer).map(|(own, peer)| own / peer).collect());
        let what = format!("{what}, against async-redis-lock");
        (bench.report).row(&what, "attribute", ratio, "x", String::new(), Some(goal));
    }
}

/// Excludes the tuned peers: tuning only affects waiting, and no caller waits here.
fn plain(name: &str) -> bool {
    !name.ends_with("tuned")
}

/// Acquire-release pairs per second of one task, from its median time.
fn one(answer: &Answer) -> f64 {
    1e6 / number("p50")(answer)
}

/// Adds each speed relative to the raw commands of the same round. The goal applies to the attribute.
fn rows(
    bench: &mut Bench,
    what: &str,
    windows: &Windows,
    speed: impl Fn(&Answer) -> f64,
    goal: Option<Goal>,
) {
    let floor = windows.of(FLOOR, &speed);
    for name in windows.names() {
        let own = windows.of(name, &speed);
        let ratios = own.iter().zip(&floor).map(|(own, floor)| own / floor);
        let goal = goal.filter(|_| name == "attribute");
        let detail = format!("{:.1} us a pair", 1e6 / median(own.clone()));
        let ratio = median(ratios.collect());
        bench.report.row(what, name, ratio, "x raw", detail, goal);
    }
}
