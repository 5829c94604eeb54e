//! The one function that takes a step of an [`Acquisition`], on any thread.
//!
//! It changes the state and the table under the acquisition's mutex, so the table gets a call's
//! steps in their order (invariant 15 of [`acquisition`](crate::acquisition)). Everything that can
//! run the user's code, or lock another acquisition, follows the unlock.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::exit;
use super::shared::Shared;
use crate::acquisition::{Acquisition, Effects, Input, Request, Step};
use crate::os::clock::{self, Moment};
use crate::timing::Timing;

/// A caller, or the watchdog's thread. They only differ in how they reach that thread.
pub(super) trait Stepper {
    fn shared(&self) -> &Shared;

    /// Makes the thread look at the table.
    fn wake_thread(&self);

    /// Sends a request over the thread's connection. The acquisition counts it as sent at `sent`.
    fn send(&mut self, acquisition: &Arc<Acquisition>, request: Request, sent: Moment);

    /// Takes the step for this input now.
    fn step(&mut self, acquisition: &Arc<Acquisition>, input: Input) {
        let now = clock::now();
        let timing = self.shared().timing(acquisition);
        self.step_with(acquisition, (now, &timing), |step| step.take(input));
    }

    /// Takes a step, and performs its effects. `change` runs under the acquisition's mutex.
    fn step_with<T>(
        &mut self,
        acquisition: &Arc<Acquisition>,
        (now, timing): (Moment, &Timing),
        change: impl FnOnce(&mut Step<'_>) -> T,
    ) -> T {
        let shared = self.shared();
        let mut effects = Effects::default();
        let (output, changed) = acquisition.lock_step((now, timing), &mut effects, |mut step| {
            let output = change(&mut step);
            let effects = step.end();
            // This comes first, because whoever hears of the loss may exit the process.
            if effects.was_lost {
                shared.has_lost_a_lock.store(true, Ordering::Relaxed);
            }
            let times = (now, &shared.settings.timing);
            (output, shared.table.apply(acquisition, effects, times))
        });

        // The table now counts the thread as woken, so the timers of all calls depend on this,
        // and it must not wait for a slow callback.
        if changed.wakes_thread {
            self.wake_thread();
        }
        if effects.blocks_key == Some(true) {
            exit::note_background_release(shared);
        }
        effects.emit(acquisition);
        // Only now, so that a shutdown and the exit see the call until its last event is out.
        if effects.done && shared.table.remove(acquisition, &effects) {
            self.wake_thread();
        }
        if let Some(caller) = effects.wake.take() {
            caller.wake();
        }
        if effects.changed {
            acquisition.notify();
        }
        for (other, input) in changed.others {
            self.step(&other, input);
        }
        if let Some(request) = effects.request {
            self.send(acquisition, request, now);
        }
        output
    }
}
