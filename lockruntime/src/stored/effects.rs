//! Counts the effects of one attempt, and remembers those of the attempts inside it.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use super::{AttemptEnd, OnceCall};
use crate::os::mutex::lock;

/// The bit that says that the function has finished. The other bits count its effects.
const CLOSED: u64 = 1 << 63;

/// The effects that a function has started and not taken back.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// A spawned task can start an effect while the function returns. One atomic value decides that
    /// race, so the effect either counts here, or its task learns that it came too late.
    state: AtomicU64,
    /// The inner calls that have started an effect, and that a retry would run again. They are
    /// noted at the effect's start, because one in another task may outlive this function.
    inner_calls: Mutex<Vec<Arc<OnceCall>>>,
    /// Only a middleware's call uses this.
    pub(crate) handler: HandlerWork,
}

/// What a middleware knows of its handler's work, including that of the functions inside it.
#[derive(Debug, Default)]
pub(crate) struct HandlerWork {
    has_started_effect: AtomicBool,
    effects: AtomicU32,
    has_stopped_half_way: AtomicBool,
}

impl HandlerWork {
    pub(crate) fn note_effect(&self) {
        self.effects.fetch_add(1, SeqCst);
        self.has_started_effect.store(true, SeqCst);
    }

    pub(crate) fn note_taken_back(&self) {
        self.effects.fetch_sub(1, SeqCst);
    }

    /// A call has failed after locked work had started, and its error has no field that says so.
    pub(crate) fn note_half_way(&self) {
        self.has_stopped_half_way.store(true, SeqCst);
    }

    #[cfg(any(feature = "actix", feature = "axum"))]
    pub(crate) fn has_taken_all_back(&self) -> bool {
        self.has_started_effect.load(SeqCst) && self.effects.load(SeqCst) == 0
    }

    #[cfg(any(feature = "actix", feature = "axum"))]
    pub(crate) fn has_stopped_half_way(&self) -> bool {
        self.has_stopped_half_way.load(SeqCst)
    }
}

impl Effects {
    /// Counts an effect. Returns `false` if the function has finished.
    pub(crate) fn try_start(&self) -> bool {
        self.update_while_open(|count| count + 1)
    }

    /// Undoes one successful [`try_start`](Self::try_start), or returns `false` if the function
    /// has finished.
    pub(crate) fn take_back(&self) -> bool {
        self.update_while_open(|count| count - 1)
    }

    /// Notes that the function has finished. Returns whether it has left any effects.
    pub(crate) fn close(&self) -> bool {
        self.state.fetch_or(CLOSED, SeqCst) & !CLOSED > 0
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

    /// Whether an inner call has an effect whose outcome is unknown.
    pub(super) fn has_unknown_inner(&self) -> bool {
        lock(&self.inner_calls).iter().any(|call| is_unknown(call))
    }

    fn update_while_open(&self, change: fn(u64) -> u64) -> bool {
        let update = |state: u64| (state & CLOSED == 0).then(|| change(state));
        self.state.fetch_update(SeqCst, SeqCst, update).is_ok()
    }
}

fn is_unknown(call: &OnceCall) -> bool {
    call.effects.state.load(SeqCst) & !CLOSED > 0 && call.end() != AttemptEnd::Succeeded
}
