//! What a run is about to do.

use serde_json::Value;

use super::Identity;
use super::rules::Origin;

/// The report prints this before the first key.
pub(in crate::cli) struct Plan<'a> {
    pub(in crate::cli) origin: Origin,
    pub(in crate::cli) writes: bool,
    pub(in crate::cli) target: &'a Identity,
    /// Lines about the entries, each with a label.
    pub(in crate::cli) lines: Vec<(&'static str, String)>,
    /// The same as the JSON field `source`.
    pub(in crate::cli) source: Value,
    pub(in crate::cli) warnings: Vec<String>,
}
