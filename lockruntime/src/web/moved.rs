//! Moves a handler to a new task when its client leaves.
//!
//! `IdempotencyKeys` must be inside of authentication, which often has task-local values. Alone, it could only move its handler, without
//! those. So it asks `RunToEnd`, if that is further outside, to move the whole request.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use tokio::runtime::Handle;

tokio::task_local! {
    static IS_ASKED: Cell<bool>;
}

/// Asks the [`Movable`] futures around this one to run on when they are dropped.
pub(super) fn ask_to_run_on() {
    let _outside = IS_ASKED.try_with(|is_asked| is_asked.set(true));
}

/// A request that is passed to `spawn` instead of being dropped, once something inside has asked for that.
pub(super) struct Movable<F> {
    /// `None` after its end.
    request: Option<F>,
    is_asked: bool,
    spawn: fn(F),
}

impl<F> Movable<F> {
    pub(super) fn new(request: F, spawn: fn(F)) -> Self {
        Self {
            request: Some(request),
            is_asked: false,
            spawn,
        }
    }
}

impl<F: Future + Unpin> Future for Movable<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        // taken out, so that a request that panics isn't polled again
        let mut request = self.request.take().expect("future polled after completion");
        let poll = || (request.poll_unpin(context), IS_ASKED.with(Cell::get));
        let (polled, is_asked) = IS_ASKED.sync_scope(Cell::new(false), poll);
        if is_asked {
            self.is_asked = true;
            ask_to_run_on();
        }
        self.request = polled.is_pending().then_some(request);
        polled
    }
}

impl<F> Drop for Movable<F> {
    fn drop(&mut self) {
        if self.is_asked
            && Handle::try_current().is_ok()
            && let Some(request) = self.request.take()
        {
            (self.spawn)(request);
        }
    }
}

/// Runs the rest of a handler, and logs the likely reason if it panics. Requests whose clients stay never show that mistake.
pub(super) async fn explained(rest: impl Future) {
    if let Err(panic) = AssertUnwindSafe(rest.map(drop)).catch_unwind().await {
        #[cfg(feature = "tracing")]
        crate::telemetry::log_line!(
            error,
            "handler panicked after its client disconnected, so a retry may repeat its work. It \
             had been moved to a new task, which lacks the task-local values of outer layers: put \
             `web::RunToEnd` outside all layers except timeouts"
        );
        resume_unwind(panic);
    }
}
