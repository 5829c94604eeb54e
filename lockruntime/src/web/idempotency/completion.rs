//! Runs an attempt to its end, even if its client closes the connection or already has the beginning of its response.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::manager::{self, LockManager};
use crate::web::moved::{ask_to_run_on, explained};

/// Polls an attempt until it has sent its answer. Dropping this spawns the rest of the attempt: the client will repeat its request, and must
/// get this response.
pub(super) struct RunToCompletion<F, A> {
    attempt: Option<Pin<Box<F>>>,
    answer: oneshot::Receiver<A>,
    /// The manager of this task.
    locks: Option<LockManager>,
    spawn: fn(Pin<Box<F>>, Option<LockManager>),
}

impl<F, A> RunToCompletion<F, A> {
    /// `spawn` spawns [`rest`] in the way of its framework.
    pub(super) fn new(
        attempt: impl FnOnce(oneshot::Sender<A>) -> F,
        spawn: fn(Pin<Box<F>>, Option<LockManager>),
    ) -> Self {
        ask_to_run_on();
        let (client, answer) = oneshot::channel();
        Self {
            attempt: Some(Box::pin(attempt(client))),
            answer,
            locks: manager::current(),
            spawn,
        }
    }
}

impl<F: Future<Output = ()>, A> Future for RunToCompletion<F, A> {
    type Output = A;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<A> {
        // taken out, so that a handler that panics isn't polled again
        if let Some(mut attempt) = self.attempt.take()
            && attempt.as_mut().poll(context).is_pending()
        {
            self.attempt = Some(attempt);
        }
        let answer = Pin::new(&mut self.answer).poll(context);
        answer.map(|answer| answer.expect("every attempt answers"))
    }
}

impl<F, A> Drop for RunToCompletion<F, A> {
    fn drop(&mut self) {
        if let Some(rest) = self.attempt.take()
            && Handle::try_current().is_ok()
        {
            (self.spawn)(rest, self.locks.take());
        }
    }
}

/// The rest of an attempt, with its manager.
pub(super) async fn rest<F: Future<Output = ()>>(attempt: Pin<Box<F>>, locks: Option<LockManager>) {
    let attempt = explained(attempt);
    match locks {
        Some(locks) => locks.scope(attempt).await,
        None => attempt.await,
    }
}
