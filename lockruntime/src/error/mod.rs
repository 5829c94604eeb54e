//! The errors. [`LockError`] is that of a call.

mod backend;
mod cause;
mod config;
mod loss;
mod retry;

use std::fmt;
use std::time::Duration;

use crate::key::LockKey;
use crate::options::{Mode, SHORTEST_LEASE, Sharing};
use crate::stored::StoredValue;
pub use backend::{BackendError, BackendErrorKind};
pub use config::ConfigError;
pub use loss::LossReason;

const EARLIER_ATTEMPT: &str = "an earlier attempt was interrupted and may have done its work. Check \
    what that attempt did, and record the answer with lockctl resolve. For the steps, run lockctl \
    show KEY with this service's --app and --env";
/// Why a nested call with `on_mark = "refuse"` doesn't start. The log has it too, for skip mode.
pub(crate) const CALLER_HAS_EFFECT: &str = "its caller on this key has started an effect and hasn't \
    taken it back, or has run work that was interrupted. After a timeout, leave it at that, because \
    the work may be done. After a clear refusal, call the effect's `did_not_happen()` first. To run \
    this function after an effect that has succeeded, move its body into a function without the \
    attribute, and call that from both. Never change its `on_mark`, which protects its other callers";

/// The error returned when a call fails to acquire its lock, or loses it.
///
/// Every variant contains the key and the mode of the call. If the backend has failed, its address
/// and its message are only in the error's [`source`](std::error::Error::source), because `Display`
/// often reaches a client. For your log, format the error with `{:#}`, which includes them.
///
/// ```
/// # async fn example() -> Result<(), lockruntime::LockError> {
/// let locks = lockruntime::LockManager::memory();
/// let guard = locks.lock("boleto:42").acquire().await?;
/// match locks.lock("boleto:42").try_acquire().await {
///     Ok(_second) => unreachable!("the first call holds it"),
///     Err(error) if error.is_busy() => println!("{error}"),
///     Err(error) if error.is_safe_to_retry() => println!("try again later: {error:#}"),
///     Err(error) => return Err(error), // for example, a permission is missing
/// }
/// # drop(guard);
/// # Ok(()) }
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(example()).unwrap();
/// ```
///
/// # Methods by task
///
/// | Task | Methods |
/// |---|---|
/// | Decide whether to retry | [`is_safe_to_retry`], [`is_busy`] |
/// | Check for partly finished work | [`may_have_run`], [`is_lost`], [`is_inner`], [`is_rolled_back`] |
/// | Identify the call | [`key`], [`mode`] |
///
/// [`is_busy`]: Self::is_busy
/// [`is_inner`]: Self::is_inner
/// [`is_lost`]: Self::is_lost
/// [`is_rolled_back`]: Self::is_rolled_back
/// [`is_safe_to_retry`]: Self::is_safe_to_retry
/// [`key`]: Self::key
/// [`may_have_run`]: Self::may_have_run
/// [`mode`]: Self::mode
///
/// The [guide](crate::guide::errors) says what to do about each error.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// The lock is unavailable, and the call didn't wait for it. With [`Mode::Reject`] or
    /// [`Mode::Skip`], the lock is held or has waiters. In queue mode, the queue has reached
    /// `max_waiters`.
    #[error("lock {key:?} is busy{}", busy_details(*.waiting, *.remaining))]
    #[non_exhaustive]
    Busy {
        /// The key that is held, or that a call with `on_mark` has skipped for its mark.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// The time left on the holder's lease, if known. Renewals extend the lease.
        remaining: Option<Duration>,
        /// The number of waiters, if `max_waiters` was reached.
        waiting: Option<u64>,
        /// Whether the call was nested in a locked function that had started; see
        /// [`LockError::is_inner`].
        inner: bool,
    },
    /// The call timed out waiting for the lock. With `transaction`, this is also returned if
    /// `max_hold` ran out before the function could start.
    #[error("timed out after {} ms waiting for lock {key:?}", .waited.as_millis())]
    #[non_exhaustive]
    WaitTimedOut {
        /// The key of the call.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// How long the call waited.
        waited: Duration,
        /// How many callers were in the queue ahead of this call, if known.
        rank: Option<u64>,
        /// Whether the call was nested in a locked function that had started; see
        /// [`LockError::is_inner`].
        inner: bool,
    },
    /// The lock was lost while it was held, and the function was cancelled.
    ///
    /// [`blocking_run`](crate::LockRequest::blocking_run) can't cancel its function, so it returns
    /// this error after the function has finished.
    #[error("lock {key:?} was lost: {reason}; before you retry, check what was already done")]
    #[non_exhaustive]
    Lost {
        /// The key that was held.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// How the loss was noticed.
        reason: LossReason,
    },
    /// The function was cancelled because it reached `max_hold`, or because its lease expired with
    /// `watchdog = false`. [`is_lost`](Self::is_lost) returns `false` for this error.
    ///
    /// `blocking_run` can't cancel its function, so it returns this error after the function has
    /// finished. With `watchdog(false)`, that function keeps running after its lease has expired,
    /// so another call may run concurrently.
    #[error(
        "lock {key:?} reached its maximum hold time of {} ms; before you retry, check what was \
         already done. If the work needs more time, raise `max_hold`, or `lease` if the watchdog \
         is off",
        .cap.as_millis()
    )]
    #[non_exhaustive]
    HoldCapReached {
        /// The key that was held.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// The limit that was reached.
        cap: Duration,
    },
    /// An enclosing function already holds the key, and this call can't share its lock. For
    /// example, the call requests a guard, has `reentrant = false`, or needs write access inside a
    /// reader. No request was sent.
    ///
    /// This is also returned if you nest one `transaction` call in another, whatever their keys.
    #[error("lock {key:?} {}", outer_call(*.held, *.requested, *.in_transaction))]
    #[non_exhaustive]
    SelfDeadlock {
        /// The key that is held.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// How the outer call holds the key. A reader can't become a writer.
        held: Sharing,
        /// How this call wants to hold the key.
        requested: Sharing,
        /// Whether both this call and an enclosing call have `transaction`.
        in_transaction: bool,
    },
    /// The call's `permits` or `access` conflicts with that of the current holders.
    /// [`permits`](crate::LockRequest::permits) has the rules.
    #[error(
        "lock {key:?} is held with {present}, but this call uses {requested}; all callers of a \
         key must use the same setting (to change it, see `guide::key_changes`)"
    )]
    #[non_exhaustive]
    PermitsDiffer {
        /// The key of the call.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// How this call wants to share the key.
        requested: Sharing,
        /// How the holders share the key.
        present: Sharing,
    },
    /// The call has `permits = 0`. No request was sent.
    #[error("lock {key:?} needs at least one permit")]
    #[non_exhaustive]
    InvalidPermits {
        /// The key of the call.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
    },
    /// The key is invalid, for example because one of its values is empty, or a literal has a
    /// placeholder. The function didn't run.
    #[error("invalid lock key {template:?}: {reason}")]
    #[non_exhaustive]
    InvalidKey {
        /// The template of the key, as written.
        template: String,
        /// The mode of the call.
        mode: Mode,
        /// What is wrong, and what to do.
        reason: String,
    },
    /// The program uses the call in a wrong way, which no other input would avoid. The function
    /// didn't run.
    ///
    /// For example, a `within` call has no open transaction, is nested in an unfinished `once` call
    /// with the same key, or would deadlock with a joined call of its transaction.
    #[error("invalid use of lock {key:?}: {reason}")]
    #[non_exhaustive]
    Misuse {
        /// The key of the call.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// What is wrong, and what to do.
        reason: String,
    },
    /// You don't need to handle this variant. The library uses it internally when a call with `once` finds a stored value. Your call then
    /// returns the stored value. The call also emits [`Event::Replayed`](crate::Event::Replayed), and its span has the outcome `replayed`.
    #[error("lock {key:?}: the function has already succeeded, and its result is stored")]
    #[non_exhaustive]
    AlreadyDone {
        /// The key of the call.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// The stored value.
        value: StoredValue,
    },
    /// A `once` call found that its key was already used with a different `fingerprint`. The
    /// function didn't run again.
    ///
    /// **Check the earlier request before you send this one with a new key**, because both would
    /// then be paid. See [Another request](crate::guide::errors#another-request).
    #[error("lock {key:?}: {}", other_request(*.interrupted))]
    #[non_exhaustive]
    OtherRequest {
        /// The key of the call.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// Whether the earlier attempt was interrupted, so that its outcome is unknown. Otherwise
        /// it has succeeded.
        interrupted: bool,
    },
    /// A `once` call found a stored result or claim, so its function didn't run, but there is no
    /// value to return. [`result`](crate::LockManager::result) and
    /// [`update_result`](crate::LockManager::update_result) also return this if their type doesn't
    /// fit the stored value.
    ///
    /// A call with a fingerprint always gets this for a
    /// [recorded result](crate::guide::lasting_results#serving-recorded-results), whose request is
    /// unknown.
    ///
    /// **Don't delete a result**, because the next call would repeat the work.
    /// [The runbook](crate::guide::operating#retries-are-refused) says what to do.
    #[error("lock {key:?}: {}", no_result(.reason, *.claimed))]
    #[non_exhaustive]
    NoResult {
        /// The key of the call.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// Why the value can't be returned.
        reason: String,
        /// Whether an earlier `within` or `transaction` call committed its claim without a result.
        /// That call may have done all, some or none of its work.
        claimed: bool,
    },
    /// The duration given for `lease`, `min_hold`, `once` or `extend` is out of range. No request
    /// was sent.
    #[error("lock {key:?}: {}", invalid_length(.what, *.lease, *.longest))]
    #[non_exhaustive]
    InvalidLease {
        /// The key of the call.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// The setting that is out of range: `lease`, `min_hold`, `once`, or `extend`.
        what: &'static str,
        /// The duration that was refused.
        lease: Duration,
        /// The longest duration that this backend allows: 24 h, or 60 s on a quorum. For `once`,
        /// the limit is ten years, apart from "forever".
        longest: Duration,
    },
    /// No lock manager is set for this call.
    #[error("lock {template:?} has no manager: {}", how_to_configure(*within))]
    #[non_exhaustive]
    NotConfigured {
        /// The template of the key, as written.
        template: String,
        /// The mode of the call.
        mode: Mode,
        /// Whether the call has `within`, in which case a manager without a backend is enough.
        within: bool,
    },
    /// The lock manager is shutting down.
    #[error("lock {key:?} was not acquired: the lock manager is shutting down")]
    #[non_exhaustive]
    ShuttingDown {
        /// The key of the call.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// Whether the call was nested in a locked function that had started; see
        /// [`LockError::is_inner`].
        inner: bool,
    },
    /// The backend was unreachable, or returned an error. The [kind](BackendError::kind) of `source`
    /// tells an outage, a missing quorum or replica, and a wrong set-up apart.
    ///
    /// If it granted the lock despite the error, the manager releases the lock in the background,
    /// and [retries](crate::guide::errors) if that fails.
    #[error(fmt = cause::backend)]
    #[non_exhaustive]
    Backend {
        /// The key of the call.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// The error.
        source: BackendError,
        /// Whether the call was nested in a locked function that had started; see
        /// [`LockError::is_inner`].
        inner: bool,
    },
    /// This manager's backend doesn't support an option of the call.
    #[error("lock {key:?}: this backend doesn't support {what}")]
    #[non_exhaustive]
    Unsupported {
        /// The key of the call.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// What isn't supported.
        what: &'static str,
    },
    /// An earlier `once` attempt was interrupted, and this call has `on_interrupted = "refuse"` or
    /// `on_mark = "refuse"`, so its function didn't run.
    ///
    /// Check what that attempt did, and record the answer with `lockctl resolve` or
    /// [`resolve`](crate::LockManager::resolve). See [`guide::once`](crate::guide::once#after-an-interrupted-attempt).
    ///
    /// If `nested` is set, the attempt is that of the call's own caller. See
    /// [`OnMark::Refuse`](crate::OnMark::Refuse).
    #[error(
        "lock {key:?}: the function didn't run, because {}",
        if *.nested { CALLER_HAS_EFFECT } else { EARLIER_ATTEMPT }
    )]
    #[non_exhaustive]
    Interrupted {
        /// The key of the call.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// The call is nested in a function with `once` on this key, which may have done its work.
        nested: bool,
    },
    /// A function on this rayon worker thread already holds the key. No request was sent.
    ///
    /// rayon runs unrelated jobs on a thread while its function waits, so the library can't tell
    /// whether this call is nested in that function.
    #[error(
        "lock {key:?} is already held by a function on this rayon worker thread. While a function \
         waits, rayon runs other jobs on its thread, and those are indistinguishable from nested \
         calls. Don't wait for rayon while holding the lock, or take the lock outside the pool. \
         If this call is nested and no other job uses the key, set `reentrant(true)` or \
         `reentrant = true`"
    )]
    #[non_exhaustive]
    SharedThread {
        /// The key that is held.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
    },
    /// The transaction may or may not have committed. This happens if:
    ///
    /// * A call with `transaction` couldn't determine the outcome of its commit.
    /// * A function with `transaction` or `within` ended the transaction itself.
    /// * A function was cancelled while a transaction inside it was committing.
    ///
    /// If the error [is safe to retry](Self::is_safe_to_retry), retry the call, which returns the stored
    /// result if there is one. Otherwise, check the database first.
    #[error(fmt = cause::commit_unknown)]
    #[non_exhaustive]
    CommitUnknown {
        /// The key of the call.
        key: LockKey,
        /// The mode of the call.
        mode: Mode,
        /// Why the commit wasn't confirmed.
        source: BackendError,
        /// Whether the call has `once` and its writes can only have committed together with their
        /// result, so that a retry can't commit them twice.
        once: bool,
    },
}

