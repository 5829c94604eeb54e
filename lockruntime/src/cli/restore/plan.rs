//! What a run is about to do.

use std::time::Duration;

use serde_json::Value;

use super::Identity;
use super::rules::Origin;

/// The report prints this before the first key.
pub(in crate::cli) struct Plan<'a> {
    pub(in crate::cli) origin: Origin,
    pub(in crate::cli) writes: bool,
    /// For how long it waits for keys that are locked.
    pub(in crate::cli) wait: Duration,
    pub(in crate::cli) target: &'a Identity,
    /// Lines about the entries, each with a label.
    pub(in crate::cli) lines: Vec<(&'static str, String)>,
    /// The same as the JSON field `source`.
    pub(in crate::cli) source: Value,
    pub(in crate::cli) warnings: Vec<String>,
}
