//! Warns of a call that waits for one lock while the functions around it hold others.
//!
//! We can't tell a deadlock from a slow holder, so the call keeps waiting. `ARCHITECTURE.md` says
//! why there is no detector.

use std::sync::Arc;

use super::callers::callers;
use crate::acquisition::{Acquisition, CallSpec, Input, Reminder};
use crate::guard::KeyHold;
use crate::options::Mode;
use crate::os::clock;
use crate::telemetry::NestedWait;
use crate::watchdog::Watchdog;

/// A function can hold thousands of keys, which would swamp the line.
const MOST_KEYS_LOGGED: usize = 8;

/// Must run in the task of the call that waits.
#[cold]
pub(crate) fn warn_of_deadlock(watchdog: &Watchdog, call: &Arc<Acquisition>, reminder: Reminder) {
    let wanted = &call.spec;
    let functions: Vec<_> = callers().collect();
    let held: Vec<&CallSpec> = functions
        .iter()
        .flat_map(|function| function.keys())
        .filter(|key| can_block_others(key))
        .map(|key| &key.acquisition.spec)
        .take(MOST_KEYS_LOGGED)
        .collect();
    let Some(innermost) = held.first() else {
        return;
    };
    let wait = NestedWait {
        ticket: call.ticket,
        key: &wanted.key,
        function: &wanted.holder.name_of,
        held: held.iter().map(|spec| &spec.key).collect(),
        held_by: &innermost.holder.name_of,
        place: [wanted.identify_code(), innermost.identify_code()],
    };
    let observer = watchdog.observer();
    // Otherwise a hundred calls in one deadlock would take turns to log it, one each minute.
    let is_reported = reminder == Reminder::Repeated
        && observer
            .last_deadlock_reporter(wait.place)
            .is_some_and(|ticket| watchdog.is_waiting(ticket));
    if is_reported || !observer.warn_of_deadlock(&wait) {
        watchdog.step(call, Input::LongWaitUnlogged);
    }
}

/// Nobody who holds another key queues for the lock of a job, a leader or a request.
fn can_block_others(key: &KeyHold) -> bool {
    let spec = &key.acquisition.spec;
    let is_harmless = spec.holder.endless || spec.mode == Mode::Skip || spec.is_middleware();
    // A nested function shares the lock of an outer one, which comes later in the chain.
    !is_harmless && !key.is_nested() && key.acquisition.is_held(clock::now())
}
