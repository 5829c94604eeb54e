//! Passes events on to the `tracing` crate. Lost and stuck locks are warnings, and so are calls
//! that the backend fails. Busy locks, and errors that a call outlasts, are logged at `debug`.

use std::panic::Location;

use super::{BackgroundEvent, CutOff, Event, NestedWait, Subject, log_line};
use crate::error::{BackendError, BackendErrorKind, CALLER_HAS_EFFECT, LockError};
use crate::key::LockKey;
use crate::token::FencingToken;

/// Logs an event with the lock's key and mode.
macro_rules! log {
    ($level:ident, $lock:expr, $($rest:tt)*) => {{
        let Subject { key, mode, .. } = $lock;
        log_line!($level, key = %key.logged(), %mode, $($rest)*);
    }};
}

/// The level is `error`, because that is all that `env_logger` and `EnvFilter` show by default.
pub(super) fn mistake(at: &Location<'_>, error: &LockError) {
    log_line!(error, %at, error = %format_args!("{error:#}"), "locked call fails until this is fixed");
}

pub(super) fn other_request(at: &Location<'_>, error: &LockError) {
    log_line!(
        warn,
        %at,
        error = %format_args!("{error:#}"),
        "refused a call whose key belongs to another request; either a client has reused the key, \
         or a deploy has changed the fingerprint or one of its types, which refuses honest retries \
         too; see `guide::lasting_results`"
    );
}

/// The level is `warn` even if calls still succeed, because the next failure may stop all locks.
pub(super) fn master_fails(address: &str, error: &crate::error::BackendError) {
    log_line!(warn, address, %error, "quorum master is failing, and locks only work while a majority is up");
}

/// The line stands for all calls of a minute, so it has neither the key nor the span of one.
pub(super) fn backend_failure(error: &BackendError) {
    log_line!(warn, parent: None, %error, "locked calls are failing because of the backend");
}

pub(super) fn result_given_up(lock: Subject<'_>) {
    log!(
        warn,
        lock,
        "gave up storing a result of `once`, because the backend never confirmed it, so a retry \
         may run the function again"
    );
}

pub(super) fn value_given_up(lock: Subject<'_>, error: &BackendError) {
    log!(warn, lock, %error, "gave up storing the value of a result, so a retry gets `NoResult`");
}

pub(super) fn possible_deadlock(wait: &NestedWait<'_>) {
    let held: Vec<String> = wait
        .held
        .iter()
        .map(|key| key.logged().to_string())
        .collect();
    log_line!(
        warn,
        key = %wait.key.logged(),
        function = wait.function,
        held = %held.join(", "),
        held_by = wait.held_by,
        "possible deadlock: this call has waited for at least 10 s while its caller holds another \
         lock, though the key's holder may only be slow; lock both keys in one call, with \
         `key = […]` or `lock_all`, or in the same order everywhere. A `wait` only limits how long \
         a deadlock lasts"
    );
}

const RUNS_AGAIN: &str = "running the function again after an interrupted attempt, which may have \
    done some or all of its work; see `guide::once` if that work isn't idempotent";

pub(super) fn cut_off(what: CutOff, lock: Subject<'_>, function: &str) {
    // Without the attribute, a call usually has no name.
    let function = Some(function).filter(|name| !name.is_empty());
    match what {
        CutOff::AtLimit => log!(
            warn,
            lock,
            function,
            "lock reached its maximum hold time, which cancels its function at the next `.await`; \
             check what the function had already done"
        ),
        CutOff::Dropped => log!(
            info,
            lock,
            function,
            "locked function was dropped by its caller before it finished, as after a disconnect \
             or a timeout, so a write may still be in flight when the next holder starts; to let \
             it finish, use `RunToEnd`, or spawn the call; see \
             `guide::cancellation` and `guide::frameworks`"
        ),
        CutOff::DroppedInsideRunToEnd => log!(
            warn,
            lock,
            function,
            "locked function was dropped inside `RunToEnd` before it finished, so a write may \
             still be in flight when the next holder starts; a timeout, `select!` or `try_join` \
             inside that layer still drops it, so add your timeout layer after `RunToEnd`, and \
             await concurrent calls with `join!`; see `guide::cancellation`"
        ),
        CutOff::LeftMark => log!(
            warn,
            lock,
            function,
            "function with `once` was interrupted, or work inside it was, so its outcome is \
             unknown and its key stays marked; see `lockctl ls --interrupted`"
        ),
        CutOff::RunsAgain => log!(warn, lock, function, "{RUNS_AGAIN}"),
        CutOff::RefusedInAttempt => log!(
            warn,
            lock,
            function,
            "nested call with `on_mark` didn't run, because {CALLER_HAS_EFFECT}"
        ),
    }
}

