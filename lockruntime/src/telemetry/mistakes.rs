//! Logs the errors that only a change of code, settings or data can fix.
//!
//! A handler turns such an error into a status, and its client must not see the cause, so without
//! this line nobody would. Every call fails in the same way, so each place in the user's code logs
//! each kind of error once a minute.
//!
//! A program whose set-up is wrong often has no subscriber either, so those errors also go to
//! stderr, once. `tracing` can't tell us whether anybody sees its line, because a layer that exports
//! traces enables every event. Work that is skipped because its backend was never reached goes
//! there too, because it returns no error.

use std::fmt::Display;
use std::io::Write;
use std::mem::{Discriminant, discriminant};
use std::panic::Location;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU8, Ordering};

use super::log_limit::LogLimit;
use super::observer::call_safely;
use super::{metrics, trace};
use crate::error::{BackendErrorKind, LockError};

/// Lines from the same place with the same variant of error count as repeats.
type Line = (CallSite, Discriminant<LockError>);

static LIMIT: LazyLock<LogLimit<Line>> = LazyLock::new(LogLimit::default);
/// Limits the lines about skipped calls. An outage and a wrong database number are both
/// `LockError::Backend`, so with one limit, the outage's warning could hide the mistake's error.
static SKIPPED_LIMIT: LazyLock<LogLimit<Line>> = LazyLock::new(LogLimit::default);

/// The place in the source code that makes a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CallSite {
    location: Option<&'static Location<'static>>,
    /// Tells apart the annotated functions from one `macro_rules` call, which share a location.
    function: Option<&'static str>,
}

impl CallSite {
    /// For the library's own calls, whose callers log every error. A wrong set-up still goes to stderr.
    pub(crate) const SILENT: Self = Self::at(None);

    const fn at(location: Option<&'static Location<'static>>) -> Self {
        Self {
            location,
            function: None,
        }
    }

    pub(crate) fn of_function(location: &'static Location<'static>, name: &'static str) -> Self {
        Self {
            location: Some(location),
            function: Some(name),
        }
    }

    #[track_caller]
    pub(crate) fn caller() -> Self {
        Self::at(Some(Location::caller()))
    }

    pub(crate) fn location(self) -> Option<&'static Location<'static>> {
        self.location
    }

    /// Reports a literal key that was meant as a template. Any other invalid key comes from a
    /// client's value, but this one fails every call.
    #[cold]
    pub(crate) fn report_unfilled(self, error: &LockError) {
        WrongSetUp::UnfilledKey.write_to_stderr_once(self, error);
        self.log_mistake(error);
    }

    fn log_mistake(self, error: &LockError) {
        if let Some(location) = self.location
            && LIMIT.claim_line((self, discriminant(error)))
        {
            trace::mistake(location, error);
        }
    }

    /// Logs the error if it is a mistake that this place hasn't just logged, and returns it.
    #[cold]
    pub(crate) fn report(self, error: LockError) -> LockError {
        if !error.is_mistake() {
            return error;
        }
        if let Some(kind) = WrongSetUp::of(&error) {
            kind.write_to_stderr_once(self, &error);
        }
        self.log_mistake(&error);
        error
    }

    /// Counts the final error of a call with `once`, if what is stored doesn't fit that call. A deploy
    /// can make honest retries fail like this, and otherwise only their clients would notice.
    #[cold]
    pub(crate) fn report_mismatch(self, template: &'static str, error: &LockError) {
        if let LockError::NoResult { .. } = error {
            call_safely(|| metrics::mismatch(template, "no_result"));
        } else if let LockError::OtherRequest { .. } = error {
            call_safely(|| metrics::mismatch(template, "other_request"));
            if let Some(location) = self.location
                && LIMIT.claim_line((self, discriminant(error)))
            {
                call_safely(|| trace::other_request(location, error));
            }
        }
    }

    /// Logs the error of a function in skip mode that can't return it, unless it is a repeat.
    pub(crate) fn report_skipped(self, error: &LockError) {
        let Some(location) = self.location else {
            return;
        };
        // `report` has logged a mistake already.
        let is_news = concerns_one_call(error)
            || !error.is_mistake() && SKIPPED_LIMIT.claim_line((self, discriminant(error)));
        if is_news {
            trace::not_run(location, error);
        }
    }
}

