//! Passes events on to the `tracing` crate. Lost and stuck locks are warnings. Busy locks, and errors that pass by themselves, are logged
//! at `debug`.

use super::{Event, Subject};
use crate::error::{BackendErrorKind, LockError};
use crate::token::FencingToken;

/// Logs an event with the lock's key and mode.
macro_rules! log {
    ($level:ident, $lock:expr, $($rest:tt)*) => {{
        let Subject { key, mode, .. } = $lock;
        tracing::$level!(key = %key.logged(), %mode, $($rest)*);
    }};
}

/// Logs an error that the caller can't return, because its return type has no room for it. The lock isn't just busy.
pub(crate) fn not_run(error: &LockError) {
    tracing::warn!(mode = %error.mode(), %error, "call didn't run, and can't return this error");
}

/// Logs a mistake in the set-up or the program, which no error can report.
pub(crate) fn advise(advice: &str) {
    tracing::warn!("{advice}");
}

/// Logs the storage of a new manager, and the prefix of its keys.
pub(crate) fn started(storage: &str, prefix: &str) {
    let mut names = prefix.split(':').skip(1);
    let (app, env) = (names.next(), names.next());
    tracing::info!(storage, app, env, "lock manager started");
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
        Event::Replayed { lock } => log!(debug, lock, "stored result returned"),
        Event::Interrupted {
            lock,
            dropped: true,
        } => log!(
            warn,
            lock,
            "function with `once` was dropped half-way, so a retry may repeat its work. `try_join`, \
             `select!` and timeouts drop it even inside `web::RunToEnd`: use `join!` or `join_all`, and \
             put timeouts outside of that layer. If its caller disconnected, it needs `web::RunToEnd` \
             or `LockManager::run_to_end`. Before you stop actix-web or the runtime, await \
             `LockManager::shutdown`"
        ),
        Event::Interrupted { lock, .. } => log!(info, lock, "function with `once` was interrupted"),
        Event::MarkFound {
            lock,
            refused: true,
        } => log!(
            warn,
            lock,
            "call refused after an interrupted attempt; check what that did, then use `lockctl forget`"
        ),
        Event::MarkFound { lock, .. } => log!(
            info,
            lock,
            "function runs again after an interrupted attempt"
        ),
        Event::Busy { lock, remaining } => log!(debug, lock, ?remaining, "lock busy"),
        Event::Waiting { lock, rank, .. } => log!(debug, lock, rank, "waiting for lock"),
        Event::WaitTimedOut { lock, waited, rank } => {
            log!(debug, lock, ?waited, rank, "lock not free within the wait");
        }
        Event::Failed { lock, error } => log!(debug, lock, %error, "lock not acquired"),
        Event::Withdrawn { lock } => log!(debug, lock, "left the queue without the lock"),
        Event::Renewed { lock } => log!(trace, lock, "lock renewed"),
        Event::RenewalFailed { lock, error, left } => {
            log!(debug, lock, %error, ?left, "renewal failed, trying again");
        }
        Event::Released {
            lock,
            held,
            dropped,
        } => {
            log!(trace, lock, ?held, dropped, "lock released");
        }
        Event::ReleaseFailed { lock, error } => {
            log!(info, lock, %error, "release not confirmed, trying again");
        }
        Event::NotOurs { lock } => {
            log!(
                info,
                lock,
                "lock had already been lost when it was released"
            );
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
                log!(warn, lock, token, %reason, "lock lost, its function runs on without it");
            } else {
                log!(warn, lock, token, %reason, "lock lost");
            }
        }
        Event::CapReached { lock, held } => {
            log!(
                info,
                lock,
                ?held,
                "lock held for as long as max_hold allows"
            );
        }
        Event::StuckHold { lock, held } => {
            let owner = lock.owner;
            log!(warn, lock, ?held, %owner, "lock held for long, its function may be stuck");
        }
        Event::StuckWait { lock, waited } => {
            log!(
                warn,
                lock,
                ?waited,
                "waiting for long, the lock's holder may be stuck"
            );
        }
        Event::TransactionEvicted { lock, process } => {
            log!(
                warn,
                lock,
                process,
                "ended the connection of an open transaction that blocked this lock"
            );
        }
        Event::TransactionFailed { lock, error } if error.is_busy() => {
            log!(debug, lock, %error, "transaction failed");
        }
        Event::TransactionFailed { lock, error } => log!(warn, lock, %error, "transaction failed"),
        Event::LongQueue { lock, rank } => {
            log!(warn, lock, rank, "long queue");
        }
        Event::Backend {
            address,
            failure: Some(error),
            is_node: false,
            ..
        } => {
            let kind = error.kind();
            if kind.is_transient() && kind != BackendErrorKind::ReadOnly {
                tracing::warn!(address, %error, "lock storage lost, calls wait or fail");
            } else {
                tracing::warn!(address, %error, "lock storage can't be used until this is fixed");
            }
        }
        Event::Backend {
            address,
            outage: Some(outage),
            is_node: false,
            ..
        } => {
            tracing::info!(address, ?outage, "lock storage is back");
        }
        Event::Backend {
            address, failure, ..
        } => {
            tracing::debug!(
                address,
                reached = failure.is_none(),
                "connection to the lock storage"
            );
        }
        Event::Found { address, finding } if finding.is_warning() => {
            tracing::warn!(address, %finding, "problem with the lock storage");
        }
        Event::Found { address, finding } => {
            tracing::debug!(address, %finding, "lock storage couldn't be checked completely");
        }
        Event::Node {
            address,
            failure: Some(error),
        } => {
            tracing::info!(address, %error, "master of the quorum fails, the others go on");
        }
        Event::Node {
            address,
            failure: None,
        } => {
            tracing::info!(address, "master of the quorum works");
        }
    }
}
