//! Calls a second, relative to code by hand. The rivals take turns in short windows, in random order, so a busy machine slows all of them.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use rand::seq::SliceRandom;
use tests::RedisServer;

use super::delay;
use super::rival::{Client, NAMES, Rival, new_key, server};
use crate::{Misses, Outcome};

const RUNS: usize = 5;
/// How many windows each rival has in a run, unless the run is short.
const WINDOWS: usize = 4;

#[derive(Clone, Copy)]
enum Work {
    /// Each key is paid for the first time.
    NewPayments,
    /// Each key has been paid in the first window.
    RepeatedCalls,
    /// All tasks change the same balance, without `once`.
    HotKey,
}

/// How the calls of a window arrive.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) name: &'static str,
    work: Work,
    client: Client,
    fsync: &'static str,
    /// Both servers are behind a proxy with a round trip of about 1 ms.
    is_far: bool,
    tasks: u32,
    /// How many keys each task pays in a window, and how many calls each key gets at once.
    turns: u32,
    copies: usize,
    pool: u32,
    /// How long the function takes besides its `INSERT`.
    pause: Duration,
    /// The baseline ratios, in the order of the columns of `results.md`. A ratio fails below half of that.
    today: [f64; 3],
    /// The ratios that we want, in the same order.
    goals: Option<[f64; 3]>,
}

/// The pool has more connections than there are tasks, because a connection takes a moment to return.
const STEADY: Load = Load {
    name: "16 tasks, with flushes",
    work: Work::NewPayments,
    client: Client::Sqlx,
    fsync: "fsync=on",
    is_far: false,
    tasks: 16,
    turns: 40,
    copies: 1,
    pool: 24,
    pause: Duration::ZERO,
    today: [0.80, 0.33, 0.29],
    goals: None,
};
pub(crate) const LOADS: [Load; 8] = [
    Load {
        name: "16 tasks, `fsync = off`",
        fsync: "fsync=off",
        today: [0.72, 0.26, 0.23],
        goals: Some([0.55, 0.26, 0.20]),
        ..STEADY
    },
    Load {
        goals: Some([0.62, 0.29, 0.22]),
        ..STEADY
    },
    Load {
        name: "a storm of retries",
        tasks: 8,
        turns: 2,
        copies: 8,
        pool: 10,
        pause: Duration::from_millis(50),
        today: [0.94, 2.15, 1.67],
        goals: Some([0.74, 2.12, 1.46]),
        ..STEADY
    },
    // with more tasks, the processors would be the limit, and not the round trips
    Load {
        name: "4 tasks, a round trip of 1 ms",
        is_far: true,
        tasks: 4,
        turns: 12,
        today: [0.95, 0.54, 0.49],
        ..STEADY
    },
    Load {
        name: "tokio-postgres, prepared",
        client: Client::Deadpool,
        turns: 12,
        today: [0.76, 0.27, 0.22],
        ..STEADY
    },
    Load {
        name: "tokio-postgres, unprepared",
        client: Client::TokioPostgres,
        turns: 12,
        today: [0.35, 0.26, 0.22],
        ..STEADY
    },
    Load {
        name: "replays",
        work: Work::RepeatedCalls,
        turns: 12,
        today: [0.63, 0.27, 0.24],
        ..STEADY
    },
    Load {
        name: "one hot key, against `FOR UPDATE`",
        work: Work::HotKey,
        turns: 4,
        today: [0.68, 0.36, 0.22],
        ..STEADY
    },
];

/// Prints a table with a row for each load.
pub(crate) async fn print(redis: &RedisServer, loads: &[Load], is_short: bool) -> Outcome<Misses> {
    let [by_hand, within, in_redis, in_postgres] = NAMES;
    println!(
        "| | {by_hand}, calls a second | {within} (range of {RUNS} runs) | {in_redis} | {in_postgres} |"
    );
    println!("| --- | --- | --- | --- | --- |");
    let mut misses = Misses::new();
    for load in loads {
        misses.extend(print_row(redis, *load, if is_short { 1 } else { WINDOWS }).await?);
    }
    Ok(misses)
}

