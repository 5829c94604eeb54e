//! All tasks acquire and release one lock, as fast as they can. The answer lists when each task entered and left, because several
//! processes may take part.

use std::sync::Arc;
use std::time::Duration;

use super::{Answer, Entry, Job, Locks, now};

pub(crate) async fn run<L: Locks>(locks: Arc<L>, job: &Job) -> Answer {
    let ahead = job.start.saturating_sub(Duration::from_nanos(now()));
    tokio::time::sleep(ahead).await;
    let until = now() + u64::try_from(job.length.as_nanos()).unwrap_or(u64::MAX / 2);
    let tasks: Vec<_> = (0..job.tasks)
        .map(|task| {
            let (locks, key) = (Arc::clone(&locks), job.key.clone());
            tokio::spawn(async move {
                let mut entries = Vec::new();
                while now() < until {
                    let requested = now();
                    let (mut entered, mut left) = (0, 0);
                    let (entering, leaving) = (|| entered = now(), || left = now());
                    locks.locked(&key, entering, leaving).await;
                    entries.push(Entry {
                        requested,
                        entered,
                        left,
                        task,
                    });
                }
                entries
            })
        })
        .collect();
    let mut entries = Vec::new();
    for task in tasks {
        entries.append(&mut task.await.expect("it doesn't panic"));
    }
    Answer {
        entries,
        ..Answer::default()
    }
}
