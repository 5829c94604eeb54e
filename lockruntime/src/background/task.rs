//! The task that runs a job's or a leader's loop, and the ways in which it ends.

use std::any::Any;
use std::panic::{AssertUnwindSafe, resume_unwind};

use futures_util::FutureExt;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::role::{KeyUse, Role};
use super::stop::{Owner, Stop};
use crate::error::{BackendError, ConfigError, LockError};
use crate::manager::LockManager;
use crate::telemetry::{self, CallSite};

/// Runs a loop in a new task, so that dropping this future cancels no work (invariant 2).
pub(super) async fn run_in_task<F>(
    locks: LockManager,
    role: Role,
    key: &'static str,
    start_loop: impl FnOnce(Stop) -> F + Send + 'static,
) -> Result<(), ConfigError>
where
    F: Future<Output = Result<(), String>> + Send + 'static,
{
    let owner = Owner::default();
    match spawn_loop(locks, role, key, &owner, start_loop)?.await {
        Ok(outcome) => outcome,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_runtime_has_ended) => Ok(()),
    }
}

/// Spawns a loop that stops when `owner` is dropped. The loop's error says why it can never work.
pub(super) fn spawn_loop<F>(
    locks: LockManager,
    role: Role,
    key: &'static str,
    owner: &Owner,
    start_loop: impl FnOnce(Stop) -> F + Send + 'static,
) -> Result<JoinHandle<Result<(), ConfigError>>, ConfigError>
where
    F: Future<Output = Result<(), String>> + Send + 'static,
{
    let refuse = |reason: String| role.refuse(key, &reason);
    let runtime = find_runtime(&locks).map_err(refuse)?;
    let stop = Stop::new(locks.clone(), owner);
    let key_use = KeyUse::register(key, role.clone(), stop.clone()).map_err(refuse)?;
    let task = async move {
        let _key_use = key_use;
        let outcome = locks.scope(start_loop(stop)).await;
        outcome.map_err(|reason| role.refuse(key, &reason))
    };
    Ok(runtime.spawn(telemetry::in_current_span(task)))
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
    Handle::try_current().map_err(|_no_runtime| "start it inside a tokio runtime".to_owned())
}

/// A loop keeps trying, so without a subscriber nothing else would show a wrong address.
pub(super) fn report_unreached(locks: &LockManager, error: LockError) -> LockError {
    let error = locks.watchdog().mark_unreached(error, CallSite::SILENT);
    telemetry::report_unreached(&error);
    error
}

/// Whether a loop's own lock call fails like this every time, whatever the backend's state is.
pub(super) fn is_bad_setting(error: &LockError) -> bool {
    matches!(
        error,
        LockError::InvalidKey { .. } | LockError::InvalidLease { .. } | LockError::Misuse { .. }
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
