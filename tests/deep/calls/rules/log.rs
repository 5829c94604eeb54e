//! Each documented line appears, and each line about a function is true.

use tracing::Level;

use super::exceptions::UNLOGGED_MARK;
use super::facts::TICK;
use super::{Verdict, rules};
use crate::history::{Body, Call, Error, History, Line};
use crate::program::Form;

rules! {
    LOSS: "a lost lock is logged",
        "monitoring.md" says "Lost and stuck locks";
    LIMIT: "a function that reaches its limit is logged",
        "monitoring.md" says "a function that reached its `max_hold`, or its lease";
    DROP: "a dropped function is logged",
        "monitoring.md" says "A function without `once` that [its caller has dropped]";
    MARK: "an attempt that leaves a mark is logged",
        "monitoring.md" says "every attempt that leaves a mark";
    AFTER_MARK: "a call that finds a mark is logged",
        "monitoring.md" says "a call that runs again or is refused after such an attempt";
    TRUE_LINE: "a line only appears after the event that it reports",
        "monitoring.md" says "The main log events are";
}

const LOST: &str = "lock lost";
const AT_LIMIT: &str = "maximum hold time, which cancels its function";
const DROPPED: &str = "locked function was dropped";
const CANCELLED: &str = "cancelled before it finished";
const STAYS_MARKED: &str = "stays marked";
const RUNS_AGAIN: &str = "running the function again";
const REFUSED: &str = "call refused";

pub(super) fn check(history: &History, verdict: &mut Verdict) {
    for call in history.calls.iter().filter(|call| !call.is_guard()) {
        check_warnings(history, verdict, call);
        check_drop(history, verdict, call);
    }
    for line in history.lines.iter().filter(|line| line.key.is_some()) {
        let mut subjects = history.calls.iter().filter(|call| is_about(line, call));
        let first = subjects.clone().next();
        verdict.require(
            TRUE_LINE,
            first,
            subjects.any(|call| is_true_of(history, line, call)),
        );
    }
}

fn check_warnings(history: &History, verdict: &mut Verdict, call: &Call) {
    let warnings = || {
        history.lines.iter().filter(|line| {
            line.level == Level::WARN
                && is_about(line, call)
                && line.at.ms <= call.returned.ms + TICK
        })
    };
    let is_logged = |phrase| warnings().any(|line| line.text.contains(phrase));
    if call.body == Body::Stopped && !history.is_reentrant(call) {
        if call.is_lost() {
            verdict.require(LOSS, call, is_logged(LOST));
        } else if call.failed_with(Error::HoldCapReached) {
            verdict.require(LIMIT, call, is_logged(AT_LIMIT));
        }
    }
    if call.found_mark {
        verdict.require(AFTER_MARK, call, is_logged(RUNS_AGAIN));
    } else if call.failed_with(Error::Interrupted) {
        verdict.require(AFTER_MARK, call, is_logged(REFUSED));
    }
    if call.has_once() && history.why_marked(call).is_some() {
        let is_race = matches!(call.body, Body::Dropped | Body::Err | Body::Panicked)
            && history.may_be_at_limit(call, call.ended.ms);
        let holds =
            warnings().any(|line| line.at > call.started) || verdict.excuse(UNLOGGED_MARK, is_race);
        verdict.require(MARK, call, holds);
    }
}

fn check_drop(history: &History, verdict: &mut Verdict, call: &Call) {
    // An annotated function only logs this once a minute, and an outer function's line covers the
    // functions that end with it.
    let is_outermost = history
        .callers(call)
        .all(|outer| outer.has_finished() || outer.ended.ms > call.ended.ms);
    let has_own_line = call.lock.form == Form::Run && !call.has_once() && is_outermost;
    if call.body == Body::Dropped && call.is_held_at_end && has_own_line {
        let is_logged = history
            .lines
            .iter()
            .any(|line| line.call == Some(call.index) && line.text.contains(DROPPED));
        verdict.require(DROP, call, is_logged);
    }
}

/// A lease can run out between a function's end and its release. Only the log shows that.
pub(super) fn is_lost_at_end(history: &History, call: &Call) -> bool {
    history.lines.iter().any(|line| {
        line.at.ms == call.ended.ms && is_about(line, call) && line.text.starts_with(LOST)
    })
}

fn is_about(line: &Line, call: &Call) -> bool {
    call.called < line.at
        && line.key.is_some_and(|key| call.has_key(key))
        && line.call.is_none_or(|index| index == call.index)
}

fn is_true_of(history: &History, line: &Line, call: &Call) -> bool {
    let now = line.at.ms;
    let ends_now = call.ended.ms == now;
    match &line.text {
        text if text.contains(AT_LIMIT) => ends_now && history.may_be_at_limit(call, now),
        text if text.contains(DROPPED) => {
            ends_now && call.body == Body::Dropped && !call.has_once()
        }
        text if text.contains(CANCELLED) => ends_now && !call.has_finished(),
        text if text.contains(STAYS_MARKED) => {
            ends_now && call.has_once() && history.may_be_marked(call)
        }
        text if text.contains(RUNS_AGAIN) => call.started.ms == now && call.found_mark,
        text if text.starts_with(LOST) => {
            // A release that is sent during a fault can arrive after it, and find the lock gone.
            let is_released_late = call.left().ms <= now && history.may_release_late(call, now);
            is_released_late
                || history.may_have_lost(call, now)
                || history.may_have_expired(call, now)
        }
        _ => true,
    }
}