/// There are no default names to fall back to: a manager that comes later would rename all keys, and forget their results.
fn how_to_configure(within: bool) -> &'static str {
    if within {
        "add `manager = LOCKS` to the attribute, and declare `static LOCKS: LazyLock<LockManager> = LazyLock::new(|| \
         LockManager::without_storage(\"billing\", \"prod\").unwrap());` with your own `app` and `env`. \
         Use this manager in every function with this key, and the same names in every program \
         that changes the same data"
    } else {
        "add `let locks = lockruntime::LockManager::from_env().expect(\"LOCK_URL\");` to `main`, \
         and give all instances the same backend URL in the variable LOCK_URL. \
         In a web service (feature `axum` or `actix`), add \
         `.layer(lockruntime::web::RunToEnd::new(locks.clone()))` after the \
         router's routes and before any timeout layer, or the same with `.wrap` inside `HttpServer::new(move || …)`, so that a \
         handler also finishes if its client disconnects; `lockruntime::guide::service` adds a \
         graceful shutdown. In any other web framework, follow `lockruntime::guide::frameworks`, \
         or a disconnect can release the lock during a write. \
         In other programs, and for tasks that you spawn, call \
         `locks.install()` at startup, or run the call in `LockManager::scope`. In tests that \
         can't use `scope`, put `LockManager::memory().install().ok();` in your fixture; they \
         then share their keys and stored results. To see outages and cancelled functions, \
         let your log filter show `lockruntime=info`"
    }
}

