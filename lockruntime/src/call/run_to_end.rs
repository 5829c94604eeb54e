//! Lets a future run on after its caller has dropped it, if protected work has started inside it.
//! A function with `once` is always protected. With [`Protects::EveryLock`], any lock is.
//!
//! ```text
//!            protected work starts            dropped                   finishes, or is shut down
//! droppable ----------------------> started ---------> in its own task -------------------------> over
//!     +-- dropped: the future is dropped, and its calls leave their queues
//! ```
//!
//! 1. The whole future moves, because the function may borrow from it, and needn't be `Send` or
//!    `'static` itself.
//! 2. Two managers' shutdowns wait for a started future: that of its first protected function, and
//!    its own, which is often the only one that a service shuts down. Only the former stops it, so
//!    that a short shutdown doesn't cut off the payment of a manager that has more time.
//! 3. Only `once` changes what later calls return, see [`has_begun`].

use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures_util::future::select;
use tokio::runtime::Handle;

use crate::blocking::block_on;
use crate::watchdog::{Watchdog, Work};

/// The work that keeps a future from being dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protects {
    Once,
    EveryLock,
}

/// What has started inside one future.
struct Progress {
    /// That of the future's own manager.
    watchdog: Watchdog,
    protects_every_lock: AtomicBool,
    has_once: AtomicBool,
    started: OnceLock<Started>,
}

/// Keeps the two shutdowns of invariant 2 waiting.
struct Started {
    of_function: Work,
    _of_future: Work,
}

tokio::task_local! {
    static PROGRESS: Arc<Progress>;
}

impl Progress {
    /// Protected work starts under a lock of this watchdog (invariant 2).
    fn start(&self, watchdog: &Watchdog) {
        self.started.get_or_init(|| Started {
            of_function: Work::begin(watchdog.clone()),
            _of_future: Work::begin(self.watchdog.clone()),
        });
    }

    /// What has started in an inner future has also started in this one.
    fn include(&self, inner: &Self) {
        self.has_once
            .fetch_or(inner.has_once.load(Relaxed), Relaxed);
        if let Some(started) = inner.started.get() {
            self.start(started.of_function.watchdog());
        }
    }
}

/// A function with `once` begins, under a lock of this watchdog.
pub(crate) fn begin(watchdog: impl FnOnce() -> Option<Watchdog>) {
    // an error means that nothing around the function can run on
    let _outside = PROGRESS.try_with(|progress| {
        if let Some(watchdog) = watchdog() {
            progress.has_once.store(true, Relaxed);
            progress.start(&watchdog);
        }
    });
}

/// A call has all its locks, so its work starts.
pub(crate) fn note_lock(watchdog: &Watchdog) {
    let _outside = PROGRESS.try_with(|progress| {
        if progress.protects_every_lock.load(Relaxed) {
            progress.start(watchdog);
        }
    });
}

/// Whether a function with `once` has begun in this future. Its later calls count as inner calls.
pub(crate) fn has_begun() -> bool {
    PROGRESS.try_with(|progress| progress.has_once.load(Relaxed)) == Ok(true)
}

/// A future that is passed to `spawn` instead of being dropped, once protected work has started.
pub(crate) struct RunsToEnd<F> {
    /// `None` after its end.
    running: Option<Running<F>>,
    spawn: fn(Running<F>),
}

/// A future, and what has started in it.
pub(crate) struct Running<F> {
    future: Pin<Box<F>>,
    progress: Arc<Progress>,
}

impl<F> RunsToEnd<F> {
    pub(crate) fn new(
        future: F,
        watchdog: &Watchdog,
        protects: Protects,
        spawn: fn(Running<F>),
    ) -> Self {
        let running = Some(Running {
            future: Box::pin(future),
            progress: Arc::new(Progress {
                watchdog: watchdog.clone(),
                protects_every_lock: AtomicBool::new(protects == Protects::EveryLock),
                has_once: AtomicBool::new(false),
                started: OnceLock::new(),
            }),
        });
        Self { running, spawn }
    }
}

impl<F: Future> Future for RunsToEnd<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        // taken out, so that a future that panics isn't polled again
        let mut running = self.running.take().expect("polled after its end");
        // Calls only see the innermost future, which must not hide them from an outer one.
        if PROGRESS.try_with(|outer| outer.protects_every_lock.load(Relaxed)) == Ok(true) {
            running.progress.protects_every_lock.store(true, Relaxed);
        }
        let polled = running.poll(context);
        let _outermost = PROGRESS.try_with(|outer| outer.include(&running.progress));
        if polled.is_pending() {
            self.running = Some(running);
        }
        polled
    }
}

impl<F> Drop for RunsToEnd<F> {
    fn drop(&mut self) {
        let has_started = |running: &mut Running<F>| running.progress.started.get().is_some();
        if let Some(running) = self.running.take_if(has_started) {
            (self.spawn)(running);
        }
    }
}

impl<F: Future> Running<F> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<F::Output> {
        PROGRESS.sync_scope(Arc::clone(&self.progress), || {
            self.future.as_mut().poll(context)
        })
    }

    /// Runs the rest of a future that has started. Nobody is there to get its output.
    pub(crate) async fn rest(mut self) {
        let Some(started) = self.progress.started.get() else {
            return;
        };
        let stopped = started.of_function.stopped();
        let ends = std::future::poll_fn(|context| self.poll(context).map(drop));
        select(pin!(ends), pin!(stopped)).await;
    }
}

/// Runs the rest of a future in a task, or outside of tokio in a thread.
pub(crate) fn spawn<F: Future + Send + 'static>(running: Running<F>) {
    match Handle::try_current() {
        Ok(runtime) => drop(runtime.spawn(running.rest())),
        // if no thread can be started, the future is dropped, and its function leaves a mark
        Err(_) => drop(std::thread::Builder::new().spawn(|| block_on("run", running.rest()))),
    }
}
