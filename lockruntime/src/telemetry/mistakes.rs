//! Logs the errors that only a change of code, settings or data can fix.
//!
//! A handler turns such an error into a status, and its client must not see the cause, so without
//! this line nobody would. Every call fails in the same way, so each place in the user's code logs
//! each kind of error once in an [`INTERVAL`].

use std::collections::HashMap;
use std::io::Write;
use std::mem::{Discriminant, discriminant};
use std::panic::Location;
use std::sync::{LazyLock, Mutex, Once};
use std::time::Duration;

use super::trace;
use crate::clock::{self, Moment};
use crate::error::LockError;
use crate::mutex::lock;

const INTERVAL: Duration = Duration::from_secs(60);

type Mistake = (&'static Location<'static>, Discriminant<LockError>);

/// No key is part of an entry, so the size of the program limits this map.
static LAST_LOGGED: LazyLock<Mutex<HashMap<Mistake, Moment>>> = LazyLock::new(Mutex::default);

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
            && claim_log_line((location, discriminant(&error)))
        {
            if matches!(error, LockError::NotConfigured { .. }) && !trace::shows_mistakes() {
                write_to_stderr_once(location, &error);
            }
            trace::mistake(location, &error);
        }
        error
    }
}

fn claim_log_line(mistake: Mistake) -> bool {
    let mut last_logged = lock(&LAST_LOGGED);
    let now = clock::now();
    // An entry can be in the future if another test's virtual clock has made it.
    let is_recent = |last: &Moment| (*last..*last + INTERVAL).contains(&now);
    if last_logged.get(&mistake).is_some_and(is_recent) {
        return false;
    }
    last_logged.insert(mistake, now);
    true
}

/// A program that has no manager yet often has no subscriber either.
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
