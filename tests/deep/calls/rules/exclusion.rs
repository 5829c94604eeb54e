//! Who may hold a key together, and in which order.

use super::exceptions::{CONTINUES, ENDED_GUARD, LAPSED_LEASE, LOST_DATA, RELEASED_EARLY};
use super::facts::TICK;
use super::{Verdict, rules};
use crate::history::{Call, History};
use crate::program::PERMITS;

rules! {
    EXCLUSION: "holders of a key don't overlap",
        "guarantees.md" says "One call runs per key at a time";
    PERMITS_LIMIT: "a key has no more holders than permits",
        "guarantees.md" says "admit up to `permits` calls";
    REENTRY: "a nested call shares its caller's lock",
        "guarantees.md" says "the inner one shares the lock and its token";
    TURNS: "nested calls take turns",
        "guarantees.md" says "run one at a time unless they are readers";
    FENCING: "fencing tokens grow",
        "guarantees.md" says "is greater than all earlier ones for that key";
    MIN_HOLD: "a key stays locked for `min_hold`",
        "guarantees.md" says "The key stays locked for this long from the function's start";
}

pub(super) fn check(history: &History, verdict: &mut Verdict) {
    for call in history.runs() {
        for &key in &call.lock.keys {
            check_reentry(history, verdict, call, key);
            let mut sharers = Vec::new();
            for earlier in history
                .runs()
                .filter(|other| other.has_key(key) && other.started < call.started)
            {
                let pair = Pair {
                    history,
                    earlier,
                    later: call,
                    key,
                };
                pair.check(verdict);
                if earlier.runs_at(call.started) && pair.are_both_holders() {
                    sharers.push(pair);
                }
            }
            if call.lock.has_permits() {
                if sharers.len() >= PERMITS as usize {
                    sharers.retain(|pair| !pair.excuse_overlap(verdict));
                }
                verdict.require(PERMITS_LIMIT, call, sharers.len() < PERMITS as usize);
            }
        }
    }
}

fn check_reentry(history: &History, verdict: &mut Verdict, call: &Call, key: char) {
    let has_key = |outer: &&Call| outer.has_key(key) && outer.place.manager == call.place.manager;
    if let Some(outer) = history.callers(call).find(has_key)
        && call.holders_at_start.contains(&outer.index)
        && !call.is_guard()
    {
        verdict.require(REENTRY, call, outer.token(key) == call.token(key));
    }
}

/// Two bodies with the same key, in the order of their start.
struct Pair<'a> {
    history: &'a History,
    earlier: &'a Call,
    later: &'a Call,
    key: char,
}

impl Pair<'_> {
    fn check(&self, verdict: &mut Verdict) {
        let Self {
            history,
            earlier,
            later,
            key,
        } = *self;
        let [first, second] = self.holders();
        let is_apart = earlier.ended < later.started;
        if first.is(second) {
            if !history.callers(later).any(|outer| outer.is(earlier)) {
                verdict.require(
                    TURNS,
                    later,
                    is_apart || (earlier.is_reader() && later.is_reader()),
                );
            }
            return;
        }
        if first.lock.is_shared && second.lock.is_shared {
            return;
        }
        let holds = is_apart || self.excuse_overlap(verdict);
        verdict.require(EXCLUSION, later, holds);
        if self.are_both_holders() {
            // A list can start with a key that the backend has lost, and given to others, meanwhile.
            let grows = earlier.token(key) < later.token(key)
                || verdict.excuse(LOST_DATA, self.may_be_unaware_of_loss(later));
            verdict.require(FENCING, later, grows);
            if let Some(time) = earlier.lock.min_hold
                && !history.may_have_lost(earlier, earlier.ended.min(later.started).ms)
            {
                let ended = earlier.ended.ms;
                let has_lapsed = history.may_release_late(earlier, later.started.ms)
                    || (earlier.is_guard() && earlier.is_at_max_hold(ended));
                let holds = later.started.ms + TICK >= earlier.started.ms + time
                    || verdict.excuse(
                        LOST_DATA,
                        self.losses(earlier).next().is_some() || self.may_be_unaware_of_loss(later),
                    )
                    || verdict.excuse(LAPSED_LEASE, has_lapsed);
                verdict.require(MIN_HOLD, earlier, holds);
            }
        }
    }

    fn holders(&self) -> [&Call; 2] {
        [self.earlier, self.later].map(|call| self.history.holder(call, self.key))
    }

    fn are_both_holders(&self) -> bool {
        let [first, second] = self.holders();
        first.is(self.earlier) && second.is(self.later)
    }

    fn excuse_overlap(&self, verdict: &mut Verdict) -> bool {
        let [first, _] = self.holders();
        // Code that can't be stopped must at least be able to find out that its lock has ended.
        let is_told = !self.later.holders_at_start.contains(&self.earlier.index);
        let now = self.later.started.ms;
        let has_ended = is_told
            && (self.history.may_have_lost(first, now) || self.history.may_be_at_limit(first, now));
        let is_unaware = |holder| self.may_be_unaware_of_loss(holder);
        verdict.excuse(ENDED_GUARD, has_ended && self.earlier.is_guard())
            || verdict.excuse(
                RELEASED_EARLY,
                is_told && first.released < self.later.started,
            )
            || verdict.excuse(CONTINUES, has_ended && self.earlier.lock.continues)
            || verdict.excuse(LOST_DATA, self.holders().into_iter().any(is_unaware))
    }

    /// When the backend has lost this holder's lock of the key, up to the later body's start.
    fn losses(&self, holder: &Call) -> impl Iterator<Item = u64> {
        let held = self.history.locked_from(holder)..=self.later.started.ms;
        self.history
            .forgotten
            .iter()
            .filter(move |(key, at)| *key == self.key && held.contains(&at.ms))
            .map(|(_, at)| at.ms)
    }

    /// A holder notices a loss "within a third of the lease", or at its deadline without renewals.
    fn may_be_unaware_of_loss(&self, holder: &Call) -> bool {
        let now = self.later.started.ms;
        let notices_within = if holder.lock.is_unrenewed || self.history.was_disturbed(holder, now)
        {
            holder.lock.lease
        } else {
            holder.lock.lease / 3
        };
        self.losses(holder)
            .any(|lost| now <= lost + notices_within + TICK)
    }
}
