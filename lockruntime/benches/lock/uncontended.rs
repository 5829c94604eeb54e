//! Measures what acquiring and releasing an uncontended lock costs on top of the two raw commands.

use std::time::{Duration, Instant};

use tests::RedisServer;
use tests::fault::Proxy;
use tests::masters::Masters;
use tests::server::{ClientCertificate, Settings};

use crate::bench::Bench;
use crate::field::{FLOOR, Field, Windows, number};
use crate::report::Goal;
use crate::statistics::{median, quartiles};
use crate::work::{Answer, Work};

/// The numbers of tasks, and their names.
const LOADS: [(usize, &str); 4] = [
    (1, "one task"),
    (16, "16 tasks"),
    (64, "64 tasks"),
    (256, "256 tasks"),
];
const PEERS: [&str; 2] = ["async-redis-lock", "rslock"];

/// For each load, the goal and today's figure against each peer.
type Limits = [[(f64, f64); 2]; 4];
const PLAIN: Limits = [
    [(1.1, 1.03), (0.85, 0.78)],
    [(1.0, 0.79), (0.7, 0.57)],
    [(1.0, 0.85), (0.95, 0.72)],
    [(1.1, 1.11), (1.0, 1.02)],
];
const OVER_TLS: Limits = [
    [(1.0, 0.92), (0.8, 0.88)],
    [(1.8, 1.24), (1.5, 1.22)],
    [(2.6, 1.82), (2.0, 1.54)],
    [(4.3, 1.97), (2.9, 1.72)],
];

/// For one task and for 64, the goal and today's figure against rslock.
const QUORUM_ON_LOOPBACK: [(f64, f64); 2] = [(0.8, 0.52), (0.8, 0.31)];
const QUORUM_THROUGH_PROXIES: [(f64, f64); 2] = [(1.0, 1.09), (1.0, 0.64)];

pub(crate) fn over_tls(bench: &mut Bench) {
    let server = RedisServer::with(Settings::default().tls(ClientCertificate::Unasked));
    let mut field = Field::over_tls(&bench.runtime, &server, bench.peers.as_ref());
    compare(bench, &mut field, "over TLS", 21, OVER_TLS);
}

/// Adds the rows of each load.
fn compare(bench: &mut Bench, field: &mut Field, section: &str, rounds: usize, limits: Limits) {
    field.add_indirect();
    for ((tasks, load), limits) in LOADS.into_iter().zip(limits) {
        let (work, what) = match tasks {
            1 => (Work::Alone, format!("{section}, {load}, p50")),
            _ => (Work::Many, format!("{section}, {load}, own keys")),
        };
        let speed = |answer: &Answer| {
            if tasks == 1 {
                one(answer)
            } else {
                number("a second")(answer)
            }
        };
        // many short windows, because the speed of a shared machine changes within seconds
        let job = field.job(work, "bench-own", tasks, bench.length(120));
        let windows = field.windows(bench.windows(rounds), |name| {
            plain(name).then(|| job.clone())
        });
        rows(bench, &what, &windows, speed, None);
        for (peer, (goal, today)) in PEERS.into_iter().zip(limits) {
            against(
                bench,
                (&format!("{section}, {load}"), peer),
                &windows,
                speed,
                Goal::speed(goal, today),
            );
        }
    }
}

pub(crate) fn run(bench: &mut Bench) {
    let server = RedisServer::start();
    let mut field = Field::new(&bench.runtime, &server.address(), bench.peers.as_ref());
    compare(bench, &mut field, "uncontended", 31, PLAIN);

    let long = field.job(Work::Many, "bench-own", 64, bench.length(3_000));
    let (before, start) = (processor_time(&server), Instant::now());
    field.window("attribute", long);
    let busy = (processor_time(&server) - before) / start.elapsed().as_secs_f64();
    let what = "64 tasks, load of the server";
    (bench.report).row(what, "attribute", busy, "cores", String::new(), None);

    let proxy = Proxy::before(&server.address());
    // tokio's timers count in milliseconds, so a round trip takes about 4 ms
    proxy.delay(Duration::from_micros(500));
    let mut field = Field::new(&bench.runtime, &proxy.address(), bench.peers.as_ref());
    let far = field.job(Work::Alone, "bench-alone", 1, bench.length(120));
    let windows = field.windows(bench.windows(21), |name| plain(name).then(|| far.clone()));
    let what = "one task through a slow proxy";
    let goal = Goal::speed(0.98, 0.96);
    rows(bench, what, &windows, one, Some(goal));
    for peer in PEERS {
        against(bench, (what, peer), &windows, one, goal);
    }
}

/// Compares with rslock on three masters.
pub(crate) fn on_quorum(bench: &mut Bench) {
    let masters = Masters::start(3);
    let near: Vec<_> = masters.servers.iter().map(RedisServer::address).collect();
    let far: Vec<_> = masters.proxies.iter().map(Proxy::address).collect();
    for proxy in masters.proxies.iter() {
        proxy.delay(Duration::from_micros(500));
    }
    let networks = [
        ("quorum of 3", near, QUORUM_ON_LOOPBACK),
        (
            "quorum of 3 through slow proxies",
            far,
            QUORUM_THROUGH_PROXIES,
        ),
    ];
    for (network, hosts, goals) in networks {
        let mut field = Field::on_quorum(&bench.runtime, &hosts, bench.peers.as_ref());
        for ((tasks, load), (goal, today)) in
            [(1, "one task"), (64, "64 tasks")].into_iter().zip(goals)
        {
            let job = field.job(Work::Many, "bench-quorum", tasks, bench.length(200));
            let windows = field.windows(bench.windows(21), |_| Some(job.clone()));
            let what = format!("{network}, {load}");
            let speed = number("a second");
            let calls = windows.median("attribute", speed);
            (bench.report).row(&what, "attribute", calls, "/s", String::new(), None);
            let goal = Goal::speed(goal, today);
            against(bench, (&what, "rslock"), &windows, speed, goal);
        }
    }
}

/// The seconds for which the server has used a processor.
fn processor_time(server: &RedisServer) -> f64 {
    let info: redis::InfoDict = server.raw().run(&["INFO", "cpu"]);
    let seconds = |field| info.get::<f64>(field).expect("every Redis reports it");
    seconds("used_cpu_sys") + seconds("used_cpu_user")
}

/// Adds the attribute's speed relative to a peer in the same round.
fn against(
    bench: &mut Bench,
    (what, peer): (&str, &str),
    windows: &Windows,
    speed: impl Fn(&Answer) -> f64,
    goal: Goal,
) {
    let [own, theirs] = ["attribute", peer].map(|name| windows.of(name, &speed));
    if !theirs.is_empty() {
        let ratios: Vec<_> = own
            .iter()
            .zip(theirs)
            .map(|(own, theirs)| own / theirs)
            .collect();
        let detail = quartiles(&ratios);
        let what = format!("{what}, against {peer}");
        (bench.report).row(&what, "attribute", median(ratios), "x", detail, Some(goal));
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
        let ratios: Vec<_> = own
            .iter()
            .zip(&floor)
            .map(|(own, floor)| own / floor)
            .collect();
        let goal = goal.filter(|_| name == "attribute");
        let detail = format!("{}; {:.1} us a pair", quartiles(&ratios), 1e6 / median(own));
        let ratio = median(ratios);
        bench.report.row(what, name, ratio, "x raw", detail, goal);
    }
}
