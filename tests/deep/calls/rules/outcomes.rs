//! What a call returns is true, and each of its errors has a cause.

use super::exceptions::{LATE_RENEWAL, LIST_GIVES_UP, MISSED_TURN, REJOINS_LATE};
use super::facts::{HEARTBEAT, TICK};
use super::{Verdict, rules};
use crate::history::{Body, Call, Error, History, Outcome};
use crate::program::Mode;

rules! {
    TRUE_OUTCOME: "a call's outcome says what its function did",
        "guide/cancellation.md" says "| What happens | The function | The call |";
    NO_PANIC: "a call only panics if its function does",
        "guide/cancellation.md" says "| The function panics | Unwinds | Panics |";
    CAUSE: "an error has the cause that it names",
        "guarantees.md" says "the function doesn't run, and the error says why";
    WHOLE_WAIT: "a call only times out after its `wait`",
        "settings.md" says "How long a call waits in the queue";
    INNER: "`is_inner` says whether a function around the call had started",
        "../error/mod.rs" says "after the locked function that made it had started";
}

pub(super) fn check(history: &History, verdict: &mut Verdict) {
    verdict.require(NO_PANIC, None, history.panics == 0);
    for call in &history.calls {
        verdict.require(TRUE_OUTCOME, call, is_outcome_true(history, call));
        if call.outcome == Outcome::Skipped {
            let holds = is_contended(history, call)
                || verdict.excuse(LATE_RENEWAL, may_be_renewed_late(history, call));
            verdict.require(CAUSE, call, holds);
        }
        let Outcome::Failed(error) = call.outcome else {
            continue;
        };
        let holds = has_cause(history, call, error)
            || (error == Error::Backend
                && verdict.excuse(REJOINS_LATE, may_rejoin_late(history, call)))
            || (error == Error::WaitTimedOut
                && verdict.excuse(MISSED_TURN, may_have_missed_turn(history, call)))
            || (matches!(error, Error::Busy | Error::WaitTimedOut)
                && verdict.excuse(LATE_RENEWAL, may_be_renewed_late(history, call)));
        verdict.require(CAUSE, call, holds);
        if let (Error::WaitTimedOut, Some(wait)) = (error, call.lock.wait) {
            let rest = (call.called.ms + wait).saturating_sub(call.returned.ms);
            let holds = rest == 0 || verdict.excuse(LIST_GIVES_UP, call.is_list() && rest <= 20);
            verdict.require(WHOLE_WAIT, call, holds);
        }
        if let Error::Busy | Error::WaitTimedOut | Error::Backend | Error::ShuttingDown = error {
            let is_inside = history.is_inside_function(call, call.returned);
            // In a handler, a function with `once` that has finished counts too.
            if is_inside || call.place.handler.is_none() {
                verdict.require(INNER, call, call.is_error_inner == is_inside);
            }
        }
    }
}

fn is_outcome_true(history: &History, call: &Call) -> bool {
    match call.outcome {
        Outcome::Ok => call.body == Body::Ok,
        Outcome::Err => call.body == Body::Err,
        Outcome::Replayed(index) => {
            let first = &history.calls[index];
            call.has_once() && !call.has_run() && first.body == Body::Ok && first.has_key_of(call)
        }
        Outcome::Failed(_) if call.is_cut_off() => !call.has_finished(),
        Outcome::Failed(_) | Outcome::Skipped => !call.has_run(),
        Outcome::Dropped | Outcome::Panicked => true,
        Outcome::Pending => false,
    }
}

fn has_cause(history: &History, call: &Call, error: Error) -> bool {
    let now = call.returned.ms;
    let mut holders = history
        .callers(call)
        .chain([call])
        .filter(|other| other.has_key_of(call));
    match error {
        Error::Busy => call.lock.mode != Mode::Queue && is_contended(history, call),
        // After a loss of data nobody hands the lock on, so a waiter needs its next heartbeat.
        Error::WaitTimedOut => {
            call.lock.wait.is_some()
                && (is_contended(history, call)
                    || history.was_disturbed(call, now)
                    || history.was_forgotten(call, now))
        }
        Error::Backend => history.was_disturbed(call, now),
        Error::HoldCapReached => holders.any(|holder| history.may_be_at_limit(holder, now)),
        Error::Lost(_) => holders.any(|holder| history.may_have_lost(holder, now)),
        Error::CannotNest => history.is_reentrant(call),
        // `marks.rs` and `shutdown.rs` say more about these two.
        Error::Interrupted => call.lock.refuses,
        Error::ShuttingDown => history.shutdown.is_some(),
    }
}

/// Whether another call can have held or awaited one of the keys when this one gave up.
fn is_contended(history: &History, call: &Call) -> bool {
    let now = call.returned.ms;
    // A list releases its other keys before it returns, and a fault delays the backend's answer.
    let is_delayed = call.is_list() || history.was_disturbed(call, now);
    let refused = if is_delayed { call.called.ms } else { now };
    history.calls.iter().any(|other| {
        let kept_until = other.decided().ms + other.lock.min_hold.unwrap_or(0);
        let has_left = other.returned.ms.max(kept_until) + TICK < refused;
        !other.is(call)
            && other.has_key_of(call)
            && other.called < call.returned
            && (!has_left || history.was_disturbed(other, now))
    })
}

/// Whether the key became free within the last heartbeat, in a way that sends the call no message.
fn may_have_missed_turn(history: &History, call: &Call) -> bool {
    let is_recent = |ms: u64| (ms..=ms + HEARTBEAT + TICK).contains(&call.returned.ms);
    let has_result = history
        .attempts(call.lock.keys[0])
        .any(|other| other.body == Body::Ok && other.ended < call.returned);
    let mut others = history
        .calls
        .iter()
        .filter(|other| !other.is(call) && other.has_key_of(call));
    others.any(|other| {
        // A manager that has shut down can't hand its lock on at the end of `min_hold`.
        let has_expired = shuts_down_within_min_hold(history, other)
            && other
                .lock
                .min_hold
                .is_some_and(|time| is_recent(other.started.ms + time));
        // The message about a result can go to a waiter that gives up in that instant.
        let has_given_up =
            call.has_once() && other.has_once() && !other.has_run() && is_recent(other.returned.ms);
        has_expired || (has_given_up && has_result)
    })
}

/// Whether the `wait` of a handler's call has ended together with the drain.
fn may_rejoin_late(history: &History, call: &Call) -> bool {
    let is_now = |ms: u64| (ms..=ms + TICK).contains(&call.returned.ms);
    call.place.handler.is_some()
        && call
            .lock
            .wait
            .is_some_and(|wait| is_now(call.called.ms + wait))
        && history
            .shutdown_of(call)
            .is_some_and(|shutdown| is_now(shutdown.refuses_from()))
}

/// Whether a manager has left one of the keys to its `min_hold` within the last lease, and shut down.
fn may_be_renewed_late(history: &History, call: &Call) -> bool {
    history.runs().any(|other| {
        let noticed = other.ended.ms + other.lock.lease + HEARTBEAT + TICK;
        other.has_key_of(call)
            && shuts_down_within_min_hold(history, other)
            && (other.ended.ms..=noticed).contains(&call.returned.ms)
    })
}

/// Whether the call's body and its manager's drain have both ended within its `min_hold`.
fn shuts_down_within_min_hold(history: &History, call: &Call) -> bool {
    let (Some(shutdown), Some(time)) = (history.shutdown_of(call), call.lock.min_hold) else {
        return false;
    };
    call.has_run() && call.left().ms.max(shutdown.refuses_from()) <= call.started.ms + time + TICK
}
