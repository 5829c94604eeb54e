//! The check of both managers before an instance listens, in virtual time.

use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::LockManager;
use lockruntime::testing::TestLocks;
use tokio::time::timeout;

use super::{Failure, SECOND};

async fn check(locks: &LockManager, new_locks: &LockManager) -> Result<(), Failure> {
    // Begin two_managers.md
    let wait = Duration::from_secs(5);
    // Instances that shared a key would wait for each other.
    let now = std::time::UNIX_EPOCH.elapsed()?.as_nanos();
    let key = lockruntime::key!("startup:<now>");
    // On the page: let inner = || NEW_LOCKS.lock(&key).wait(wait).run(async || {});
    let inner = || new_locks.lock(&key).wait(wait).run(async || {});
    locks.lock(&key).wait(wait).run(inner).await??;
    // End two_managers.md
    Ok(())
}

/// Starts 30 instances at once on a slow network, and counts those that fail.
async fn count_failed_starts(backends: [&TestLocks; 2]) -> usize {
    let starts = (0..30).map(async |_| {
        let [old, new] = backends.map(TestLocks::another_process);
        old.slow_down(Duration::from_millis(80));
        new.slow_down(Duration::from_millis(80));
        check(old.manager(), new.manager()).await
    });
    let outcomes = join_all(starts).await;
    outcomes.into_iter().filter(Result::is_err).count()
}

#[tokio::test(start_paused = true)]
async fn instances_that_start_together_do_not_wait_for_each_other() {
    let old = TestLocks::new();
    let new = TestLocks::new();
    assert_eq!(count_failed_starts([&old, &new]).await, 0);
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_dies_in_its_check_keeps_no_other_from_starting() {
    let old = TestLocks::new();
    let new = TestLocks::new();
    new.cut();
    let mut dying = Box::pin(check(old.manager(), new.manager()));
    timeout(SECOND, &mut dying).await.unwrap_err();
    old.cut();
    drop(dying);
    assert_eq!(count_failed_starts([&old, &new]).await, 0);
}
