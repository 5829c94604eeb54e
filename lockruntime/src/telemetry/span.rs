//! One span per locked call, inside the caller's span. It begins with the first poll and ends when the lock is released. Fields are
//! recorded together if possible, because each call costs a subscriber more than a field.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::Either;
use tracing::field::Empty;
use tracing::level_filters::LevelFilter;
use tracing::{Span, record_all};

use super::may_trace;
use crate::error::LockError;
use crate::options::Mode;
use crate::os::clock::{self, Moment};
use crate::token::FencingToken;

/// The target of the span.
const TARGET: &str = module_path!();

/// Without a subscriber, tracing would pass a span to the `log` crate, as a line at INFO.
#[inline]
fn has_spans() -> bool {
    LevelFilter::current() >= LevelFilter::INFO && may_trace()
}

/// A span that is no longer entered, changed or closed once [`may_trace`] is `false`.
#[derive(Debug)]
struct GatedSpan(Span);

impl GatedSpan {
    #[inline]
    fn get(&self) -> Option<&Span> {
        (!self.0.is_none() && may_trace()).then_some(&self.0)
    }

    #[inline]
    fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        let _entered = self.get().map(Span::enter);
        work()
    }
}

impl Drop for GatedSpan {
    #[inline]
    fn drop(&mut self) {
        if !self.0.is_none() && !may_trace() {
            std::mem::forget(std::mem::replace(&mut self.0, Span::none()));
        }
    }
}

/// The span of one locked call. The function runs inside it. Times are in seconds.
#[derive(Debug)]
pub(crate) struct CallSpan {
    span: GatedSpan,
    since: Option<Moment>,
    ended: bool,
}

impl CallSpan {
    /// Creates a span inside the current one.
    pub(crate) fn new() -> Self {
        if !has_spans() {
            return Self {
                span: GatedSpan(Span::none()),
                since: None,
                ended: false,
            };
        }
        let span = tracing::info_span!(
            "lock",
            key = Empty,
            template = Empty,
            mode = Empty,
            wait = Empty,
            hold = Empty,
            fencing_token = Empty,
            outcome = Empty,
        );
        let since = (!span.is_disabled()).then(clock::now);
        Self {
            span: GatedSpan(span),
            since,
            ended: false,
        }
    }

    /// Runs one poll of the call.
    pub(crate) fn run<T>(&self, poll: impl FnOnce() -> T) -> T {
        self.span.run(poll)
    }

    /// Records the key and mode of the call. Must be called inside [`run`](Self::run).
    pub(crate) fn wants(key: &dyn std::fmt::Display, template: &str, mode: Mode) {
        if !has_spans() {
            return;
        }
        let span = Span::current();
        // if spans of locks are disabled, the current span is the caller's, and may have fields with the same names
        if span.metadata().is_some_and(|span| span.target() == TARGET) {
            record_all!(span, key = %key, template = template, mode = %mode);
        }
    }

    /// The function starts. `token` is `None` if the call didn't lock.
    pub(crate) fn entered(&mut self, token: Option<FencingToken>) {
        if let Some(since) = &mut self.since
            && let Some(span) = self.span.get()
        {
            let now = clock::now();
            let wait = now.since(*since).as_secs_f64();
            *since = now;
            match token.map(FencingToken::get) {
                Some(token) => record_all!(span, wait = wait, fencing_token = token),
                None => record_all!(span, wait = wait),
            }
        }
    }

    /// The call didn't get the lock.
    pub(crate) fn refused(&mut self, error: &LockError) {
        if let Some(since) = self.since
            && let Some(span) = self.span.get()
        {
            let outcome = if matches!(error, LockError::AlreadyDone { .. }) {
                "replayed"
            } else if matches!(error, LockError::Busy { .. }) {
                "busy"
            } else if error.is_busy() {
                "wait timed out"
            } else {
                "failed"
            };
            let wait = clock::now().since(since).as_secs_f64();
            record_all!(span, wait = wait, outcome = outcome);
            self.ended = true;
        }
    }

    /// The function has ended.
    pub(crate) fn left(&mut self, outcome: &'static str) {
        if let Some(since) = self.since.filter(|_| !self.ended)
            && let Some(span) = self.span.get()
        {
            let hold = clock::now().since(since).as_secs_f64();
            record_all!(span, hold = hold, outcome = outcome);
            self.ended = true;
        }
    }
}

impl Drop for CallSpan {
    fn drop(&mut self) {
        if !self.ended
            && self.since.is_some()
            && let Some(span) = self.span.get()
        {
            span.record("outcome", "cancelled");
        }
    }
}

/// A future that stays in the current span, even if it moves to another task.
pub(crate) fn in_current_span<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let span = if may_trace() {
        Span::current()
    } else {
        Span::none()
    };
    if span.is_none() {
        return Either::Left(future);
    }
    Either::Right(InSpan {
        future: Some(Box::pin(future)),
        span: GatedSpan(span),
    })
}

/// Like `tracing`'s `Instrumented`, but with a [`GatedSpan`].
struct InSpan<F> {
    /// Only `None` once it is dropped.
    future: Option<Pin<Box<F>>>,
    span: GatedSpan,
}

impl<F: Future> Future for InSpan<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Self { future, span } = self.get_mut();
        let future = future.as_mut().expect("it hasn't been dropped");
        span.run(|| future.as_mut().poll(context))
    }
}

impl<F> Drop for InSpan<F> {
    fn drop(&mut self) {
        self.span.run(|| self.future = None);
    }
}
