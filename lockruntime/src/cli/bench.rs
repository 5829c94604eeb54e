//! `bench`: measures how long a lock and a handoff take on this storage.

use std::time::Duration;

use super::render::{Tone, cell, table, toned};
use super::{Outcome, SUCCESS, Screen};
use crate::error::LockError;
use crate::key::{Key, raw};
use crate::manager::LockManager;
use crate::os::clock;

/// The number of handoffs to measure. Each takes longer to prepare.
const HANDOFFS: u32 = 50;
/// The time between two checks whether the waiter is in the queue.
const PAUSE: Duration = Duration::from_millis(2);

/// `lockctl bench`, with two independent managers.
pub(super) async fn bench(
    managers: [&LockManager; 2],
    count: u32,
    screen: &mut Screen<'_>,
) -> Outcome {
    crate::telemetry::silence_stderr();
    let key = raw(format!(
        "lockctl-bench:{:016x}",
        crate::os::identity::random()
    ));
    let count = count.max(1);
    let cycles = cycles(managers[0], &key, count).await?;
    let handoffs = handoffs(managers, &key, count.min(HANDOFFS)).await?;
    let results = [("lock and release", cycles), ("handoff", handoffs)];
    if screen.json {
        let of = |times: &[Duration]| {
            serde_json::json!({
                "count": times.len(),
                "p50Us": micros(at(times, 50)),
                "p99Us": micros(at(times, 99)),
            })
        };
        let value = serde_json::json!({ "cycle": of(&results[0].1), "handoff": of(&results[1].1) });
        writeln!(screen.out, "{value}")?;
        return Ok(SUCCESS);
    }
    let row = |(name, times): &(&str, Vec<Duration>)| {
        let p50 = at(times, 50);
        let rate = 1.0 / p50.as_secs_f64().max(1e-9);
        vec![
            cell(*name),
            cell(times.len().to_string()),
            cell(format!("{} µs", micros(p50))),
            cell(format!("{} µs", micros(at(times, 99)))),
            toned(format!("{rate:.0} per second, sequentially"), Tone::Faint),
        ]
    };
    let rows: Vec<_> = results.iter().map(row).collect();
    table(
        screen.out,
        screen.colored,
        &["WHAT", "TIMES", "P50", "P99", ""],
        &rows,
    )?;
    Ok(SUCCESS)
}

/// Acquires and releases a free lock.
async fn cycles(locks: &LockManager, key: &Key, count: u32) -> Result<Vec<Duration>, LockError> {
    let mut times = Vec::new();
    for round in 0..count + count / 10 {
        let begin = clock::now();
        locks.lock(key).acquire().await?.release().await?;
        // the first tenth is for warming up
        if round >= count / 10 {
            times.push(clock::now().since(begin));
        }
    }
    times.sort();
    Ok(times)
}

/// Measures from the start of a release until the waiter has the lock.
async fn handoffs(
    [first, second]: [&LockManager; 2],
    key: &Key,
    count: u32,
) -> Result<Vec<Duration>, LockError> {
    let mut times = Vec::new();
    for _ in 0..count {
        let guard = first.lock(key).acquire().await?;
        let wait = async {
            let guard = second.lock(key).acquire().await?;
            let acquired = clock::now();
            guard.release().await?;
            Ok::<_, LockError>(acquired)
        };
        let handoff = async {
            while first.snapshot(key).await?.waiting.is_empty() {
                clock::sleep(PAUSE).await;
            }
            let released = clock::now();
            guard.release().await?;
            Ok::<_, LockError>(released)
        };
        let (acquired, released) = futures_util::future::try_join(wait, handoff).await?;
        times.push(acquired.since(released));
    }
    times.sort();
    Ok(times)
}

fn at(times: &[Duration], percent: usize) -> Duration {
    let index = (times.len() * percent / 100).min(times.len().saturating_sub(1));
    times.get(index).copied().unwrap_or_default()
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
