//! How the time of a call grows with its input, up to the limits: ten times the input should take about ten times as long.

use std::time::Instant;

use lockruntime::LockManager;

use crate::bench::Bench;
use crate::report::Goal;
use crate::statistics::median;
use crate::work::micros;

pub(crate) fn run(bench: &mut Bench) {
    let (server, memory) = (tests::RedisServer::start(), LockManager::memory());
    let redis = LockManager::from_url(&server.url()).expect("the test server's address is valid");
    let keys: Vec<_> = (0..10_000)
        .map(|number| lockruntime::key!("item:<number>"))
        .collect();
    let names = |count| keys.iter().take(count);
    for (who, locks) in [("in memory", &memory), ("on Redis", &redis)] {
        growth(bench, "10,000 keys over 1,000", who, 1_000, async |count| {
            locks
                .lock_all(names(count))
                .run(async || {})
                .await
                .expect("they are free");
        });
    }
    growth(
        bench,
        "10,000 nested keys over 1,000",
        "in memory",
        1_000,
        async |count| {
            let nested = memory.lock_all(names(count)).run(async || {});
            let both = memory.lock_all(names(count)).run(|| nested).await;
            both.flatten().expect("they are free");
        },
    );
    growth(
        bench,
        "250 nested calls over 25",
        "in memory",
        25,
        async |count| {
            descend(&memory, keys.get(..count).unwrap_or_default()).await;
        },
    );
}

async fn descend(locks: &LockManager, keys: &[lockruntime::Key]) {
    if let [key, rest @ ..] = keys {
        let inner = Box::pin(descend(locks, rest));
        locks.lock(key).run(|| inner).await.expect("it is free");
    }
}

fn growth(bench: &mut Bench, what: &str, who: &str, small: usize, call: impl AsyncFn(usize)) {
    let time = |count| {
        let start = Instant::now();
        bench.runtime.block_on(call(count));
        micros(start.elapsed())
    };
    let pairs: Vec<_> = (0..bench.windows(9))
        .map(|_| (time(small), time(10 * small)))
        .collect();
    let ratio = median(pairs.iter().map(|(few, many)| many / few).collect());
    let longest = median(pairs.iter().map(|(_, many)| many / 1e3).collect());
    let (detail, goal) = (format!("{longest:.1} ms"), Some(Goal::cost(15.0, 13.7)));
    bench.report.row(what, who, ratio, "times", detail, goal);
}
