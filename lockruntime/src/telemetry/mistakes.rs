//! Logs the errors that only a change of code, settings or data can fix.
//!
//! A handler turns such an error into a status, and its client must not see the cause, so without
//! this line nobody would. Every call fails in the same way, so each place in the user's code logs
//! each kind of error once a minute.
//!
//! A program whose set-up is wrong often has no subscriber either, so those errors also go to
//! stderr, once. `tracing` can't tell us whether anybody sees its line, because a layer that exports
//! traces enables every event.

use std::io::Write;
use std::mem::{Discriminant, discriminant};
use std::panic::Location;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU8, Ordering};

use super::log_limit::LogLimit;
use super::trace;
use crate::error::{BackendErrorKind, LockError};

type Mistake = (&'static Location<'static>, Discriminant<LockError>);

static LIMIT: LazyLock<LogLimit<Mistake>> = LazyLock::new(LogLimit::default);

/// The place in the source code that makes a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallSite(Option<&'static Location<'static>>);

impl CallSite {
    /// For the library's own calls, whose callers log every error. A wrong set-up still goes to stderr.
    pub(crate) const SILENT: Self = Self(None);

    pub(crate) fn at(location: &'static Location<'static>) -> Self {
        Self(Some(location))
    }

    #[track_caller]
    pub(crate) fn caller() -> Self {
        Self::at(Location::caller())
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
        if let Some(location) = self.0
            && LIMIT.claim_line((location, discriminant(&error)))
        {
            trace::mistake(location, &error);
        }
        error
    }
}

/// A mistake that fails the calls for every key, until somebody changes a setting.
#[derive(Clone, Copy)]
enum WrongSetUp {
    NoManager,
    Permission,
    Tls,
    /// The schema, the database or a feature of the server is missing.
    Unsupported,
    /// The server refuses to set up a connection, for example for its database number.
    Handshake,
}

/// One bit for each kind of [`WrongSetUp`].
static WRITTEN: AtomicU8 = AtomicU8::new(0);

impl WrongSetUp {
    fn of(error: &LockError) -> Option<Self> {
        let (LockError::Backend { source, .. } | LockError::Permission { source, .. }) = error
        else {
            return matches!(error, LockError::NotConfigured { .. }).then_some(Self::NoManager);
        };
        match source.kind() {
            BackendErrorKind::Permission => Some(Self::Permission),
            BackendErrorKind::Tls => Some(Self::Tls),
            BackendErrorKind::Unsupported => Some(Self::Unsupported),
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

    fn write_to_stderr_once(self, site: CallSite, error: &LockError) {
        let bit = 1 << self as u8;
        if WRITTEN.fetch_or(bit, Ordering::Relaxed) & bit != 0 {
            return;
        }
        let line = match site.0 {
            Some(location) => format!("lockruntime: {location}: {error}\n"),
            None => format!("lockruntime: {error}\n"),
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
