//! One key of a held lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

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
    nested: Option<Arc<Nested>>,
}

/// A nested function's use of a key.
#[derive(Default)]
struct Nested {
    /// The function around this one, if that is nested too.
    outer: Option<Arc<Self>>,
    /// Whether a function ever ran inside this one. Otherwise nobody has to be woken at its end.
    has_inner: AtomicBool,
    ended: AtomicBool,
}

impl KeyHold {
    pub(crate) fn new(acquisition: Arc<Acquisition>, token: FencingToken) -> Self {
        Self {
            acquisition,
            token,
            nested: None,
        }
    }

    /// The same for a nested function.
    pub(crate) fn for_nested(&self) -> Self {
        let outer = self.nested.clone();
        if let Some(outer) = &outer {
            outer.has_inner.store(true, Ordering::SeqCst);
        }
        let nested = Nested {
            outer,
            ..Nested::default()
        };
        Self {
            nested: Some(Arc::new(nested)),
            ..self.clone()
        }
    }

    /// Whether an outer function of this call chain holds the key, and releases it.
    pub(crate) fn is_nested(&self) -> bool {
        self.nested.is_some()
    }

    /// The nested function has ended. Stops the functions inside it.
    pub(crate) fn end_nested(&self) {
        if let Some(nested) = &self.nested {
            nested.ended.store(true, Ordering::SeqCst);
            if nested.has_inner.load(Ordering::SeqCst) && !self.acquisition.is_inherited() {
                self.acquisition.notify();
            }
        }
    }

    /// Why the function has to be dropped now; `None` if it may run.
    pub(crate) fn stops(&self, now: Moment) -> Option<LossReason> {
        if !self.is_nested() {
            return self.acquisition.stops(now);
        }
        // invariant 2 of `nesting`
        let mut around = std::iter::successors(self.nested.as_ref(), |inner| inner.outer.as_ref());
        let outlived = around.any(|function| function.ended.load(Ordering::SeqCst));
        (self.acquisition.ended(now)).or(outlived.then_some(LossReason::Released))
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
