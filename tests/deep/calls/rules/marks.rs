//! Which attempts leave a mark, and what later calls make of it.

use super::exceptions::{KEPT_FOR_WAITERS, LATE_RELEASE};
use super::facts::{PRESENCE, TICK};
use super::{Statement, Verdict, rules};
use crate::history::{At, Body, Call, Error, History};
use crate::program::ONCE_KEYS;

rules! {
    UNFINISHED: "a function that didn't finish leaves a mark",
        "attribute.md" says "Its function started and didn't finish";
    EFFECT: "an `Err` after an effect leaves a mark",
        "attribute.md" says "It returned `Err` after [`start_effect`]";
    INNER_EFFECT: "an `Err` after an inner function's effect leaves a mark",
        "attribute.md" says "both keys get a mark";
    INNER_CALL: "an `Err` after an interrupted inner call leaves a mark",
        "attribute.md" says "It returned `Err` after an inner call";
    CAUSE: "a mark has a cause, and ends with a success or its TTL",
        "attribute.md" says "Any other `Err` says that a retry is safe";
    REFUSAL: "a call that finds a mark is refused if and only if it has \"refuse\"",
        "attribute.md" says "while the mark is there";
}

/// Somebody has learned whether a key is marked, at some moment between `from` and `to`.
pub(super) struct Sighting {
    pub(super) from: At,
    pub(super) to: At,
    pub(super) has_mark: bool,
}

pub(super) fn check(history: &History, verdict: &mut Verdict) {
    for key in ONCE_KEYS {
        for call in history.attempts(key) {
            if call.found_mark || call.failed_with(Error::Interrupted) {
                verdict.require(REFUSAL, call, call.lock.refuses != call.has_run());
            }
        }
        for sighting in history.sightings(key) {
            for attempt in history.attempts(key) {
                if history.mark_must_last(attempt, &sighting)
                    && let Some(rule) = history.why_marked(attempt)
                {
                    verdict.require(rule, attempt, sighting.has_mark);
                }
            }
            if sighting.has_mark {
                check_cause(history, verdict, key, &sighting);
            }
        }
    }
}

fn check_cause(history: &History, verdict: &mut Verdict, key: char, sighting: &Sighting) {
    let causes = || {
        history.attempts(key).filter(|attempt| {
            attempt.ended < sighting.to
                && !history.has_success_after(attempt, sighting.from)
                && history.may_be_marked(attempt)
        })
    };
    let is_within_ttl =
        |attempt: &Call| sighting.from.ms <= attempt.started.ms + attempt.lock.once.unwrap() + TICK;
    let is_kept_for_waiters = |attempt: &Call| {
        let released = history.released_by(attempt);
        let may_wait = |other: &Call| {
            let has_left = other.decided().ms + TICK < attempt.ended.ms
                && !history.was_disturbed(other, released);
            !other.is(attempt) && other.has_key(key) && other.called.ms <= released && !has_left
        };
        sighting.from.ms <= released + PRESENCE && history.calls.iter().any(may_wait)
    };
    let may_be_unreleased = |attempt: &Call| {
        let until = sighting.to.ms;
        let is_late = if attempt.body == Body::Ok {
            history.may_store_late(attempt, until)
        } else {
            history.may_release_late(attempt, until)
        };
        is_late || history.may_have_missed_lease(attempt, until)
    };
    let holds = causes().any(is_within_ttl)
        || verdict.excuse(KEPT_FOR_WAITERS, causes().any(is_kept_for_waiters))
        || verdict.excuse(LATE_RELEASE, history.attempts(key).any(may_be_unreleased));
    verdict.require(CAUSE, history.attempts(key).next(), holds);
}

impl History {
    /// Each call that ran or was refused has seen the key, and so has the inspection at the end.
    pub(super) fn sightings(&self, key: char) -> Vec<Sighting> {
        let mut sightings = Vec::new();
        for call in self.attempts(key) {
            if call.has_run() || call.failed_with(Error::Interrupted) {
                let to = call.decided();
                let from = if call.has_run() { to } else { call.called };
                let has_mark = call.found_mark || !call.has_run();
                sightings.push(Sighting { from, to, has_mark });
            }
        }
        if !self.end.stored.contains(&key) {
            sightings.push(Sighting {
                from: self.end.at,
                to: self.end.at,
                has_mark: self.end.marked.contains(&key),
            });
        }
        sightings
    }

