//! Lets a future run on after its caller has dropped it, if a function with `once` has begun inside it.
//!
//! ```text
//!             a function with `once` begins            dropped                 it ends, or a shutdown stops it
//! droppable --------------------------------> begun ------------> in its own task ------------------------------> over
//!     +-- dropped: the future is dropped, and its calls leave their queues
//! ```
//!
//! The whole future moves, because the function may borrow from it. A function alone can't be moved: it needn't be `Send` or `'static`.

use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures_util::future::select;
use tokio::runtime::Handle;

use crate::blocking::block_on;
use crate::watchdog::{Watchdog, Work};

/// Set when a function with `once` has begun. Futures that are inside each other share their work.
type Begun = Arc<OnceLock<Arc<Work>>>;

tokio::task_local! {
    static BEGUN: Begun;
}

/// A function with `once` begins, under a lock of this watchdog.
pub(crate) fn begin(watchdog: impl FnOnce() -> Option<Watchdog>) {
    // an error means that nothing around the function can run on
    let _outside = BEGUN.try_with(|begun| {
        if let Some(watchdog) = watchdog() {
            begun.get_or_init(|| Arc::new(Work::begin(watchdog)));
        }
    });
}

/// Whether this is inside a future that runs to its end.
pub(crate) fn has_begun() -> bool {
    BEGUN.try_with(|begun| begun.get().is_some()) == Ok(true)
}

/// A future that is passed to `spawn` instead of being dropped, once it has begun.
pub(crate) struct RunsToEnd<F> {
    /// `None` after its end.
    running: Option<Running<F>>,
    spawn: fn(Running<F>),
}

/// A future, and whether it has begun.
pub(crate) struct Running<F> {
    future: Pin<Box<F>>,
    begun: Begun,
}

impl<F> RunsToEnd<F> {
    pub(crate) fn new(future: F, spawn: fn(Running<F>)) -> Self {
        let running = Some(Running {
            future: Box::pin(future),
            begun: Begun::default(),
        });
        Self { running, spawn }
    }
}

impl<F: Future> Future for RunsToEnd<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        // taken out, so that a future that panics isn't polled again
        let mut running = self.running.take().expect("polled after its end");
        let polled = running.poll(context);
        if let Some(work) = running.begun.get() {
            // the function has also begun inside of the futures around this one
            let _outermost = BEGUN.try_with(|outer| drop(outer.set(Arc::clone(work))));
        }
        if polled.is_pending() {
            self.running = Some(running);
        }
        polled
    }
}

impl<F> Drop for RunsToEnd<F> {
    fn drop(&mut self) {
        if let Some(running) = self
            .running
            .take_if(|running| running.begun.get().is_some())
        {
            (self.spawn)(running);
        }
    }
}

impl<F: Future> Running<F> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<F::Output> {
        BEGUN.sync_scope(Arc::clone(&self.begun), || {
            self.future.as_mut().poll(context)
        })
    }

    /// Runs the rest of the future. Nobody is there to get its output.
    pub(crate) async fn rest(mut self) {
        let Some(work) = self.begun.get().cloned() else {
            return;
        };
        let ends = std::future::poll_fn(|context| self.poll(context).map(drop));
        select(pin!(ends), pin!(work.stopped())).await;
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
