//! All tasks request one lock at the same time, once each.

use std::sync::Arc;
use std::time::Instant;

use tokio::sync::Barrier;

use super::{Answer, Job, Locks, micros};

pub(crate) async fn run<L: Locks>(locks: Arc<L>, job: &Job) -> Answer {
    let start = Arc::new(Barrier::new(job.tasks + 1));
    let tasks: Vec<_> = (0..job.tasks)
        .map(|_| {
            let (locks, start) = (Arc::clone(&locks), Arc::clone(&start));
            let key = job.key.clone();
            tokio::spawn(async move {
                start.wait().await;
                locks.locked(&key, || (), || ()).await;
            })
        })
        .collect();
    start.wait().await;
    let begin = Instant::now();
    for task in tasks {
        task.await.expect("it doesn't panic");
    }
    Answer::of([("all", micros(begin.elapsed()))])
}
