//! How long a call waits, runs and takes to return, and that nothing stays stuck.

use super::exceptions::DEADLOCK;
use super::facts::{RELEASE_TIMEOUT, REQUEST_VALIDITY, TICK};
use super::log::is_lost_at_end;
use super::{Verdict, rules};
use crate::history::{Call, Error, History, NEVER, Outcome};
use crate::program::{Fault, Mode};

rules! {
    PROGRESS: "no call waits forever",
        "guarantees.md" says "No lost wakeups";
    RELEASED: "no key stays locked or awaited",
        "guarantees.md" says "Release on every exit";
    WAIT: "a call waits no longer than its `wait`",
        "attribute.md" says "The timeout in queue mode";
    MAX_HOLD: "a function ends at `max_hold`",
        "guarantees.md" says "The function is dropped after this long";
    UNRENEWED: "a function without the watchdog ends with its lease",
        "attribute.md" says "the function is cancelled when its lease expires";
    RETURNS: "a call waits for no more than its release",
        "guarantees.md" says "it returns at once";
    AWAITS_RELEASE: "a call waits for its release",
        "guarantees.md" says "for the release, also after `max_hold`";
}

pub(super) fn check(history: &History, verdict: &mut Verdict) {
    let has_ended = history.gave_up == NEVER || verdict.excuse(DEADLOCK, is_deadlock(history));
    verdict.require(PROGRESS, None, has_ended);
    verdict.require(RELEASED, None, history.end.busy.is_empty());
    for call in &history.calls {
        check_wait(history, verdict, call);
    }
    for call in history.runs() {
        check_limits(history, verdict, call);
        check_return(history, verdict, call);
    }
}

/// Whether a call waits under another lock, and each waiting call has a holder to wait for.
fn is_deadlock(history: &History) -> bool {
    let now = history.gave_up;
    let is_waiting = |call: &Call| call.called < now && now < call.decided();
    let is_blocked = |call: &Call| {
        history.calls.iter().any(|other| {
            // A nested function keeps its turn after an early release.
            let has_released = other.released < now && !history.is_reentrant(other);
            let holds = other.runs_at(now) && !has_released;
            // A reader also waits behind a queued writer.
            let may_be_ahead = is_waiting(other) && (other.is_list() || call.is_reader());
            let is_nested = other.place.manager == call.place.manager
                && history.callers(call).any(|outer| outer.is(other));
            let can_share = is_nested || (call.is_reader() && other.is_reader());
            (holds || may_be_ahead) && !can_share && !other.is(call) && other.has_key_of(call)
        })
    };
    let mut waiting = history.calls.iter().filter(|call| is_waiting(call));
    waiting.clone().any(|call| call.place.under.is_some()) && waiting.all(is_blocked)
}

fn check_wait(history: &History, verdict: &mut Verdict, call: &Call) {
    if call.lock.mode == Mode::Queue && call.lock.wait.is_none() {
        return;
    }
    let decided = call.decided().ms;
    let slack = if history.was_disturbed(call, decided) {
        REQUEST_VALIDITY + RELEASE_TIMEOUT
    } else {
        TICK
    };
    verdict.require(
        WAIT,
        call,
        decided <= call.called.ms + call.lock.wait.unwrap_or(0) + slack,
    );
}

fn check_limits(history: &History, verdict: &mut Verdict, call: &Call) {
    if !history.has_own_lock(call) || call.released != NEVER {
        return;
    }
    // A guard can't stop its body, so it only stops being held.
    let ends_within = |limit| {
        call.ended.ms <= call.started.ms + limit + TICK || (call.is_guard() && !call.is_held_at_end)
    };
    if let Some(limit) = call.lock.max_hold {
        verdict.require(MAX_HOLD, call, ends_within(limit));
    }
    if call.lock.is_unrenewed && !call.lock.continues {
        verdict.require(UNRENEWED, call, ends_within(call.lock.lease));
    }
}

fn check_return(history: &History, verdict: &mut Verdict, call: &Call) {
    if matches!(call.outcome, Outcome::Dropped | Outcome::Panicked) {
        return;
    }
    let ended = call.ended.ms;
    let took = call.returned.ms - ended;
    let is_at_limit = call.failed_with(Error::HoldCapReached) && !history.is_reentrant(call);
    let has_expired = is_at_limit && !call.is_at_max_hold(ended);
    let is_prompt = call.lock.in_background
        || call.is_lost()
        || has_expired
        || !history.was_disturbed(call, call.returned.ms);
    verdict.require(
        RETURNS,
        call,
        took <= TICK + if is_prompt { 0 } else { RELEASE_TIMEOUT },
    );

    // Only a slow backend shows whether the call has waited.
    let is_locked = call.is_held_at_end || (is_at_limit && !history.may_have_expired(call, ended));
    if is_locked
        && !is_lost_at_end(history, call)
        && !is_prompt
        && history.has_own_lock(call)
        && let [outage] = &history.outages[..]
        && let Fault::Slow(delay) = outage.fault
        && outage.started.ms < ended
        && ended + delay < outage.healed.ms.min(history.cancels_from(call))
    {
        verdict.require(AWAITS_RELEASE, call, took >= delay);
    }
}
