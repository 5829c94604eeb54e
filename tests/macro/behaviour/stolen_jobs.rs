//! rayon runs other jobs on the thread of a function that waits for it. They must not count as nested calls.

use std::sync::atomic::{AtomicUsize, Ordering};

use lockruntime::{LockError, LockManager, distributed_lock};
use rayon_core::{ThreadPool, ThreadPoolBuilder};

fn pool() -> ThreadPool {
    ThreadPoolBuilder::new().num_threads(1).build().unwrap()
}

#[distributed_lock(key = "account:0", manager = locks)]
async fn nested(locks: &LockManager) -> Result<(), LockError> {
    Ok(())
}

#[test]
fn a_stolen_job_never_runs_under_the_lock_of_its_thread() {
    let (locks, runs) = (LockManager::memory(), AtomicUsize::new(0));
    let work = || {
        runs.fetch_add(1, Ordering::SeqCst);
    };
    let jobs: [&(dyn Fn() -> Result<(), LockError> + Sync); 3] = [
        &|| locks.lock("account:0").blocking_run(work),
        &|| {
            locks
                .lock_all(["account:0", "account:1"])
                .blocking_run(work)
        },
        &|| futures_executor::block_on(nested(&locks)),
    ];
    for job in jobs {
        // the pool has one thread, so the job runs while the holder waits
        let holder = || {
            locks
                .lock("account:0")
                .blocking_run(rayon_core::yield_now)
                .unwrap()
        };
        let (yielded, stolen) = pool().join(holder, job);
        assert_eq!(yielded, Some(rayon_core::Yield::Executed));
        let error = stolen.unwrap_err();
        assert!(
            matches!(error, LockError::SharedThread { .. }) && error.to_string().contains("rayon"),
            "{error}"
        );
    }
    assert_eq!(runs.load(Ordering::SeqCst), 0);
}

#[test]
fn a_stolen_job_is_refused_if_the_executor_has_one_waker_for_each_thread() {
    use std::task::{Context, Poll, Wake, Waker};
    struct Unpark(std::thread::Thread);
    impl Wake for Unpark {
        fn wake(self: std::sync::Arc<Self>) {
            self.0.unpark();
        }
    }
    thread_local!(static WAKER: Waker = std::sync::Arc::new(Unpark(std::thread::current())).into());
    let locks = LockManager::memory();
    let job = || {
        let mut call = std::pin::pin!(
            locks
                .lock("account:0")
                .run(async || rayon_core::yield_now())
        );
        let waker = WAKER.with(Clone::clone);
        loop {
            match call.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(outcome) => return outcome,
                Poll::Pending => std::thread::park(),
            }
        }
    };
    let pool = ThreadPoolBuilder::new().num_threads(1).build().unwrap();
    let (first, stolen) = pool.join(job, job);
    first.unwrap();
    assert!(
        matches!(stolen, Err(LockError::SharedThread { .. })),
        "{stolen:?}"
    );
}

#[test]
fn a_call_that_is_known_to_be_nested_runs_on_a_worker() {
    let locks = LockManager::memory();
    pool().install(|| {
        let lock = locks.lock("account:0");
        let explicit = || lock.clone().reentrant(true).blocking_run(|| 7);
        assert_eq!(lock.clone().blocking_run(explicit).unwrap().unwrap(), 7);
        let other_key = || locks.lock("account:1").blocking_run(|| 8);
        assert_eq!(lock.clone().blocking_run(other_key).unwrap().unwrap(), 8);
        // the function awaits this call itself
        let awaited = locks
            .lock_all(["account:0", "account:1"])
            .run(|| nested(&locks));
        futures_executor::block_on(awaited).unwrap().unwrap();
        let through_another = lock.run(|| locks.lock("account:1").run(|| nested(&locks)));
        futures_executor::block_on(through_another)
            .unwrap()
            .unwrap()
            .unwrap();
    });
}
