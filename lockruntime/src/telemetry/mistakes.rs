//! Logs the errors that only a change of code, settings or data can fix.
//!
//! A handler turns such an error into a status, and its client must not see the cause, so without
//! this line nobody would. Every call fails in the same way, so each place in the user's code logs
//! each kind of error once a minute.

use std::io::Write;
use std::mem::{Discriminant, discriminant};
use std::panic::Location;
use std::sync::{LazyLock, Once};

use super::log_limit::LogLimit;
use super::trace;
use crate::error::LockError;

type Mistake = (&'static Location<'static>, Discriminant<LockError>);

static LIMIT: LazyLock<LogLimit<Mistake>> = LazyLock::new(LogLimit::default);

/// The place in the source code that makes a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallSite(Option<&'static Location<'static>>);

impl CallSite {
    /// For the library's own calls, whose callers handle or log every error.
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
        if let Some(location) = self.0
            && error.is_mistake()
            && LIMIT.claim_line((location, discriminant(&error)))
        {
            if matches!(error, LockError::NotConfigured { .. }) {
                write_to_stderr_once(location, &error);
            }
            trace::mistake(location, &error);
        }
        error
    }
}

/// A program that has no manager yet often has no subscriber either. `tracing` can't tell us
/// whether anybody sees its line, because a layer that exports traces enables every event.
fn write_to_stderr_once(location: &Location<'_>, error: &LockError) {
    static WRITTEN: Once = Once::new();
    // `eprintln!` would panic if stderr is a closed pipe.
    WRITTEN.call_once(|| {
        drop(writeln!(
            std::io::stderr(),
            "lockruntime: {location}: {error}"
        ))
    });
}
