//! What follows a success of a function with `once`.

use super::exceptions::LATE_RESULT;
use super::facts::TICK;
use super::{Verdict, rules};
use crate::history::{Body, Call, Error, History, Outcome};

rules! {
    ONCE: "a success isn't repeated or refused within its TTL",
        "guarantees.md" says "doesn't run again for that key until its result expires";
    STORED: "a success is stored",
        "guide/once.md" says "the call stores the value and releases the lock, in one step";
    WAITERS: "a call that waits for a success gets its value",
        "attribute.md" says "get it even if the function takes longer than `once`";
    EXPIRY: "a result ends with its TTL",
        "guide/once.md" says "keeps the value until 24 hours after the first call got the lock";
}

pub(super) fn check(history: &History, verdict: &mut Verdict) {
    for success in history.runs().filter(|call| call.body == Body::Ok) {
        let Some(ttl) = success.lock.once else {
            continue;
        };
        let key = success.lock.keys[0];
        let expires = success.started.ms + ttl;
        for later in history
            .attempts(key)
            .filter(|call| call.decided() > success.ended)
        {
            check_later_call(history, verdict, success, later, expires);
        }
        if history.end.at.ms < expires {
            // The manager keeps trying through any outage, unless it has shut down.
            let gave_up = history.may_abandon_release(success) && history.end.marked.contains(&key);
            let holds = history.end.stored.contains(&key) || verdict.excuse(LATE_RESULT, gave_up);
            verdict.require(STORED, success, holds);
        }
    }
}

fn check_later_call(
    history: &History,
    verdict: &mut Verdict,
    success: &Call,
    later: &Call,
    expires: u64,
) {
    let decided = later.decided().ms;
    let is_healthy = !history.was_disturbed(success, decided)
        && !history.was_disturbed(later, decided)
        && history.cancels_from(success) > decided;
    // A refused call returns after its release, so it may have had the lock before the success.
    let is_refused = later.failed_with(Error::Interrupted) && success.ended < later.called;
    if decided + TICK < expires {
        let may_be_late = history.may_store_late(success, decided);
        let is_told = is_refused || later.found_mark || history.mark_may_expire(success) <= decided;
        let is_elsewhere = later.place.manager != success.place.manager;
        let holds = !(later.has_run() || is_refused)
            || verdict.excuse(LATE_RESULT, may_be_late && is_told && is_elsewhere);
        verdict.require(ONCE, later, holds);
    } else if is_healthy && later.called.ms + TICK < success.ended.ms {
        verdict.require(WAITERS, later, !later.has_run());
    }
    if is_healthy && later.called.ms > expires.max(success.ended.ms) + TICK {
        verdict.require(
            EXPIRY,
            later,
            later.outcome != Outcome::Replayed(success.index),
        );
    }
}
