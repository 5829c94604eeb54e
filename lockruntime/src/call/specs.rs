//! The locks of a call, before it has them.

use super::several::Several;
use crate::acquisition::CallSpec;
use crate::telemetry::CallSpan;

/// The locks that a call needs.
pub(crate) enum CallSpecs {
    /// Boxed, so that the caller's future stays small.
    One(Box<CallSpec>),
    Several(Several),
}

impl CallSpecs {
    /// The key that is locked first, and how many follow.
    pub(crate) fn first(&self) -> (Option<&CallSpec>, usize) {
        match self {
            Self::One(spec) => (Some(spec), 0),
            Self::Several(several) => several.first(),
        }
    }

    /// All keys, in the order in which they are locked.
    pub(crate) fn into_sorted(self) -> Vec<CallSpec> {
        match self {
            Self::One(spec) => vec![*spec],
            Self::Several(several) => several.specs,
        }
    }

    /// Adds key and mode to the call's span.
    pub(crate) fn describe(&self) {
        let (first, more) = self.first();
        if let Some(spec) = first {
            let key = spec.key.logged();
            match more {
                0 => CallSpan::wants(&key, spec.template, spec.mode),
                _ => CallSpan::wants(
                    &format_args!("{key} and {more} more"),
                    spec.template,
                    spec.mode,
                ),
            }
        }
    }
}
