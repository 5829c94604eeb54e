//! A backend's word that it keeps its data.

use std::fmt;
use std::sync::Arc;

/// What a passed [`check_durability`](super::Backend::check_durability) returns. The manager keeps
/// the latest proof, and only repeats the check for a call that it doesn't cover.
#[derive(Clone)]
pub struct DurabilityProof(Arc<dyn Fn(&str) -> bool + Send + Sync>);

impl DurabilityProof {
    /// Creates a proof. `covers` gets a lock's record, and says whether the server that has this
    /// lock is still known to keep its data. It runs on the caller's thread, so it must not block.
    ///
    /// Pass `|_| true` if one check holds for all locks, and for good.
    #[must_use]
    pub fn new(covers: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(covers))
    }

    pub(crate) fn covers(&self, record: &str) -> bool {
        (self.0)(record)
    }
}

impl fmt::Debug for DurabilityProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurabilityProof").finish_non_exhaustive()
    }
}
