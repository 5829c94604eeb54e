//! The task that runs a job's or a leader's loop, and the ways in which it ends.

use std::any::Any;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::select;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::clock;
use crate::error::{BackendError, ConfigError, LockError};
use crate::manager::LockManager;
use crate::telemetry::{self, BackgroundEvent};

/// Tells a loop that its manager is shutting down, or that its future was dropped.
#[derive(Clone, Debug)]
pub(super) struct Stop {
    locks: LockManager,
    /// Nothing is sent on this channel. It closes when the public future is dropped.
    owner: watch::Receiver<()>,
}

impl Stop {
    pub(super) fn is_requested(&self) -> bool {
        self.locks.is_shutting_down() || self.owner.has_changed().is_err()
    }

    pub(super) async fn requested(&self) {
        let mut owner = self.owner.clone();
        select(pin!(self.locks.shutdown_requested()), pin!(owner.changed())).await;
    }

    /// Sleeps for `time`, or until a stop is requested.
    pub(super) async fn pause(&self, time: Duration) {
        clock::within(time, self.requested()).await;
    }
}

/// Runs a loop in a new task, so that dropping this future cancels no work (invariant 2).
///
/// The loop's error says why it can never work. `kind` is "job" or "leader".
pub(super) async fn run_in_task<F>(
    locks: LockManager,
    kind: &'static str,
    key: &'static str,
    start_loop: impl FnOnce(Stop) -> F + Send + 'static,
) -> Result<(), ConfigError>
where
    F: Future<Output = Result<(), String>> + Send + 'static,
{
    // The error is logged too, because the result of a spawned future is usually dropped.
    let refuse = move |reason: String| {
        let error = ConfigError::new(format!("{kind} {key:?} can't run: {reason}"));
        telemetry::background(key, &BackgroundEvent::Refused(&error));
        error
    };
    let runtime = find_runtime(&locks).map_err(refuse)?;
    let (_owner, owner) = watch::channel(());
    let task = async move {
        let stop = Stop {
            locks: locks.clone(),
            owner,
        };
        locks.scope(start_loop(stop)).await.map_err(refuse)
    };
    match runtime.spawn(telemetry::in_current_span(task)).await {
        Ok(outcome) => outcome,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_runtime_has_ended) => Ok(()),
    }
}

fn find_runtime(locks: &LockManager) -> Result<Handle, String> {
    if locks.is_inherited() {
        return Err(BackendError::inherited().to_string());
    }
    if !locks.has_backend() {
        return Err(
            "its manager has no backend, so it only supports calls with `within`; build the \
             manager with a backend URL"
                .to_owned(),
        );
    }
    Handle::try_current().map_err(|_no_runtime| "await or spawn it in a tokio runtime".to_owned())
}

/// Whether a loop's own lock call fails like this every time, whatever the backend's state is.
pub(super) fn is_bad_setting(error: &LockError) -> bool {
    matches!(
        error,
        LockError::InvalidKey { .. } | LockError::InvalidLease { .. }
    )
}

/// Turns a panic into its message. Catching it outside the locks lets `once` leave its mark.
pub(super) async fn catch_panic<F: Future>(future: F) -> Result<F::Output, String> {
    let outcome = AssertUnwindSafe(future).catch_unwind().await;
    outcome.map_err(|panic| describe_panic(&*panic))
}

fn describe_panic(panic: &(dyn Any + Send)) -> String {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    match formatted.or(panic.downcast_ref::<&str>().copied()) {
        Some(message) => format!("it panicked: {message}"),
        None => "it panicked".to_owned(),
    }
}
