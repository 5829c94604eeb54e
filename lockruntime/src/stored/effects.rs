//! Counts the effects of one attempt, and remembers those of the attempts inside it.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, OnceLock};

use super::leaves_mark::{Handler, OwnEffects, Unstored};
use super::{AttemptEnd, OnceCall};
use crate::os::mutex::lock;

/// The bit that says that the function has finished.
const CLOSED: u64 = 1 << 63;
/// The bit that says that it has started an effect, even if it has taken that back.
const STARTED: u64 = 1 << 62;
/// The other bits count its effects.
const COUNT: u64 = STARTED - 1;

/// The effects that a function has started and not taken back.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// A spawned task can start an effect while the function returns. One atomic value decides that
    /// race, so the effect either counts here, or its task learns that it came too late.
    state: AtomicU64,
    /// The inner calls that have started an effect, and that a retry would run again. They are
    /// noted at the effect's start, because one in another task may outlive this function.
    inner_calls: Mutex<Vec<Arc<OnceCall>>>,
    /// The effects of all inner calls that weren't taken back, even if those calls have succeeded.
    /// A transaction that has committed counts as one.
    inner_effects: AtomicU32,
    /// The macro has checked that the function itself calls `start_effect`.
    are_declared: AtomicBool,
    /// Only a middleware's call uses this.
    pub(crate) handler: HandlerWork,
}

/// What a middleware knows of its handler's work, including that of the functions inside it.
#[derive(Debug, Default)]
pub(crate) struct HandlerWork {
    effects: AtomicU32,
    has_stopped_half_way: AtomicBool,
    response: OnceLock<Unstored>,
}

impl HandlerWork {
    pub(crate) fn note_effect(&self) {
        self.effects.fetch_add(1, SeqCst);
    }

    pub(crate) fn note_taken_back(&self) {
        self.effects.fetch_sub(1, SeqCst);
    }

    /// A call has failed after locked work had started, and its error has no field that says so.
    pub(crate) fn note_half_way(&self) {
        self.has_stopped_half_way.store(true, SeqCst);
    }

    #[cfg(any(feature = "actix", feature = "axum"))]
    pub(crate) fn note_unstored(&self, response: Unstored) {
        self.response.get_or_init(|| response);
    }

    /// `None` if no handler has returned.
    pub(super) fn summarize(&self) -> Option<Handler> {
        Some(Handler {
            response: *self.response.get()?,
            has_effect: self.effects.load(SeqCst) > 0,
            has_stopped_half_way: self.has_stopped_half_way.load(SeqCst),
        })
    }
}

impl Effects {
    /// Counts an effect. Returns `false` if the function has finished.
    pub(crate) fn try_start(&self) -> bool {
        self.update_while_open(|state| (state + 1) | STARTED)
    }

    /// Undoes one successful [`try_start`](Self::try_start), or returns `false` if the function
    /// has finished.
    pub(crate) fn take_back(&self) -> bool {
        self.update_while_open(|state| state - 1)
    }

    /// Notes that the function has finished.
    pub(crate) fn close(&self) -> OwnEffects {
        let state = self.state.fetch_or(CLOSED, SeqCst);
        if state & COUNT > 0 {
            OwnEffects::Left
        } else if state & STARTED > 0 {
            OwnEffects::AllTakenBack
        } else {
            OwnEffects::NeverStarted
        }
    }

    /// Notes that an inner call has started an effect.
    pub(crate) fn note_inner(&self, call: &Arc<OnceCall>) {
        let mut calls = lock(&self.inner_calls);
        // Without this, a batch would keep the results of all its payments in memory.
        if calls.len() == calls.capacity() {
            calls.retain(|call| is_unknown(call));
        }
        calls.push(Arc::clone(call));
    }

    /// Counts an effect that belongs to an inner call.
    pub(crate) fn count_inner(&self) {
        self.inner_effects.fetch_add(1, SeqCst);
    }

    /// Undoes one [`count_inner`](Self::count_inner).
    pub(crate) fn take_inner_back(&self) {
        self.inner_effects.fetch_sub(1, SeqCst);
    }

    /// Notes that the function starts an effect before all of its work.
    pub(crate) fn note_declared(&self) {
        self.are_declared.store(true, SeqCst);
    }

    /// Whether an inner call has an effect whose outcome is unknown.
    pub(super) fn has_unknown_inner(&self) -> bool {
        lock(&self.inner_calls).iter().any(|call| is_unknown(call))
    }

    fn update_while_open(&self, change: fn(u64) -> u64) -> bool {
        let update = |state: u64| (state & CLOSED == 0).then(|| change(state));
        self.state.try_update(SeqCst, SeqCst, update).is_ok()
    }
}

impl OnceCall {
    /// Whether the function, which is still running, would leave a mark if it returned an error now.
    pub(crate) fn would_leave_mark(&self) -> bool {
        self.effects.state.load(SeqCst) & COUNT > 0
            || self.effects.has_unknown_inner()
            || self.interrupted_inside.load(SeqCst)
    }

    /// Whether the function, which has returned, has only had effects that it took back.
    pub(crate) fn has_taken_all_back(&self) -> bool {
        self.effects.close() == OwnEffects::AllTakenBack && self.has_done_nothing()
    }

    /// Whether the function, which has returned, has declared that it did nothing. If in doubt,
    /// this says no, because a yes lets a retry run the function again.
    pub(crate) fn has_done_nothing(&self) -> bool {
        let has_no_own_effect = match self.effects.close() {
            OwnEffects::AllTakenBack => true,
            OwnEffects::NeverStarted => self.effects.are_declared.load(SeqCst),
            OwnEffects::Left => false,
        };
        has_no_own_effect
            && self.effects.inner_effects.load(SeqCst) == 0
            && !self.interrupted_inside.load(SeqCst)
    }
}

fn is_unknown(call: &OnceCall) -> bool {
    call.effects.state.load(SeqCst) & COUNT > 0 && call.end() != AttemptEnd::Succeeded
}
