//! Warns of a call that waits for one lock while the functions around it hold others.
//!
//! We can't tell a deadlock from a slow holder, so the call keeps waiting. `ARCHITECTURE.md` says
//! why there is no detector.

use std::borrow::Cow;

use super::callers::callers;
use crate::acquisition::CallSpec;
use crate::clock;
use crate::guard::KeyHold;
use crate::options::Mode;
use crate::telemetry::NestedWait;
use crate::watchdog::Watchdog;

/// A function can hold thousands of keys, which would swamp the line.
const MOST_KEYS_LOGGED: usize = 8;

/// Must run in the task of the call that waits.
#[cold]
pub(crate) fn warn_of_deadlock(watchdog: &Watchdog, wanted: &CallSpec) {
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
    watchdog.observer().warn_of_deadlock(&NestedWait {
        key: &wanted.key,
        function: &wanted.holder.name_of,
        held: held.iter().map(|spec| &spec.key).collect(),
        held_by: &innermost.holder.name_of,
        place: [identify_code(wanted), identify_code(innermost)],
    });
}

/// Nobody who holds another key queues for the lock of a job, a leader or a request.
fn can_block_others(key: &KeyHold) -> bool {
    let spec = &key.acquisition.spec;
    let is_harmless = spec.holder.endless || spec.mode == Mode::Skip || spec.is_middleware();
    // A nested function shares the lock of an outer one, which comes later in the chain.
    !is_harmless && !key.is_nested() && key.acquisition.is_held(clock::now())
}

/// A name that is given at run time may differ for each call, so it would defeat the log's limit.
fn identify_code(spec: &CallSpec) -> &'static str {
    match spec.holder.name_of {
        Cow::Borrowed(function) => function,
        Cow::Owned(_) => spec.template,
    }
}