impl LockError {
    /// The key of the call. For [`InvalidKey`](Self::InvalidKey) and [`NotConfigured`](Self::NotConfigured), this returns the key as you
    /// wrote it, such as the template `boleto:<id>`.
    #[must_use]
    pub fn key(&self) -> &str {
        if let Self::InvalidKey { template, .. } | Self::NotConfigured { template, .. } = self {
            return template;
        }
        self.filled_key().map_or("", LockKey::as_str)
    }

    /// The key of the call, if there is one.
    pub(crate) fn filled_key(&self) -> Option<&LockKey> {
        self.key_and_mode().0
    }

    /// The mode of the call.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.key_and_mode().1
    }

    fn key_and_mode(&self) -> (Option<&LockKey>, Mode) {
        match self {
            Self::Busy { key, mode, .. }
            | Self::WaitTimedOut { key, mode, .. }
            | Self::Lost { key, mode, .. }
            | Self::HoldCapReached { key, mode, .. }
            | Self::SelfDeadlock { key, mode, .. }
            | Self::PermitsDiffer { key, mode, .. }
            | Self::InvalidPermits { key, mode, .. }
            | Self::Misuse { key, mode, .. }
            | Self::InvalidLease { key, mode, .. }
            | Self::ShuttingDown { key, mode, .. }
            | Self::Backend { key, mode, .. }
            | Self::AlreadyDone { key, mode, .. }
            | Self::OtherRequest { key, mode, .. }
            | Self::NoResult { key, mode, .. }
            | Self::CommitUnknown { key, mode, .. }
            | Self::Interrupted { key, mode, .. }
            | Self::SharedThread { key, mode, .. }
            | Self::Unsupported { key, mode, .. } => (Some(key), *mode),
            Self::InvalidKey { mode, .. } | Self::NotConfigured { mode, .. } => (None, *mode),
        }
    }

    /// Whether the lock is held by another caller: [`Busy`](Self::Busy) or
    /// [`WaitTimedOut`](Self::WaitTimedOut).
    #[must_use]
    pub fn is_busy(&self) -> bool {
        matches!(self, Self::Busy { .. } | Self::WaitTimedOut { .. })
    }

    /// Whether the lock was lost while it was held. The function may have done some of its work.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Lost { .. })
    }

    /// Whether a nested call failed to acquire its lock because of contention, a shutdown or a
    /// backend failure, after the locked function that made it had started.
    ///
    /// That function may have done part of its work, so don't tell your client that nothing
    /// happened. Inside `web::RunToEnd` or [`run_to_end`](crate::LockManager::run_to_end), every
    /// call after the start of a function with `once` counts as nested.
    #[must_use]
    pub fn is_inner(&self) -> bool {
        matches!(
            self,
            Self::Busy { inner: true, .. }
                | Self::WaitTimedOut { inner: true, .. }
                | Self::ShuttingDown { inner: true, .. }
                | Self::Backend { inner: true, .. }
        )
    }

    pub(crate) fn set_inner(&mut self) {
        if let Self::Busy { inner, .. }
        | Self::WaitTimedOut { inner, .. }
        | Self::ShuttingDown { inner, .. }
        | Self::Backend { inner, .. } = self
        {
            *inner = true;
        }
    }

    /// Whether a function with `transaction` or `within` has returned, but its writes can't commit.
    /// Its side effects outside the transaction aren't undone.
    #[must_use]
    pub fn is_rolled_back(&self) -> bool {
        matches!(self, Self::Backend { source, .. } if source.is_rolled_back())
    }

    /// Notes that the work under the lock has run, so that no response says that it hasn't started.
    pub(crate) fn after_work(self) -> Self {
        if let Self::Backend {
            key, mode, source, ..
        } = self
        {
            return Self::from_backend(key, mode, source.after_work());
        }
        self
    }

    /// Whether the call keeps failing until somebody changes the code, the settings or stored data.
    /// Errors about a function that has run don't count, because each of them has its own event.
    pub(crate) fn is_mistake(&self) -> bool {
        match self {
            Self::InvalidLease { .. }
            | Self::InvalidPermits { .. }
            | Self::Misuse { .. }
            | Self::NoResult { .. }
            | Self::NotConfigured { .. }
            | Self::PermitsDiffer { .. }
            | Self::SelfDeadlock { .. }
            | Self::SharedThread { .. }
            | Self::Unsupported { .. } => true,
            Self::Backend { source, .. } => {
                !source.kind().is_transient() && !source.is_rolled_back()
            }
            Self::AlreadyDone { .. }
            | Self::Busy { .. }
            | Self::CommitUnknown { .. }
            | Self::HoldCapReached { .. }
            | Self::Interrupted { .. }
            | Self::InvalidKey { .. }
            | Self::Lost { .. }
            | Self::OtherRequest { .. }
            | Self::ShuttingDown { .. }
            | Self::WaitTimedOut { .. } => false,
        }
    }

    /// Whether the backend has refused a login or a command.
    pub(crate) fn lacks_permission(&self) -> bool {
        matches!(self, Self::Backend { source, .. } if source.kind() == BackendErrorKind::Permission)
    }

    /// The backend's error, if the call has failed because of the backend.
    pub(crate) fn backend_failure(&self) -> Option<&BackendError> {
        let (Self::Backend { source, .. } | Self::CommitUnknown { source, .. }) = self else {
            return None;
        };
        // The function has broken its own transaction, for example with a deferred constraint.
        let is_of_function = source.kind() == BackendErrorKind::Protocol && !self.is_mistake();
        (!is_of_function && !source.is_callers_fault()).then_some(source)
    }

    pub(crate) fn invalid_key(
        template: impl Into<String>,
        mode: Mode,
        reason: impl fmt::Display,
    ) -> Self {
        Self::InvalidKey {
            template: template.into(),
            mode,
            reason: reason.to_string(),
        }
    }

    /// The error of a call with a fingerprint that has found an operator's result.
    pub(crate) fn unknown_request(key: LockKey, mode: Mode) -> Self {
        let reason = "it was recorded without its request, so it may belong to another user or \
                      amount. To serve its owner, read it with `LockManager::result`, and compare \
                      it with the request, as `guide::lasting_results` shows";
        Self::NoResult {
            key,
            mode,
            reason: reason.to_owned(),
            claimed: false,
        }
    }

    pub(crate) fn from_backend(key: LockKey, mode: Mode, source: BackendError) -> Self {
        Self::Backend {
            source: source.about(&key),
            key,
            mode,
            inner: false,
        }
    }
}

