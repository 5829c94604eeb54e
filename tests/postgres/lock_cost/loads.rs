//! Calls with an empty function, in windows that the library and the table take in turns.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use lockruntime::{LockManager, OnInterrupted};
use tests::postgres::{DATABASE, PostgresServer, ROLE, driver_url, url};
use tokio::task::JoinSet;

use crate::table::{Step, Table};
use crate::{delay, server_time};

const ROUNDS: usize = 9;
const WINDOW: Duration = Duration::from_millis(300);
/// How many connections the table has.
const CONNECTIONS: usize = 8;

#[derive(Clone, Copy, PartialEq)]
enum Calls {
    NewKeys,
    Once,
    /// Each task has eight keys.
    KnownKeys,
    /// A tenth of the calls have the same key.
    BusyKey,
    /// New keys, against an advisory lock instead of the table.
    Advisory,
}

#[derive(Clone, Copy, PartialEq)]
enum Route {
    Loopback,
    Delayed,
    Pooler,
}

const LOADS: [(&str, Calls, Route, &[usize]); 9] = [
    ("a lock", Calls::NewKeys, Route::Loopback, &[1, 16, 64, 256]),
    ("`once`", Calls::Once, Route::Loopback, &[1, 16, 64, 256]),
    ("known keys", Calls::KnownKeys, Route::Loopback, &[1, 64]),
    (
        "a tenth on one key",
        Calls::BusyKey,
        Route::Loopback,
        &[16, 64],
    ),
    (
        "a round trip of 1 ms",
        Calls::NewKeys,
        Route::Delayed,
        &[4, 64],
    ),
    ("`once`, 1 ms", Calls::Once, Route::Delayed, &[4, 64]),
    ("PgBouncer", Calls::NewKeys, Route::Pooler, &[1, 64]),
    ("`once`, PgBouncer", Calls::Once, Route::Pooler, &[1, 64]),
    (
        "against an advisory lock",
        Calls::Advisory,
        Route::Loopback,
        &[1],
    ),
];

enum Locks {
    Ours(LockManager),
    ByHand(Vec<Table>),
}

impl Locks {
    async fn call(&self, calls: Calls, task: usize) {
        let owner = i64::from(rand::random::<u32>());
        let key = match calls {
            Calls::KnownKeys => format!("account:{task}:{}", owner % 8),
            Calls::BusyKey if owner % 10 == 0 => "busy".to_owned(),
            Calls::NewKeys | Calls::Once | Calls::BusyKey | Calls::Advisory => {
                format!("boleto:{}", rand::random::<u64>())
            }
        };
        match self {
            Self::Ours(locks) if calls == Calls::Once => {
                let once = locks
                    .lock(lockruntime::raw(&key))
                    .once(Duration::from_secs(3_600));
                let pay = async || {
                    lockruntime::start_effect();
                    Ok::<_, ()>("paid".to_owned())
                };
                let done = once
                    .on_interrupted(OnInterrupted::RefuseAfter(
                        lockruntime::EffectStart::AtStartEffect,
                    ))
                    .run(pay)
                    .await;
                assert!(matches!(done, Ok(Ok(_))), "{done:?}");
            }
            Self::Ours(locks) => locks
                .lock(lockruntime::raw(&key))
                .run(async || {})
                .await
                .expect("no failure"),
            Self::ByHand(tables) => {
                let steps = match calls {
                    Calls::Once => [Step::Acquire, Step::Store],
                    Calls::Advisory => [Step::AdvisoryLock, Step::AdvisoryUnlock],
                    Calls::NewKeys | Calls::KnownKeys | Calls::BusyKey => {
                        [Step::Acquire, Step::Release]
                    }
                };
                let table = tables.get(task % CONNECTIONS).expect("one of them");
                for step in steps {
                    table.run(step, &key, owner).await;
                }
            }
        }
    }
}

struct Window {
    calls_a_second: f64,
    /// For each call, in microseconds.
    server_time: f64,
    /// In milliseconds.
    p99: f64,
}

async fn measure(
    server: &PostgresServer,
    locks: &Arc<Locks>,
    calls: Calls,
    tasks: usize,
) -> Window {
    let before = server_time(server);
    let began = Instant::now();
    let work = (0..tasks).map(|task| {
        let locks = Arc::clone(locks);
        async move {
            let mut millis = Vec::new();
            while began.elapsed() < WINDOW {
                let called = Instant::now();
                locks.call(calls, task).await;
                millis.push(called.elapsed().as_secs_f64() * 1e3);
            }
            millis
        }
    });
    let millis = JoinSet::from_iter(work).join_all().await.concat();
    let count = millis.len() as f64;
    Window {
        calls_a_second: count / began.elapsed().as_secs_f64(),
        server_time: (server_time(server) - before) / count,
        p99: find_percentile(millis, 99),
    }
}

fn find_percentile(mut values: Vec<f64>, percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    let place = (values.len() - 1) * percent / 100;
    *values.get(place).expect("there are values")
}

fn print_row(name: &str, tasks: usize, rounds: &[[Window; 2]]) {
    let find = |percent, figure: fn(&[Window; 2]) -> f64| {
        find_percentile(rounds.iter().map(figure).collect(), percent)
    };
    let [least, rate, most] = [25, 50, 75].map(|percent| {
        find(percent, |[ours, theirs]| {
            ours.calls_a_second / theirs.calls_a_second
        })
    });
    println!(
        "| {name} | {tasks} | {:.0} | {rate:.2} ({least:.2} to {most:.2}) | {:.0} µs | {:.2} | {:.1} ms | {:.1} ms |",
        find(50, |[ours, _]| ours.calls_a_second),
        find(50, |[ours, _]| ours.server_time),
        find(50, |[ours, theirs]| ours.server_time / theirs.server_time),
        find(50, |[ours, _]| ours.p99),
        find(50, |[_, theirs]| theirs.p99),
    );
}

pub(crate) async fn run(server: &PostgresServer, is_wanted: impl Fn(&str) -> bool) {
    let pooler = server.pooler(&[ROLE]);
    let delayed = delay::before(server.port()).expect("a free port");
    println!(
        "| load | tasks | calls a second | relative (quartiles) | server time a call | relative | p99 | p99 by hand |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for (name, calls, route, all_tasks) in LOADS.into_iter().filter(|load| is_wanted(load.0)) {
        let address = match route {
            Route::Loopback => server.address(),
            Route::Delayed => format!("127.0.0.1:{delayed}"),
            Route::Pooler => pooler.address(),
        };
        let ours = LockManager::from_url(&url(&address, DATABASE)).expect("the URL is valid");
        let theirs = driver_url(&address, DATABASE);
        let tables = (0..CONNECTIONS).map(|_| Table::connect(&theirs, route != Route::Pooler));
        let [ours, theirs] =
            [Locks::Ours(ours), Locks::ByHand(join_all(tables).await)].map(Arc::new);
        for &tasks in all_tasks {
            let mut rounds = Vec::new();
            for _ in 0..=ROUNDS {
                rounds.push([
                    measure(server, &ours, calls, tasks).await,
                    measure(server, &theirs, calls, tasks).await,
                ]);
            }
            // The first round opens the connections.
            print_row(name, tasks, rounds.split_at(1).1);
        }
    }
}
