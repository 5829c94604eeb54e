//! Logs a function that a limit or its caller cuts off.
//!
//! The call does this, and not the watchdog, because a busy function often sees its deadline first,
//! and a call with a thousand keys needs only one line.

use std::iter::successors;
use std::sync::atomic::Ordering::Relaxed;

use super::ChainEntry;
use crate::acquisition::CallSpec;
use crate::call::run_to_end;
use crate::error::LossReason;
use crate::guard::KeyHold;
use crate::os::clock;
use crate::telemetry::CutOff;

/// While a call waits for its transaction, there is no function to cut off, and so no line.
#[cfg(feature = "transaction")]
pub(crate) fn set_preparing(is_preparing: bool) {
    if let Some(call) = super::innermost() {
        call.is_preparing.store(is_preparing, Relaxed);
    }
}

impl ChainEntry {
    /// Runs however the function ends, because a transaction or a nested call can notice the limit
    /// first, and return it as the function's own error.
    #[inline]
    pub(crate) fn warn_if_at_limit(&self) {
        // A call's own keys all have the same limits, and most calls have none.
        if self.key.is_nested() || self.key.acquisition.spec.warns_at_limit() {
            self.warn_of_first_key_at_limit();
        }
    }

    fn warn_of_first_key_at_limit(&self) {
        if self.is_preparing.load(Relaxed) {
            return;
        }
        for key in self.keys() {
            let call = &key.acquisition;
            if call.spec.warns_at_limit()
                && !key.is_nested()
                && call.ended(clock::now()) == Some(LossReason::CapReached)
            {
                return call.log_cut_off(CutOff::AtLimit, &call.spec);
            }
        }
    }

    /// Notes that the log explains this function's end, and thereby that of the functions in it.
    pub(crate) fn note_logged(&self) {
        self.is_logged.store(true, Relaxed);
    }

    /// On a busy machine, a short limit can pass before the first poll, which cuts nothing off.
    pub(crate) fn note_never_polled(&self) {
        self.is_preparing.store(true, Relaxed);
    }

    /// Must run before the function is dropped. A nested call passes its own spec.
    #[cold]
    pub(crate) fn log_drop(&self, nested_spec: Option<&CallSpec>) {
        if self.is_preparing.load(Relaxed) {
            return;
        }
        let call = &self.lock.first().acquisition;
        let spec = nested_spec.unwrap_or(&call.spec);
        let now = clock::now();
        let is_lost = |key: &KeyHold| {
            !matches!(
                key.acquisition.ended(now),
                None | Some(LossReason::Released)
            )
        };
        // An attempt with `once`, a loss and a limit have their own lines.
        if spec.once.is_some() || self.keys().any(is_lost) {
            return self.note_logged();
        }
        let mut outer_functions = successors(self.outer.as_ref(), |entry| entry.outer.as_ref());
        let is_inside_logged = outer_functions.any(|outer| outer.is_logged.load(Relaxed));
        if !spec.holder.endless && !is_inside_logged && call.is_held(now) {
            let what = if run_to_end::is_inside() {
                CutOff::DroppedInsideRunToEnd
            } else {
                CutOff::Dropped
            };
            call.log_cut_off(what, spec);
            self.note_logged();
        }
    }
}