/// Whether the error comes from one call's own key, arguments or transaction, so that no line about
/// another call can stand for it. An outage, a shutdown or a wrong set-up fails all calls alike.
fn concerns_one_call(error: &LockError) -> bool {
    match error {
        LockError::AlreadyDone { .. }
        | LockError::Busy { .. }
        | LockError::CommitUnknown { .. }
        | LockError::HoldCapReached { .. }
        | LockError::Interrupted { .. }
        | LockError::InvalidKey { .. }
        | LockError::InvalidPermits { .. }
        | LockError::Lost { .. }
        | LockError::NoResult { .. }
        | LockError::OtherRequest { .. }
        | LockError::PermitsDiffer { .. }
        | LockError::SelfDeadlock { .. }
        | LockError::SharedThread { .. }
        | LockError::WaitTimedOut { .. } => true,
        LockError::Backend { source, .. } => {
            let has_run = error.is_rolled_back() || source.is_after_work();
            let is_callers_fault = error.backend_failure().is_none();
            has_run || is_callers_fault || source.kind() == BackendErrorKind::Foreign
        }
        LockError::InvalidLease { .. }
        | LockError::Misuse { .. }
        | LockError::NotConfigured { .. }
        | LockError::ShuttingDown { .. }
        | LockError::Unsupported { .. } => false,
    }
}

/// For an error that no caller gets. A mistake has its own line, and an outage is only logged.
pub(crate) fn report_unreached(error: &LockError) {
    if let LockError::Backend { source, .. } = error
        && let Some(unreached) = source.unreached()
        && source.kind().is_transient()
    {
        let line = format!(
            "work was skipped, because the lock backend hasn't been reached yet; check the lock \
             URL, and that the server is running: {error:#}"
        );
        WrongSetUp::Unreached.write_to_stderr_once(CallSite::at(unreached.location), &line);
    }
}

/// A mistake that affects every call, until somebody changes a setting or the code.
#[derive(Clone, Copy)]
enum WrongSetUp {
    NoManager,
    Permission,
    Tls,
    /// The schema, the database or a feature of the server is missing.
    Unsupported,
    /// The server refuses to set up a connection, for example for its database number.
    Handshake,
    UnfilledKey,
    Unreached,
}

/// One bit for each kind of [`WrongSetUp`].
static WRITTEN: AtomicU8 = AtomicU8::new(0);

impl WrongSetUp {
    fn of(error: &LockError) -> Option<Self> {
        let LockError::Backend { source, .. } = error else {
            return matches!(error, LockError::NotConfigured { .. }).then_some(Self::NoManager);
        };
        match source.kind() {
            BackendErrorKind::Permission => Some(Self::Permission),
            BackendErrorKind::Tls => Some(Self::Tls),
            BackendErrorKind::Undeclared | BackendErrorKind::Unsupported => Some(Self::Unsupported),
            BackendErrorKind::Protocol => (!source.was_sent()).then_some(Self::Handshake),
            BackendErrorKind::Foreign
            | BackendErrorKind::NoQuorum
            | BackendErrorKind::NotReady
            | BackendErrorKind::NotReplicated
            | BackendErrorKind::OutOfMemory
            | BackendErrorKind::ReadOnly
            | BackendErrorKind::Timeout
            | BackendErrorKind::Unreachable => None,
        }
    }

    fn write_to_stderr_once(self, site: CallSite, message: &dyn Display) {
        let bit = 1 << self as u8;
        if WRITTEN.fetch_or(bit, Ordering::Relaxed) & bit != 0 {
            return;
        }
        let line = match site.location {
            Some(location) => format!("lockruntime: {location}: {message:#}\n"),
            None => format!("lockruntime: {message:#}\n"),
        };
        // `eprint!` would panic if stderr is a closed pipe.
        drop(std::io::stderr().write_all(line.as_bytes()));
    }
}

/// For `lockctl`, which prints every error itself.
#[cfg(feature = "cli")]
pub(crate) fn silence_stderr() {
    WRITTEN.store(u8::MAX, Ordering::Relaxed);
}

#[cfg(all(test, feature = "transaction"))]
mod tests {
    use super::*;
    use crate::error::BackendError;
    use crate::key::LockKey;
    use crate::options::Mode;

    #[test]
    fn an_outage_only_concerns_one_call_if_it_hits_that_calls_transaction() {
        let key = || LockKey::unfilled("job");
        let outage = || BackendError::new(BackendErrorKind::Unreachable, "down");
        let check = |source| concerns_one_call(&LockError::from_backend(key(), Mode::Skip, source));
        assert!(!check(outage()));
        assert!(check(outage().rolled_back()));
        assert!(check(outage().after_work()));
        let mut conflict = outage();
        conflict.blame_caller();
        assert!(check(conflict));
        assert!(concerns_one_call(&LockError::CommitUnknown {
            key: key(),
            mode: Mode::Skip,
            source: outage(),
            once: false,
        }));
    }
}