/// The end of the message of [`LockError::Busy`].
fn busy_details(waiting: Option<u64>, remaining: Option<Duration>) -> String {
    let queue =
        waiting.map(|count| format!(": its queue is full, with {count} waiting (max_waiters)"));
    let lease = remaining.map(|left| format!("; its lease has {} ms left", left.as_millis()));
    queue.into_iter().chain(lease).collect()
}

/// The message of [`LockError::OtherRequest`], after the key.
fn other_request(interrupted: bool) -> &'static str {
    if interrupted {
        "this key was already used with a different fingerprint, and the outcome of that attempt \
         is unknown, because it was interrupted. Retry the earlier request unchanged, or check \
         what it did, and record the answer with lockctl resolve"
    } else {
        "this key was already used with a different fingerprint, and that request has succeeded. \
         Check what it did before you use a new key, because the work would then be done again"
    }
}

/// Starts the reason of a [`LockError::NoResult`] from `result` or `update_result`, which have no
/// function to run.
pub(crate) const UNUSABLE_RESULT: &str = "can't use the stored result";

/// The message of [`LockError::NoResult`], after the key.
fn no_result(reason: &str, claimed: bool) -> String {
    match claimed {
        true => format!(
            "the function didn't run because the key is already claimed: {reason}. Check the rows \
             that it writes. Only if it is safe to run again, delete the claim: \
             lockctl forget KEY --database URL, with this service's --app and --env"
        ),
        false if reason.starts_with(UNUSABLE_RESULT) => {
            format!("{reason}. Don't delete the result, because a retry would repeat the work")
        }
        false => format!(
            "the function didn't run because a result is already stored, but that result can't be \
             returned: {reason}. Don't delete the result, because the next call would repeat the \
             work"
        ),
    }
}

