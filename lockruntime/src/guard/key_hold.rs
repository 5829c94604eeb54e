//! One key of a held lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::acquisition::{Acquisition, ReleaseOutcome};
use crate::backend::{BackendError, BackendErrorKind};
use crate::error::{LockError, LossReason};
use crate::os::clock::{self, Moment};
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

    /// Whether this is the key of a nested function that has ended.
    pub(crate) fn function_has_ended(&self) -> bool {
        (self.nested.as_ref()).is_some_and(|nested| nested.ended.load(Ordering::SeqCst))
    }

    /// Whether a nested function around this one has ended (invariant 2 of `nesting`).
    fn outer_has_ended(&self) -> bool {
        let all = std::iter::successors(self.nested.as_ref(), |inner| inner.outer.as_ref());
        all.skip(1).any(|outer| outer.ended.load(Ordering::SeqCst))
    }

    /// Until when the function holds the key without a further renewal. Zero if it doesn't hold the key.
    pub(crate) fn deadline(&self) -> Moment {
        if self.outer_has_ended() {
            return Moment::ZERO;
        }
        self.acquisition.deadline()
    }

    /// Why the function no longer holds the key; `None` while it does.
    pub(super) fn loss(&self, now: Moment) -> Option<LossReason> {
        (self.acquisition.ended(now)).or(self.outer_has_ended().then_some(LossReason::Released))
    }

    /// Waits until the function no longer holds the key, and returns why.
    pub(crate) async fn lost(&self) -> LossReason {
        self.acquisition.changed(|| self.loss(clock::now())).await
    }

    /// Why the function has to be dropped now; `None` if it may run. `on_lost` of an outer call doesn't apply to a nested function.
    pub(crate) fn stops(&self, now: Moment) -> Option<LossReason> {
        if self.is_nested() {
            self.loss(now)
        } else {
            self.acquisition.stops(now)
        }
    }

    /// The error of a call whose lock ended for this reason.
    pub(crate) fn ended(&self, reason: LossReason) -> LockError {
        self.acquisition.spec.ended(reason)
    }

    /// The result of a release that needs its confirmation. `lost`: why the lock had already ended before, if it had.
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
                        "the release was not confirmed in time; it will be retried until the \
                         lease expires",
                    )
                });
                Err(acquisition.spec.failed(source.after_work()))
            }
        }
    }
}