/// Logs an error that the caller can't return, because its return type has no room for it. The lock isn't just busy.
pub(super) fn not_run(at: &Location<'_>, error: &LockError) {
    log_line!(warn, %at, mode = %error.mode(), error = %format_args!("{error:#}"), "call skipped because of an error that its return type can't report");
}

/// Logs a mistake in the set-up or the program, which no error can report.
pub(crate) fn advise(advice: &str) {
    log_line!(warn, "{advice}");
}

/// Logs the answer of `resolve`, so that an audit can find who decided about a payment.
pub(crate) fn resolved(key: &LockKey, done: bool) {
    log_line!(info, key = %key.logged(), done, "interrupted attempt resolved");
}

/// Logs all that decides with whom a new manager shares its locks.
pub(crate) fn started(storage: &str, database: Option<&str>, prefix: &str) {
    let mut names = prefix.split(':').skip(1);
    let (app, env) = (names.next(), names.next());
    log_line!(info, storage, database, app, env, "lock manager started");
}

pub(super) fn background(key: &str, event: &BackgroundEvent<'_>) {
    match *event {
        BackgroundEvent::Refused(error) => log_line!(error, %key, "{error}"),
        BackgroundEvent::NotLocked(error) => {
            log_line!(warn, %key, error = %format_args!("{error:#}"), "background work can't get its lock, and keeps trying");
        }
        BackgroundEvent::KeyShared { period } => {
            log_line!(warn, %key, period, "job skips this period, because a function with `once` has \
                stored its result under the period's key; unless you have just switched from the \
                attribute, give the job its own prefix, such as `job:`");
        }
        BackgroundEvent::CalendarStarted { schedule, next_due } => {
            log_line!(info, %key, schedule, next_due, "job is scheduled");
        }
        BackgroundEvent::JobScheduled(_)
        | BackgroundEvent::JobDeadline(_)
        | BackgroundEvent::StatusFailed(_)
        | BackgroundEvent::PeriodFinished(_)
        | BackgroundEvent::IsLeading(_)
        | BackgroundEvent::StepFinished(_) => {}
        BackgroundEvent::JobFailed {
            attempt,
            period,
            error,
        } => {
            log_line!(warn, %key, attempt, period, error, "job failed, so its period is still unfinished");
        }
        BackgroundEvent::JobGaveUp {
            attempt,
            period,
            error,
            until,
        } => {
            log_line!(error, %key, attempt, period, error, until, "job failed, and has given up \
                until its next due time; to try again before that, use `lockctl jobs run KEY`");
        }
        BackgroundEvent::JobStopped {
            period,
            is_at_limit: true,
            error,
        } => {
            log_line!(warn, %key, period, error, "job stopped at its limit, and continues after a \
                pause; if that keeps happening, raise its `limit`");
        }
        BackgroundEvent::JobStopped {
            period,
            error: None,
            ..
        } => log_line!(info, %key, period, "job stopped early, so another instance continues it"),
        BackgroundEvent::JobStopped { period, error, .. } => {
            log_line!(warn, %key, period, error, "job stopped early, so another instance continues it");
        }
        BackgroundEvent::Elected(token) => {
            log_line!(info, %key, token = token.get(), "this instance is now the leader");
        }
        BackgroundEvent::SteppedDown => log_line!(info, %key, "leader stepped down"),
        BackgroundEvent::LeaderFailed { error, .. } => {
            log_line!(warn, %key, error, "leader failed, so the next instance takes over");
        }
    }
}