/// The end of the message of [`LockError::SelfDeadlock`].
fn outer_call(held: Sharing, requested: Sharing, in_transaction: bool) -> &'static str {
    if in_transaction {
        "can't open a transaction inside another one, because it could deadlock on the outer \
         transaction's connection or rows; pass `tx` down, and give the inner function `within = \
         tx` instead of `transaction` and `pool`"
    } else if held == Sharing::Read && requested != Sharing::Read {
        "is held for reading by an outer call, and can't be upgraded to a write lock; use access \
         = \"write\" in the outer call, or release the lock first"
    } else {
        "is held by a call that is waiting for this one, which would deadlock; use an annotated \
         function or LockRequest::run, which can re-enter the lock, or release it first"
    }
}

/// The end of the message of [`LockError::InvalidLease`].
fn invalid_length(what: &str, length: Duration, longest: Duration) -> String {
    let shortest = SHORTEST_LEASE.as_millis();
    let longest = humantime::format_duration(longest);
    match what {
        // it has no minimum
        "min_hold" => format!("min_hold must be at most {longest}, got {length:?}"),
        "once" => {
            format!(
                "the TTL of a `once` result must be between 1 ms and {longest}, got {length:?}; \
                 to keep results forever, pass `Duration::MAX`"
            )
        }
        "extend" => {
            format!("an extended lease must be between {shortest} ms and {longest}, got {length:?}")
        }
        _ => format!("the lease must be between {shortest} ms and {longest}, got {length:?}"),
    }
}