async fn print_row(redis: &RedisServer, load: Load, windows: usize) -> Outcome<Misses> {
    // the first run opens the connections
    let [_, runs @ ..] = times(redis, load, windows).await?;
    let spread = |value: &dyn Fn([Duration; 4]) -> f64| {
        let mut values = runs.map(value);
        values.sort_by(f64::total_cmp);
        values
    };
    let calls = windows as f64 * f64::from(load.tasks * load.turns);
    let [_, _, by_hand, _, _] = spread(&|[by_hand, ..]| calls / by_hand.as_secs_f64());
    let ratios = [
        spread(&|[by_hand, ours, _, _]| by_hand.div_duration_f64(ours)),
        spread(&|[by_hand, _, ours, _]| by_hand.div_duration_f64(ours)),
        spread(&|[by_hand, _, _, ours]| by_hand.div_duration_f64(ours)),
    ];
    let (name, mut row, mut misses) = (load.name, String::new(), Misses::new());
    let columns = NAMES.iter().skip(1).zip(ratios).zip(load.today);
    for (column, ((who, [least, _, median, _, most]), today)) in columns.enumerate() {
        let goal = load.goals.and_then(|goals| goals.get(column).copied());
        let goal = goal.map_or(String::new(), |goal| format!(", goal {goal:.2}"));
        let gate = today / 2.0;
        row += &format!(" {median:.2} ({least:.2} to {most:.2}){goal}, gate {gate:.2} |");
        if median < gate {
            misses.push(format!(
                "{name}: {who} has {median:.2}, and needs {gate:.2}"
            ));
        }
    }
    println!("| {name} | {by_hand:.0} |{row}");
    Ok(misses)
}

/// How long each rival takes in each run.
async fn times(
    redis: &RedisServer,
    load: Load,
    windows: usize,
) -> Outcome<[[Duration; 4]; RUNS + 1]> {
    let postgres = server(&[load.fsync]).await;
    let [redis, port] = match load.is_far {
        true => [
            delay::before(redis.port())?,
            delay::before(postgres.server.port())?,
        ],
        false => [redis.port(), postgres.server.port()],
    };
    let rivals = Rival::all(redis, port, load.pool)?.map(|rival| (rival, new_key()));
    for (rival, own_key) in &rivals {
        rival.open_account(own_key).await?;
    }
    let mut runs = [[Duration::ZERO; 4]; RUNS + 1];
    for run in &mut runs {
        let mut order: Vec<_> = run.iter_mut().zip(&rivals).collect();
        for _ in 0..windows {
            order.shuffle(&mut rand::rng());
            for (time, (rival, own_key)) in &mut order {
                **time += window(rival, own_key, load).await?;
            }
        }
    }
    Ok(runs)
}

/// How long one window takes. `own_key` is the same in all windows of a rival.
async fn window(rival: &Rival, own_key: &str, load: Load) -> Outcome<Duration> {
    let began = Instant::now();
    let task = |task| {
        let (rival, own_key) = (rival.clone(), own_key.to_owned());
        tokio::spawn(async move {
            for turn in 0..load.turns {
                match load.work {
                    Work::NewPayments => pay(&rival, &new_key(), load).await?,
                    Work::RepeatedCalls => {
                        pay(&rival, &format!("{own_key}:{task}:{turn}"), load).await?
                    }
                    Work::HotKey => rival.deposit(&own_key).await?,
                }
            }
            Outcome::Ok(())
        })
    };
    for ended in join_all((0..load.tasks).map(task)).await {
        ended??;
    }
    Ok(began.elapsed())
}

async fn pay(rival: &Rival, key: &str, load: Load) -> Outcome<()> {
    let calls = (0..load.copies).map(|_| rival.pay(load.client, key, load.pause));
    let receipts: Outcome<Vec<_>> = join_all(calls).await.into_iter().collect();
    assert!(receipts?.is_sorted_by(i64::eq), "a key is paid once");
    Ok(())
}
