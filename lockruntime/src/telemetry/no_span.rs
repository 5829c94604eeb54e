//! The twin of a call's span that does nothing.

use crate::error::LockError;
use crate::options::Mode;
use crate::token::FencingToken;

#[derive(Debug)]
pub(crate) struct CallSpan;

impl CallSpan {
    pub(crate) fn new() -> Self {
        Self
    }

    #[expect(clippy::unused_self, reason = "as its twin")]
    pub(crate) fn run<T>(&self, poll: impl FnOnce() -> T) -> T {
        poll()
    }

    pub(crate) fn wants(_: &dyn std::fmt::Display, _: &str, _: Mode) {}

    pub(crate) fn entered(&mut self, _: Option<FencingToken>) {}

    pub(crate) fn refused(&mut self, _: &LockError) {}

    pub(crate) fn left(&mut self, _: &'static str) {}
}

pub(crate) fn in_current_span<F: Future>(future: F) -> impl Future<Output = F::Output> {
    future
}
