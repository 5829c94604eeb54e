//! Locks within one process, against a `tokio::sync::Mutex` for each key.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use lockruntime::LockManager;

use crate::bench::Bench;
use crate::contender::annotated;
use crate::report::Goal;
use crate::statistics::median;
use crate::work::count;

/// The number of calls between two readings of the clock.
const SLICE: usize = 100;

#[derive(Default)]
struct Keyed(Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>);

impl Keyed {
    async fn locked(&self, key: &str) {
        let mutex = {
            let mut map = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(map.entry(key.to_owned()).or_default())
        };
        drop(mutex.lock().await);
    }
}

pub(crate) fn run(bench: &mut Bench) {
    let (manager, keyed) = (LockManager::memory(), Keyed::default());
    let length = bench.length(200);
    let windows = bench.windows(9);
    let (mut bare, mut guard, mut attribute) = (Vec::new(), Vec::new(), Vec::new());
    bench.runtime.block_on(async {
        for _ in 0..windows {
            bare.push(each(length, async || keyed.locked("boleto:42").await).await);
            let taken = async || {
                let guard = manager
                    .lock("boleto:42")
                    .acquire()
                    .await
                    .expect("it is free");
                guard.release().await.expect("the lock is held");
            };
            guard.push(each(length, taken).await);
            let called = async || {
                let called = annotated(&manager, "boleto:42", std::future::ready(()));
                called.await.expect("it is free");
            };
            attribute.push(each(length, called).await);
        }
        for (who, times) in [("guard", guard), ("attribute", attribute)] {
            let over = times
                .iter()
                .zip(&bare)
                .map(|(own, bare)| own - bare)
                .collect();
            let goal = (who == "attribute").then_some(Goal::without_gate(2.0));
            let detail = format!(
                "{:.2} us; a keyed mutex {:.2} us",
                median(times.clone()),
                median(bare.clone())
            );
            let what = "in memory, over a keyed mutex";
            bench
                .report
                .row(what, who, median(over), "us", detail, goal);
        }
    });
}

/// Microseconds of one call.
async fn each(length: Duration, call: impl AsyncFn()) -> f64 {
    let (start, mut slices) = (Instant::now(), Vec::new());
    while start.elapsed() < length {
        let begin = Instant::now();
        for _ in 0..SLICE {
            call().await;
        }
        slices.push(crate::work::micros(begin.elapsed()) / count(SLICE));
    }
    median(slices)
}
