//! Measures `once` against a hand-written `SET NX`: calls a second, and bytes for each key.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tests::RedisServer;
use tests::fault::Proxy;
use tests::server::{Raw, Settings};
use tokio::task::JoinSet;

use crate::bench::Bench;
use crate::payer::{Keys, Payer};
use crate::report::Goal;
use crate::statistics::{median, quartiles};
use crate::work::count;

const KEYS: [(Keys, &str); 2] = [(Keys::New, "new keys"), (Keys::Replayed, "replays")];

/// Each load's name and tasks, and the ratios that set its gates for new keys and for replays.
const LOADS: [(&str, usize, [f64; 2]); 4] = [
    ("one task", 1, [0.79, 0.63]),
    ("16 tasks", 16, [0.54, 0.38]),
    ("64 tasks", 64, [0.42, 0.48]),
    ("256 tasks", 256, [0.27, 0.51]),
];

pub(crate) fn run(bench: &mut Bench) {
    // A payment with `"refuse"` needs `appendfsync always`, which this server has.
    let server = RedisServer::with(Settings::default().append_only());
    let raw = server.raw();
    let payers = connect(bench, &server.address());
    for load in LOADS {
        compare_speed(bench, &raw, &payers, load);
    }

    let proxy = Proxy::before(&server.address());
    // tokio's timers count in milliseconds, so a round trip takes about 4 ms.
    proxy.delay(Duration::from_micros(500));
    let payers = connect(bench, &proxy.address());
    let load = ("one task through a slow proxy", 1, [1.0, 0.97]);
    compare_speed(bench, &raw, &payers, load);

    // An append-only file's buffer would count as memory of the keys.
    let server = RedisServer::start();
    let payers = connect(bench, &server.address());
    count_traffic(bench, &server.raw(), &payers);
}

fn connect(bench: &Bench, address: &str) -> [Payer; 2] {
    let by_hand = bench.runtime.block_on(Payer::by_hand(address));
    [by_hand, Payer::once(address)]
}

fn compare_speed(
    bench: &mut Bench,
    raw: &Raw,
    [by_hand, once]: &[Payer; 2],
    (load, tasks, published): (&str, usize, [f64; 2]),
) {
    for ((keys, name), published) in KEYS.into_iter().zip(published) {
        let speed = |payer| {
            raw.run::<()>(&["FLUSHALL"]);
            let window = measure_speed(payer, keys, tasks, bench.length(100));
            bench.runtime.block_on(window)
        };
        let round = |_| {
            if rand::random() {
                (speed(once), speed(by_hand))
            } else {
                let baseline = speed(by_hand);
                (speed(once), baseline)
            }
        };
        let mut rounds: Vec<_> = (0..=bench.windows(21)).map(round).collect();
        // The first round is a warm-up.
        rounds.remove(0);
        let ratios: Vec<_> = rounds
            .iter()
            .map(|(ours, baseline)| ours / baseline)
            .collect();
        let baseline = median(rounds.iter().map(|(_, baseline)| *baseline).collect());
        let what = format!("once, {load}");
        let detail = format!(
            "{}; {baseline:.0} calls a second by hand",
            quartiles(&ratios)
        );
        let goal = Some(Goal::speed(published.max(0.5), published));
        bench
            .report
            .row(&what, name, median(ratios), "x by hand", detail, goal);
    }
}

/// Calls a second of all tasks together.
async fn measure_speed(payer: &Payer, keys: Keys, tasks: usize, length: Duration) -> f64 {
    // These calls store the results that the window replays.
    join_all((0..tasks).map(|task| payer.pay(keys, task))).await;
    let start = Instant::now();
    let mut callers = JoinSet::new();
    for task in 0..tasks {
        let payer = payer.clone();
        callers.spawn(async move {
            let mut calls = 0;
            while start.elapsed() < length {
                assert_eq!(payer.pay(keys, task).await, keys == Keys::New);
                calls += 1;
            }
            calls
        });
    }
    count(callers.join_all().await.iter().sum()) / start.elapsed().as_secs_f64()
}

/// Reports the commands and bytes of one call, from the counters of the server's `INFO`.
fn count_traffic(bench: &mut Bench, raw: &Raw, [by_hand, once]: &[Payer; 2]) {
    const CALLS: usize = 2_000;
    let commands = &["total_commands_processed"][..];
    let network = &["total_net_input_bytes", "total_net_output_bytes"][..];
    let memory = &["used_memory"][..];
    for (what, keys, fields, goal, gate) in [
        ("commands for a new key", Keys::New, commands, 17.0, 17.0),
        ("commands for a replay", Keys::Replayed, commands, 2.0, 2.0),
        (
            "bytes of traffic for a new key",
            Keys::New,
            network,
            1_280.0,
            1_400.0,
        ),
        (
            "bytes of traffic for a replay",
            Keys::Replayed,
            network,
            970.0,
            1_060.0,
        ),
        ("bytes stored for a key", Keys::New, memory, 510.0, 548.0),
    ] {
        let read = || -> f64 {
            let info: redis::InfoDict = raw.run(&["INFO"]);
            let value = |field: &&str| info.get::<f64>(field).expect("every Redis reports it");
            fields.iter().map(value).sum()
        };
        let goal = Some(Goal::at_most(goal, gate));
        for (who, payer, goal) in [("by hand", by_hand, None), ("once", once, goal)] {
            raw.run::<()>(&["FLUSHALL"]);
            let before = read();
            for _ in 0..CALLS {
                bench.runtime.block_on(payer.pay(keys, 0));
            }
            let each = ((read() - before) / count(CALLS)).round();
            let what = format!("once, {what}");
            bench.report.row(&what, who, each, "", String::new(), goal);
        }
    }
}
