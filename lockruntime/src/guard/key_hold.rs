//! One key of a held lock.

use std::sync::Arc;

use crate::acquisition::{Acquisition, ReleaseOutcome};
use crate::backend::{BackendError, BackendErrorKind};
use crate::clock::Moment;
use crate::error::{LockError, LossReason};
use crate::token::FencingToken;

/// One key of a held lock, and the token under which it is held.
#[derive(Clone)]
pub(crate) struct KeyHold {
    pub(crate) acquisition: Arc<Acquisition>,
    pub(crate) token: FencingToken,
    /// An outer function of this call chain holds the key, and releases it.
    pub(crate) nested: bool,
}

impl KeyHold {
    pub(crate) fn new(acquisition: Arc<Acquisition>, token: FencingToken) -> Self {
        Self {
            acquisition,
            token,
            nested: false,
        }
    }

    /// The same for a nested function.
    pub(crate) fn for_nested(&self) -> Self {
        Self {
            nested: true,
            ..self.clone()
        }
    }

    /// Why the function has to be dropped now; `None` if it may run. A nested function is dropped as soon as the lock ends, whatever the
    /// reason. It may have outlived the outer function, and `on_lost` of the outer call doesn't apply to it.
    pub(crate) fn stops(&self, now: Moment) -> Option<LossReason> {
        if self.nested {
            self.acquisition.ended(now)
        } else {
            self.acquisition.stops(now)
        }
    }

    /// The error of a call whose lock ended for this reason.
    pub(crate) fn ended(&self, reason: LossReason) -> LockError {
        self.acquisition.spec.ended(reason)
    }

    /// The result of a release. `lost`: why the lock had already ended before, if it had.
    pub(crate) fn released(
        &self,
        outcome: ReleaseOutcome,
        lost: Option<LossReason>,
    ) -> Result<(), LockError> {
        match (outcome, lost) {
            (_, Some(reason)) => Err(self.ended(reason)),
            (ReleaseOutcome::Released, None) => Ok(()),
            (ReleaseOutcome::NotHeld, None) => Err(self.ended(LossReason::Taken)),
            (ReleaseOutcome::Unconfirmed, None) => {
                let acquisition = &self.acquisition;
                let source = acquisition.release_error().unwrap_or_else(|| {
                    BackendError::new(
                        BackendErrorKind::Timeout,
                        "the release was not confirmed in time; it is tried again until the lease is over",
                    )
                });
                Err(acquisition.spec.failed(source))
            }
        }
    }
}