pub(super) fn event(event: &Event<'_>) {
    match *event {
        Event::Acquired {
            lock,
            token,
            waited,
        } => {
            log!(trace, lock, token = token.get(), ?waited, "lock acquired");
        }
        Event::Replayed { lock } => log!(debug, lock, "stored result found"),
        Event::Interrupted {
            lock,
            failed_after_effect: true,
            ..
        } => log!(
            warn,
            lock,
            "function with `once` failed after it had started an effect, or a layer with `Refuse` \
             didn't store its handler's response, so its outcome is unknown \
             and its key stays marked; see `lockctl ls --interrupted`"
        ),
        Event::Interrupted {
            lock,
            dropped: true,
            ..
        } => log!(
            warn,
            lock,
            "function with `once` was cancelled before it finished, so a retry may repeat its \
             work; unless an outer lock was lost or reached its maximum hold time, see \
             `guide::cancellation` for the cause"
        ),
        Event::Interrupted { lock, .. } => log!(info, lock, "function with `once` was interrupted"),
        Event::MarkFound {
            lock,
            refused: true,
        } => log!(
            warn,
            lock,
            "call refused because an earlier attempt was interrupted; check what that attempt \
             did, and record the answer with `lockctl resolve`"
        ),
        Event::MarkFound { lock, .. } => log!(info, lock, "{RUNS_AGAIN}"),
        Event::Busy { lock, remaining } => log!(debug, lock, ?remaining, "lock busy"),
        Event::Waiting { lock, rank, .. } => log!(debug, lock, rank, "waiting for lock"),
        Event::WaitTimedOut { lock, waited, rank } => {
            log!(debug, lock, ?waited, rank, "timed out waiting for lock");
        }
        Event::Failed { lock, error } => {
            log!(debug, lock, error = %format_args!("{error:#}"), "lock not acquired")
        }
        Event::Withdrawn { lock } => log!(debug, lock, "left the queue without the lock"),
        Event::Renewed { lock } => log!(trace, lock, "lock renewed"),
        Event::RenewalFailed { lock, error, left } => {
            log!(debug, lock, %error, ?left, "lock renewal failed, retrying");
        }
        Event::Released {
            lock,
            held,
            dropped,
        } => {
            log!(trace, lock, ?held, dropped, "lock released");
        }
        Event::ReleaseFailed { lock, error } => {
            log!(info, lock, %error, "lock release not confirmed, retrying");
        }
        Event::NotOurs { lock } => {
            log!(warn, lock, reason = %"its release found it gone", "lock lost")
        }
        Event::Lost {
            lock,
            token,
            reason,
            runs_on,
            ..
        } => {
            let token = token.map(FencingToken::get);
            if runs_on {
                log!(warn, lock, token, %reason, "lock lost, its function keeps running without it");
            } else {
                log!(warn, lock, token, %reason, "lock lost");
            }
        }
        Event::CapReached { lock, held } => {
            log!(info, lock, ?held, "lock reached its maximum hold time");
        }
        Event::StuckHold { lock, held } => {
            let owner = lock.owner;
            log!(warn, lock, ?held, %owner, "lock held for a long time, its function may be stuck; \
                find its process with `lockctl show KEY`");
        }
        Event::StuckWait { lock, waited } => {
            log!(
                warn,
                lock,
                ?waited,
                "still waiting for lock after a long time, its holder may be stuck; find the \
                 holder with `lockctl show KEY`"
            );
        }
        Event::TransactionEvicted { lock, process } => {
            log!(
                warn,
                lock,
                process,
                "terminated the connection of an open transaction that was blocking this lock"
            );
        }
        Event::TransactionFailed { lock, error } if error.is_busy() => {
            log!(debug, lock, error = %format_args!("{error:#}"), "transaction failed");
        }
        // A missing `GRANT` fails every call, so `CallSite` logs it instead.
        Event::TransactionFailed { lock, error }
            if error.lacks_permission() && error.is_mistake() =>
        {
            log!(debug, lock, error = %format_args!("{error:#}"), "transaction failed");
        }
        Event::TransactionFailed { lock, error } => {
            log!(warn, lock, error = %format_args!("{error:#}"), "transaction failed")
        }
        Event::LongQueue { lock, rank } => {
            log!(
                warn,
                lock,
                rank,
                "long queue for lock; run `lockctl show KEY` to see whether it is moving"
            );
        }
        Event::Backend {
            address,
            failure: Some(error),
            is_node: false,
            ..
        } => {
            let kind = error.kind();
            if kind.is_transient() && kind != BackendErrorKind::ReadOnly {
                log_line!(warn, address, %error, "lock storage lost, calls will wait or fail until it is back");
            } else {
                log_line!(warn, address, %error, "lock storage can't be used until this is fixed");
            }
        }
        Event::Backend {
            address,
            outage: Some(outage),
            is_node: false,
            ..
        } => {
            log_line!(info, address, ?outage, "lock storage is back");
        }
        Event::Backend {
            address, failure, ..
        } => {
            log_line!(
                debug,
                address,
                reached = failure.is_none(),
                "lock backend connection changed state"
            );
        }
        Event::Found { address, finding } if finding.is_warning() => {
            log_line!(warn, address, %finding, "health check found a problem with the lock backend");
        }
        Event::Found { address, finding } => {
            log_line!(debug, address, %finding, "health check of the lock backend was incomplete");
        }
        Event::Node {
            address,
            failure: Some(error),
        } => {
            log_line!(debug, address, %error, "requests to a quorum master have started to fail");
        }
        Event::Node {
            address,
            failure: None,
        } => {
            log_line!(info, address, "quorum master is healthy");
        }
    }
}
