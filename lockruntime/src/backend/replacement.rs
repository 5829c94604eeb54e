//! The request behind `update_result` and `lockctl resolve --replace`.

use std::sync::Arc;

/// A result that takes the place of another one.
#[derive(Debug)]
#[non_exhaustive]
pub struct Replacement {
    /// The result that must still be stored.
    pub old: Arc<[u8]>,
    /// The result to store instead.
    pub new: Arc<[u8]>,
}

impl Replacement {
    /// Creates a request, for backend tests.
    #[must_use]
    pub fn new(old: &[u8], new: &[u8]) -> Self {
        Self {
            old: old.into(),
            new: new.into(),
        }
    }
}

/// What a request to replace a result has found.
#[derive(Debug)]
#[non_exhaustive]
pub enum Replaced {
    /// The new result is stored.
    Done,
    /// Nothing changed, and this result is stored.
    Kept(Arc<[u8]>),
    /// Nothing changed, because somebody holds the lock.
    Held,
    /// Nothing changed, because there is no result.
    Missing,
}
