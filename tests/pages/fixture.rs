//! The fixture of "Testing", which installs the default manager of this process.

use std::sync::Barrier;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use lockruntime::{LockError, LockManager, distributed_lock};

use crate::page_on_testing::install_test_locks;

#[distributed_lock(key = "counter")]
async fn increment(counter: &AtomicU32) -> Result<(), LockError> {
    let before = counter.load(SeqCst);
    tokio::task::yield_now().await;
    counter.store(before + 1, SeqCst);
    Ok(())
}

#[distributed_lock(
    key = "first",
    once = "1h",
    on_interrupted = "run",
    fingerprint = false
)]
async fn keep_first(value: u32) -> Result<u32, LockError> {
    Ok(value)
}

#[distributed_lock(key = "probe:<id>")]
async fn is_locked_in(locks: &LockManager, id: u32) -> Result<bool, LockError> {
    Ok(locks
        .snapshot(lockruntime::raw(format!("probe:{id}")))
        .await?
        .held
        .is_some())
}

/// Gives the test its own runtime, as `#[tokio::test]` does.
#[tokio::main(flavor = "current_thread")]
async fn run_test<F: Future>(test: F) -> F::Output {
    install_test_locks();
    test.await
}

#[test]
fn parallel_tests_with_their_own_runtimes_share_their_keys() {
    let counter = AtomicU32::new(0);
    let start = Barrier::new(32);
    std::thread::scope(|threads| {
        for _ in 0..32 {
            threads.spawn(|| {
                start.wait();
                for _ in 0..12 {
                    run_test(increment(&counter)).unwrap();
                }
            });
        }
    });
    assert_eq!(counter.into_inner(), 32 * 12);
}

#[test]
fn a_later_test_gets_the_stored_result_of_an_earlier_one() {
    assert_eq!(run_test(keep_first(1)).unwrap(), 1);
    assert_eq!(run_test(keep_first(2)).unwrap(), 1);
}

#[tokio::test]
async fn the_current_manager_is_the_installed_one_unless_a_scope_has_another() {
    let installed = install_test_locks();
    assert!(is_locked_in(&installed, 1).await.unwrap());
    let scoped = LockManager::memory().scope(async {
        let current = LockManager::current().unwrap();
        assert!(is_locked_in(&current, 2).await.unwrap());
        assert!(!is_locked_in(&installed, 2).await.unwrap());
    });
    scoped.await;
}

#[test]
#[should_panic = "ignore this error with `LockManager::memory().install().ok();`"]
fn unwrapping_a_second_install_shows_the_advice() {
    install_test_locks();
    LockManager::memory().install().unwrap();
}
