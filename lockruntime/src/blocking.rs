//! Blocks a thread until a future has ended, for code that isn't async. The watchdog's thread does the I/O.

use std::future::Future;
use std::panic::catch_unwind;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use tokio::sync::Mutex;

/// A thread that blocks.
struct Blocked {
    thread: Thread,
    /// Code that runs inside of the future may park this thread too, and then takes an `unpark` that was meant for the future.
    woken: AtomicBool,
}

impl Wake for Blocked {
    fn wake(self: Arc<Self>) {
        self.woken.store(true, Ordering::Release);
        self.thread.unpark();
    }
}

/// Polls the future on this thread until it has ended. The method `blocking_<name>` calls it, and `name` is the async one.
///
/// # Panics
///
/// In async code.
#[track_caller]
pub(crate) fn block_on<T>(name: &str, future: impl Future<Output = T>) -> T {
    // tokio knows whether this thread runs async code, and says so only with a panic
    let may_block = catch_unwind(|| drop(Mutex::new(()).blocking_lock())).is_ok();
    assert!(
        may_block,
        "`blocking_{name}` was called in async code, where it would block the runtime. Use `{name}` and `.await` there, or move the \
         blocking code into `tokio::task::spawn_blocking`"
    );
    let blocked = Arc::new(Blocked {
        thread: thread::current(),
        woken: AtomicBool::new(false),
    });
    let waker = Waker::from(Arc::clone(&blocked));
    let mut context = Context::from_waker(&waker);
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut context) {
            return value;
        }
        while !blocked.woken.swap(false, Ordering::Acquire) {
            thread::park();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::panic::AssertUnwindSafe;
    use std::time::Duration;

    use super::*;
    use crate::error::LockError;
    use crate::manager::LockManager;

    #[test]
    fn a_plain_thread_blocks() {
        let locks = LockManager::memory();
        let lock = locks.lock("boleto:42");
        let guard = lock.clone().blocking_acquire().unwrap();
        let late = lock.clone().wait(Duration::from_millis(20));
        assert!(late.blocking_run(|| ()).unwrap_err().is_busy());
        let token = guard.fencing_token();
        guard.blocking_release().unwrap();
        // a nested call runs under the same lock
        let run = || {
            let outer = crate::current().unwrap().fencing_token();
            let inner = || crate::current().unwrap().fencing_token();
            (outer, lock.clone().blocking_run(inner).unwrap())
        };
        let (outer, inner) = lock.clone().blocking_run(run).unwrap();
        assert!(outer > token && outer == inner);
        let both = locks.lock_all(["account:7", "account:3"]);
        let count = both.blocking_run(|| crate::current().unwrap().each().count());
        assert_eq!(count.unwrap(), 2);
        assert!(lock.blocking_acquire().unwrap().is_held());
    }

    #[test]
    fn a_wake_up_that_the_future_took_itself_is_not_lost() {
        let mut polled = false;
        let future = std::future::poll_fn(|context| {
            if std::mem::replace(&mut polled, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            thread::park();
            Poll::Pending
        });
        block_on("test", future);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_thread_that_tokio_lets_block_blocks() {
        let locks = LockManager::memory();
        let run = move || locks.lock("boleto:42").blocking_run(|| 7).unwrap();
        assert_eq!(tokio::task::block_in_place(&run), 7);
        assert_eq!(tokio::task::spawn_blocking(run).await.unwrap(), 7);
    }

    #[track_caller]
    fn assert_refused(name: &str, call: impl FnOnce() -> Result<(), LockError>) {
        let panic = catch_unwind(AssertUnwindSafe(call)).unwrap_err();
        let text = panic.downcast::<String>().unwrap();
        let advice = format!("Use `{name}` and `.await`");
        assert!(
            text.contains(&advice) && text.contains("spawn_blocking"),
            "{text}"
        );
    }

    #[tokio::test]
    async fn async_code_is_refused_with_a_hint() {
        let locks = LockManager::memory();
        let lock = locks.lock("boleto:42");
        let guard = lock.clone().acquire().await.unwrap();
        assert_refused("acquire", || lock.clone().blocking_acquire().map(drop));
        assert_refused("run", || lock.clone().blocking_run(|| ()));
        assert_refused("release", || guard.blocking_release());
        assert_refused("shutdown", || {
            locks.blocking_shutdown(Duration::ZERO);
            Ok(())
        });
        // the guard was dropped, which releases
        drop(lock.acquire().await.unwrap());
    }
}
