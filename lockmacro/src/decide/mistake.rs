//! Code that Rust accepts, but that can cost money.

use proc_macro2::Span;
use syn::Error;

use crate::parse::allow::Check;

pub(crate) struct Mistake {
    /// `None` if the check has no honest exception.
    check: Option<Check>,
    error: Error,
}

impl Mistake {
    pub(super) fn new(at: Span, message: &str) -> Self {
        Self {
            check: None,
            error: Error::new(at, message),
        }
    }

    /// `exception` completes "If …, add `allow(…)`".
    pub(super) fn unless(exception: &str, check: Check, at: Span, message: &str) -> Self {
        Self {
            check: Some(check),
            error: Error::new(at, format!("{message}. If {exception}, add {check}")),
        }
    }

    /// For an edit that changes a key, a lock's place or the order of locks. Old and new instances
    /// would then disagree, so the user may have to keep the mistake for some deploys.
    pub(super) fn with_unsafe_edit(exception: &str, check: Check, at: Span, message: &str) -> Self {
        let message = format!(
            "{message}. That edit is unsafe in a running service, so follow the steps in \
             `lockruntime::guide::key_changes`"
        );
        let exception = format!("{exception}, or to keep the current behaviour");
        Self::unless(&exception, check, at, &message)
    }

    /// The error, unless its check is allowed.
    pub(crate) fn report(self, allowed: &[Check]) -> Option<Error> {
        let is_allowed = self.check.is_some_and(|check| allowed.contains(&check));
        (!is_allowed).then_some(self.error)
    }
}

#[cfg(test)]
impl std::fmt::Display for Mistake {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.error.fmt(f)
    }
}
