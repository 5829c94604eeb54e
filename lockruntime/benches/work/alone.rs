//! One task locks one key, without contention.

use std::sync::Arc;
use std::time::Instant;

use super::{Answer, Job, Locks, Samples, count};

pub(crate) async fn run<L: Locks>(locks: Arc<L>, job: &Job) -> Answer {
    let (key, length) = (job.key.clone(), job.length);
    let task = tokio::spawn(async move {
        let (start, mut times) = (Instant::now(), Samples::default());
        while start.elapsed() < length {
            let begin = Instant::now();
            locks.locked(&key, || (), || ()).await;
            times.push(begin.elapsed());
        }
        let (p50, p99, pairs) = (times.at(50), times.at(99), count(times.len()));
        Answer::of([("p50", p50), ("p99", p99), ("pairs", pairs)])
    });
    task.await.expect("it doesn't panic")
}
