//! Blocks a thread until a future has ended, for code that isn't async. The watchdog's thread does the I/O.

use std::cell::Cell;
use std::future::Future;
use std::panic::catch_unwind;
use std::pin::pin;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use tokio::runtime::Handle;

use crate::os::mutex::lock;

thread_local! {
    /// It has no destructor, so it outlives the others.
    static ARE_LOCALS_GONE: Cell<bool> = const { Cell::new(false) };
}

/// Whether a blocking call has found this thread's locals destroyed, as in an exit handler.
#[cfg(feature = "tracing")]
#[inline]
pub(crate) fn are_thread_locals_gone() -> bool {
    ARE_LOCALS_GONE.get()
}

/// A thread that blocks. It doesn't park, because `thread::current` can panic in an exit handler.
#[derive(Default)]
struct Blocked {
    is_woken: Mutex<bool>,
    changed: Condvar,
}

impl Blocked {
    fn wait(&self) {
        let is_woken = self.changed.wait_while(lock(&self.is_woken), |it| !*it);
        *is_woken.unwrap_or_else(PoisonError::into_inner) = false;
    }
}

impl Wake for Blocked {
    fn wake(self: Arc<Self>) {
        *lock(&self.is_woken) = true;
        self.changed.notify_one();
    }
}

/// Polls the future on this thread until it has ended. The method `blocking_<name>` calls it, and `name` is the async one.
///
/// # Panics
///
/// In async code.
#[track_caller]
pub(crate) fn block_on<T>(name: &str, future: impl Future<Output = T>) -> T {
    let may_block = match Handle::try_current() {
        // tokio knows whether this thread runs async code, and says so only with a panic. Without
        // its thread-locals it would panic too, so we only ask inside a runtime.
        Ok(_) => catch_unwind(|| drop(tokio::sync::Mutex::new(()).blocking_lock())).is_ok(),
        Err(error) => {
            ARE_LOCALS_GONE.set(error.is_thread_local_destroyed());
            true
        }
    };
    assert!(
        may_block,
        "`blocking_{name}` was called in async code, where it would block the runtime. Use `{name}` and `.await` there, or move the \
         blocking code into `tokio::task::spawn_blocking`"
    );
    let blocked = Arc::new(Blocked::default());
    let waker = Waker::from(Arc::clone(&blocked));
    let mut context = Context::from_waker(&waker);
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut context) {
            return value;
        }
        blocked.wait();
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
    fn a_wake_up_is_not_lost_if_the_future_parks_its_thread() {
        let mut polled = false;
        let future = std::future::poll_fn(|context| {
            if std::mem::replace(&mut polled, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            std::thread::park_timeout(Duration::ZERO);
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
