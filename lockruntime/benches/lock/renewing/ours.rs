//! Locks held by guards of one manager.

use std::sync::Arc;
use std::time::Duration;

use lockruntime::{Event, LockManager};
use tokio::task::JoinSet;

use super::held::{Times, report};

/// How many locks are acquired concurrently.
const AT_ONCE: usize = 64;

pub(super) fn hold(locks: usize, lease: Duration, address: &str) {
    let runtime = crate::bench::runtime();
    let times = Arc::new(Times::new(locks, lease));
    let recorded = Arc::clone(&times);
    let manager = LockManager::builder()
        .url(&format!("redis://{address}?app=app&env=prod"))
        .on_event(move |event| {
            if let Event::Acquired { lock, .. } | Event::Renewed { lock, .. } = event {
                let number = lock.key.as_str().rsplit(':').next();
                let number = number.and_then(|number| number.parse().ok());
                recorded.renewed(number.unwrap_or(usize::MAX));
            }
        });
    let manager = manager.build().expect("the test server's address is valid");
    let take = async |number: usize| {
        let (manager, mut taking) = (manager.clone(), JoinSet::new());
        for number in number..(number + AT_ONCE).min(locks) {
            let manager = manager.clone();
            taking.spawn(async move {
                let key = format!("bench:held:{number}");
                manager
                    .lock(lockruntime::raw(&key))
                    .lease(lease)
                    .acquire()
                    .await
                    .expect("the lock is free")
            });
        }
        taking.join_all().await
    };
    let (before, mut guards) = runtime.block_on(async {
        let warm = manager
            .lock("bench:warm")
            .acquire()
            .await
            .expect("the lock is free");
        warm.release().await.expect("the lock is held");
        (
            tests::memory::resident().unwrap_or(0),
            Vec::with_capacity(locks),
        )
    });
    runtime.block_on(async {
        while guards.len() < locks {
            guards.append(&mut take(guards.len()).await);
        }
    });
    let tasks = runtime.metrics().num_alive_tasks();
    report(locks, before, tasks, &times);
    // the server is emptied afterwards
    std::process::exit(0);
}
