//! Measures the throughput of many tasks, each with its own key.

use std::sync::Arc;
use std::time::Instant;

use super::{Answer, Job, Locks, count};

pub(crate) async fn run<L: Locks>(locks: Arc<L>, job: &Job) -> Answer {
    let (start, length) = (Instant::now(), job.length);
    let tasks: Vec<_> = (0..job.tasks)
        .map(|task| {
            let (locks, key) = (Arc::clone(&locks), format!("{}-{task}", job.key));
            tokio::spawn(async move {
                let mut pairs = 0;
                while start.elapsed() < length {
                    locks.locked(&key, || (), || ()).await;
                    pairs += 1;
                }
                pairs
            })
        })
        .collect();
    let mut pairs = 0;
    for task in tasks {
        pairs += task.await.expect("it doesn't panic");
    }
    Answer::of([("a second", count(pairs) / start.elapsed().as_secs_f64())])
}
