//! A backend's word that it keeps its data.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::{BackendError, BoxFuture};
use crate::os::clock::Moment;
use crate::token::OwnerToken;

/// What a passed [`check_durability`](super::Backend::check_durability) returns. The manager keeps
/// the latest proof, and only repeats the check for a call that it doesn't cover.
///
/// A wrapper must return its inner backend's proof unchanged, because that proof also makes calls
/// wait for replicas.
#[derive(Clone)]
pub struct DurabilityProof(pub(crate) Arc<dyn Proof>);

impl DurabilityProof {
    /// Creates a proof. `covers` gets a lock's record, and says whether the server that has this
    /// lock is still known to keep its data. It runs on the caller's thread, so it must not block.
    ///
    /// Pass `|_| true` if one check holds for all locks, and for good.
    #[must_use]
    pub fn new(covers: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(covers))
    }
}

impl fmt::Debug for DurabilityProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurabilityProof").finish_non_exhaustive()
    }
}

/// The defaults are for a backend whose grant is as durable as its server.
pub(crate) trait Proof: Send + Sync {
    /// Whether the server that has this lock is known to keep its data.
    fn covers(&self, record: &str) -> bool;

    /// Whether a call that started at `since` needs neither a check nor a confirmation.
    fn is_safe_at_once(&self, record: &str, _since: Moment) -> bool {
        self.covers(record)
    }

    /// Completes when a failover would keep the mark of this ticket, whose call started at `since`.
    /// The future needs the watchdog's runtime. An error of the kind `NotReplicated` means that
    /// another attempt may succeed.
    fn confirm_mark(
        &self,
        _record: &Arc<str>,
        _ticket: OwnerToken,
        _since: Moment,
        _limit: Duration,
    ) -> Option<BoxFuture<Result<(), BackendError>>> {
        None
    }
}

impl<F: Fn(&str) -> bool + Send + Sync> Proof for F {
    fn covers(&self, record: &str) -> bool {
        self(record)
    }
}
