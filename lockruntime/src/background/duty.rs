//! What a leader does during a term.

use std::fmt::Display;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::sync::watch;

use super::term::LeaderTerm;
use crate::guard::HeldLock;
use crate::os::clock;
use crate::telemetry::{self, BackgroundEvent};

/// Nothing cancels a function that has released its lock itself, so each duty checks for that.
const RELEASED: &str = "it no longer holds its lock";

/// The work of one term. This isn't a closure, because its future borrows the user's function.
pub(super) trait Duty: Send + 'static {
    /// The label `kind` of its failures.
    const KIND: &'static str;

    /// What to add to the log line if a shutdown's budget has ended the term.
    const SHUTDOWN_ADVICE: &'static str = "";

    /// The error says why the term has failed.
    fn perform(&mut self, term: LeaderTerm) -> impl Future<Output = Result<(), String>> + Send;
}

/// Calls its function once for each term.
pub(super) struct WholeTerm<F> {
    pub(super) function: F,
    pub(super) timeout: Option<Duration>,
}

impl<F, R, E> Duty for WholeTerm<F>
where
    F: FnMut(LeaderTerm) -> R + Send + 'static,
    R: Future<Output = Result<(), E>> + Send,
    E: Display,
{
    const KIND: &'static str = "term";

    async fn perform(&mut self, term: LeaderTerm) -> Result<(), String> {
        let function = (self.function)(term.clone());
        let work = run_with_timeout(Self::KIND, self.timeout, function);
        match select(pin!(work), pin!(term.lock.lost())).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => Err(RELEASED.to_owned()),
        }
    }
}

/// Shows each term to the handles of `campaign`.
pub(super) struct Flag(pub(super) watch::Sender<Option<LeaderTerm>>);

impl Duty for Flag {
    const KIND: &'static str = "term";
    const SHUTDOWN_ADVICE: &'static str = ". A `Leadership` was still alive, and kept the lock for \
        the whole budget; call its `resign` when your work has stopped, or drop all of its clones";

    async fn perform(&mut self, term: LeaderTerm) -> Result<(), String> {
        self.0.send_replace(Some(term.clone()));
        // A shutdown only lowers the flag, because work that saw it raised may still be running.
        term.stop.requested_by_owner().await;
        Ok(())
    }
}

/// Calls its function in a loop.
pub(super) struct Steps<F> {
    pub(super) key: &'static str,
    pub(super) step: F,
    pub(super) timeout: Option<Duration>,
}

impl<F, R, E> Duty for Steps<F>
where
    F: FnMut(HeldLock) -> R + Send + 'static,
    R: Future<Output = Result<(), E>> + Send,
    E: Display,
{
    const KIND: &'static str = "step";

    async fn perform(&mut self, term: LeaderTerm) -> Result<(), String> {
        loop {
            // This also counts the start of the term, so that an alert finds a first step that
            // hangs.
            let now = Duration::from_micros(clock::wall_micros());
            telemetry::background(self.key, &BackgroundEvent::StepFinished(now));
            if term.stop.is_requested() {
                return Ok(());
            }
            if !term.lock.is_held() {
                return Err(RELEASED.to_owned());
            }
            run_with_timeout(Self::KIND, self.timeout, (self.step)(term.lock.clone())).await?;
            // A step that never waits would otherwise starve the runtime's other tasks.
            tokio::task::yield_now().await;
        }
    }
}

async fn run_with_timeout<E: Display>(
    kind: &str,
    timeout: Option<Duration>,
    work: impl Future<Output = Result<(), E>>,
) -> Result<(), String> {
    let Some(timeout) = timeout else {
        return work.await.map_err(|error| format!("{error:#}"));
    };
    match clock::within(timeout, work).await {
        Some(result) => result.map_err(|error| format!("{error:#}")),
        None => Err(format!(
            "its {kind} was cancelled after {timeout:?}; shorten the {kind}, or raise `timeout`"
        )),
    }
}