    /// The earliest end of an attempt's mark. After a lost reply, its lock is older than its start.
    pub(super) fn mark_may_expire(&self, attempt: &Call) -> u64 {
        let locked = if self.was_disturbed(attempt, attempt.started.ms) {
            attempt.called
        } else {
            attempt.started
        };
        (locked.ms + attempt.lock.once.unwrap()).saturating_sub(TICK)
    }

    /// If the attempt has left a mark, whether the sighting must still find it.
    pub(super) fn mark_must_last(&self, attempt: &Call, sighting: &Sighting) -> bool {
        attempt.ended < sighting.from
            && sighting.to.ms < self.mark_may_expire(attempt)
            && !self.has_success_after(attempt, sighting.to)
    }

    fn has_success_after(&self, attempt: &Call, until: At) -> bool {
        self.attempts(attempt.lock.keys[0]).any(|other| {
            other.body == Body::Ok && attempt.started < other.started && other.ended < until
        })
    }

    /// The rule by which this attempt leaves a mark, if it does.
    pub(super) fn why_marked(&self, attempt: &Call) -> Option<Statement> {
        let any_call = |test: fn(&Self, &Call, &Call) -> bool| {
            self.calls.iter().any(|inner| test(self, inner, attempt))
        };
        match attempt.body {
            Body::Panicked | Body::Stopped | Body::Dropped => Some(UNFINISHED),
            Body::Err if self.has_effect(attempt, attempt.ended) => Some(EFFECT),
            Body::Err if any_call(Self::passes_effect_on) => Some(INNER_EFFECT),
            Body::Err if any_call(Self::was_interrupted_inside) => Some(INNER_CALL),
            Body::Err | Body::Ok | Body::NotRun | Body::Running => None,
        }
    }

    /// If an inner call is dropped just as its lock ends, we can't see which came first.
    pub(super) fn may_be_marked(&self, attempt: &Call) -> bool {
        let may_have_stopped = |inner: &Call| {
            inner.body == Body::Dropped
                && !inner.is_held_at_end
                && !inner.is_guard()
                && self.is_part_of(inner, attempt, inner.ended)
        };
        self.why_marked(attempt).is_some()
            || (attempt.body == Body::Err && self.runs().any(may_have_stopped))
    }

    /// "The effect belongs to the innermost running function that has a mark."
    fn has_effect(&self, attempt: &Call, at: At) -> bool {
        self.effects.iter().any(|effect| {
            let owner = self
                .enclosing(effect.place)
                .find(|call| call.has_once() && call.runs_at(effect.started));
            owner.is_some_and(|owner| owner.is(attempt))
                && effect.started < at
                && at.min(attempt.ended) < effect.taken_back
        })
    }

    fn passes_effect_on(&self, inner: &Call, outer: &Call) -> bool {
        let has_succeeded = inner.body == Body::Ok && inner.ended < outer.ended;
        !inner.lock.refuses
            && !has_succeeded
            && self.has_effect(inner, outer.ended)
            && self.enclosing(inner.place).any(|call| call.is(outer))
    }

    fn was_interrupted_inside(&self, inner: &Call, outer: &Call) -> bool {
        let is_unfinished = matches!(inner.body, Body::Dropped | Body::Panicked);
        let can_be_stopped = !inner.is_guard()
            && !inner.lock.continues
            && self
                .callers(inner)
                .chain([inner])
                .all(|call| call.released > inner.ended);
        let was_due_to_stop =
            inner.body == Body::Dropped && inner.is_dropped_late && can_be_stopped;
        let at = if inner.body == Body::Stopped
            || was_due_to_stop
            || (inner.has_once() && is_unfinished)
        {
            inner.ended
        } else if inner.is_cut_off() || inner.failed_with(Error::ShuttingDown) {
            inner.returned
        } else {
            return false;
        };
        self.is_part_of(inner, outer, at)
    }

    /// A task only counts while the function that has spawned it runs.
    fn is_part_of(&self, inner: &Call, outer: &Call, at: At) -> bool {
        self.enclosing(inner.place)
            .take_while(|call| call.runs_at(at))
            .any(|call| call.is(outer))
    }
}
