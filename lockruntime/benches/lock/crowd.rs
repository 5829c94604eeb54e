//! Measures how long each script runs on the server (`SLOWLOG`) while thousands of callers wait for one lock.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use lockruntime::LockManager;
use redis::Value;
use tests::RedisServer;
use tests::server::Raw;
use tests::wire::Verb;
use tokio::sync::Semaphore;

use crate::bench::Bench;
use crate::report::Goal;
use crate::statistics::{at, median};
use crate::work::count;

const KEY: &str = "bench:crowd";
/// How many acquire requests, releases and withdrawals are measured.
const MEASURED: usize = 300;

pub(crate) fn run(bench: &mut Bench) {
    let sizes: &[usize] = if bench.quick {
        &[10, 1_000]
    } else {
        &[10, 100, 1_000, 5_000]
    };
    let mut times: HashMap<(&str, usize), Vec<f64>> = HashMap::new();
    for _ in 0..bench.windows(5) {
        for size in sizes {
            let measured = bench.runtime.block_on(window(*size));
            for (verb, micros) in measured {
                times.entry((verb, *size)).or_default().extend(micros);
            }
        }
    }
    let of = |verb, size: usize| times.get(&(verb, size)).cloned().unwrap_or_default();
    let (Some(least), Some(most)) = (sizes.first(), sizes.last()) else {
        return;
    };
    for verb in ["acquire", "release", "withdraw"] {
        let by_size: Vec<_> = (sizes.iter())
            .map(|size| format!("{:.0} us at {size}", median(of(verb, *size))))
            .collect();
        let growth = median(of(verb, *most)) / median(of(verb, *least));
        let logs = count(*most).ln() / count(*least).ln();
        let what = format!("{verb}, {least} to {most} waiters, growth / log growth");
        let goal = Some(Goal::cost(1.0, 1.0));
        bench
            .report
            .row(&what, "guard", growth / logs, "", by_size.join(", "), goal);
        let all = of(verb, *most);
        let (p99, max) = (at(all.clone(), 99), at(all.clone(), 100));
        let what = format!("{verb}, {most} waiters, p99 at the server");
        let detail = format!("longest {:.2} ms of {}", max / 1e3, all.len());
        let goal = Some(Goal::without_gate(1.0));
        bench
            .report
            .row(&what, "guard", p99 / 1e3, "ms", detail, goal);
    }
}

type Times = Vec<(&'static str, Vec<f64>)>;

async fn window(size: usize) -> Times {
    let server = RedisServer::start();
    let raw = server.raw();
    raw.run::<()>(&["CONFIG", "SET", "slowlog-max-len", "100000"]);
    // without heartbeats, which would disturb the measurement, and without groups
    let manager = LockManager::builder()
        .direct(false)
        .url(&server.url())
        .heartbeat(Duration::from_secs(15))
        .presence_timeout(Duration::from_secs(60))
        .claim_timeout(Duration::from_secs(60))
        .lease(Duration::from_secs(120));
    let manager = manager.build().expect("the test server's URL is valid");
    let guard = manager.lock(KEY).acquire().await.expect("the lock is free");
    // how many may release the lock when they have it
    let turns = Arc::new(Semaphore::new(0));
    let wait = || {
        let (manager, turns) = (manager.clone(), Arc::clone(&turns));
        tokio::spawn(async move {
            // on a busy machine the reply may come too late, which is an error
            let guard = loop {
                if let Ok(guard) = manager.lock(KEY).acquire().await {
                    break guard;
                }
            };
            turns.acquire().await.expect("it is open").forget();
            // if it isn't confirmed in time, it continues in the background
            drop(guard.release().await);
        })
    };
    let waiters: Vec<_> = (0..size).map(|_| wait()).collect();
    queued(&raw, size).await;

    log(&raw, true);
    let late: Vec<_> = (0..MEASURED).map(|_| wait()).collect();
    queued(&raw, size + MEASURED).await;
    let acquired = logged(&raw);

    log(&raw, true);
    late.iter().for_each(tokio::task::JoinHandle::abort);
    queued(&raw, size).await;
    let withdrawals = logged(&raw);

    // fewer if the queue is short
    let releases = MEASURED.min(size / 2);
    log(&raw, true);
    drop(guard.release().await);
    turns.add_permits(releases);
    queued(&raw, size - releases - 1).await;
    let releases = logged(&raw);
    waiters.iter().for_each(tokio::task::JoinHandle::abort);
    vec![
        ("acquire", of(Verb::Acquire, acquired)),
        ("withdraw", of(Verb::Withdraw, withdrawals)),
        ("release", of(Verb::Release, releases)),
    ]
}

/// Waits until this many tickets are in the queue.
async fn queued(raw: &Raw, size: usize) {
    let queue = tests::wire::queue(KEY);
    while raw.run::<usize>(&["ZCARD", &queue]) != size {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Starts to log how long each command takes.
fn log(raw: &Raw, on: bool) {
    let threshold = if on { "0" } else { "-1" };
    raw.run::<()>(&["CONFIG", "SET", "slowlog-log-slower-than", threshold]);
    raw.run::<()>(&["SLOWLOG", "RESET"]);
}

/// The logged times and commands.
fn logged(raw: &Raw) -> Vec<(f64, Vec<String>)> {
    raw.run::<()>(&["CONFIG", "SET", "slowlog-log-slower-than", "-1"]);
    let entries: Vec<(u64, u64, u32, Vec<String>, Value, Value)> =
        raw.run(&["SLOWLOG", "GET", "-1"]);
    let of = |(_, _, micros, words, _, _): (_, _, u32, _, _, _)| (f64::from(micros), words);
    entries.into_iter().map(of).collect()
}

/// The times of one kind of request.
fn of(verb: Verb, logged: Vec<(f64, Vec<String>)>) -> Vec<f64> {
    let is = |words: &[String]| Verb::of_arguments(words.get(1..)?);
    let matching = logged
        .into_iter()
        .filter(|(_, words)| is(words) == Some(verb));
    matching.map(|(micros, _)| micros).collect()
}
