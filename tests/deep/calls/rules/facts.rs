//! The questions about a history that several rules ask.

use std::iter::successors;

use crate::history::{At, Body, Call, Error, History, NEVER, Outcome, Place, Shutdown};
use crate::program::Form;

/// tokio rounds each timer up to a millisecond, and one event can pass through a few timers.
pub(super) const TICK: u64 = 3;
/// `release_timeout` in `settings.md`.
pub(super) const RELEASE_TIMEOUT: u64 = 1_000;
/// `heartbeat` in `settings.md`.
pub(super) const HEARTBEAT: u64 = 500;
/// "A dead waiter" in `settings.md`: for how long a ticket can count as alive.
pub(super) const PRESENCE: u64 = 2_500;
/// "An acquire request's validity" in `settings.md`, which is how long a fault can linger.
pub(super) const REQUEST_VALIDITY: u64 = 5_000;
/// At this delay, each reply arrives well within the timeouts of the shortest lease.
pub(super) const HARMLESS_DELAY: u64 = 50;

impl Call {
    pub(super) fn is(&self, other: &Call) -> bool {
        self.index == other.index
    }

    pub(super) fn has_key(&self, key: char) -> bool {
        self.lock.keys.contains(&key)
    }

    pub(super) fn has_key_of(&self, other: &Call) -> bool {
        other.lock.keys.iter().any(|key| self.has_key(*key))
    }

    pub(super) fn has_once(&self) -> bool {
        self.lock.once.is_some()
    }

    pub(super) fn is_guard(&self) -> bool {
        self.lock.form == Form::Guard
    }

    pub(super) fn is_list(&self) -> bool {
        self.lock.keys.len() > 1
    }

    pub(super) fn is_reader(&self) -> bool {
        self.lock.is_shared && !self.lock.has_permits()
    }

    pub(super) fn has_run(&self) -> bool {
        self.body != Body::NotRun
    }

    pub(super) fn has_finished(&self) -> bool {
        matches!(self.body, Body::Ok | Body::Err)
    }

    pub(super) fn runs_at(&self, at: At) -> bool {
        self.started <= at && at < self.ended
    }

    /// When the call stopped waiting, with or without its lock.
    pub(super) fn decided(&self) -> At {
        self.started.min(self.returned)
    }

    /// When the call gave up its lock, or its place in the queue.
    pub(super) fn left(&self) -> At {
        self.released.min(self.ended).min(self.returned)
    }

    pub(super) fn failed_with(&self, error: Error) -> bool {
        self.outcome == Outcome::Failed(error)
    }

    pub(super) fn is_lost(&self) -> bool {
        matches!(self.outcome, Outcome::Failed(Error::Lost(_)))
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.is_lost() || self.failed_with(Error::HoldCapReached)
    }

    pub(super) fn token(&self, key: char) -> Option<u64> {
        let found = self.tokens.iter().find(|(own, _)| *own == key);
        found.map(|(_, token)| *token)
    }

    pub(super) fn is_at_max_hold(&self, ms: u64) -> bool {
        self.lock
            .max_hold
            .is_some_and(|limit| ms >= self.started.ms + limit)
    }
}

impl Shutdown {
    /// When the drain ends, so that new calls are refused.
    pub(super) fn refuses_from(&self) -> u64 {
        self.drained.ms.min(self.requested.ms + self.budget / 4)
    }

    /// "One second before the end, or after 80% of a budget below 5 s."
    pub(super) fn cancels_from(&self) -> u64 {
        let end = self.requested.ms + self.budget;
        end - (end - self.refuses_from()).div_ceil(5).min(1_000)
    }
}

impl History {
    pub(super) fn runs(&self) -> impl Iterator<Item = &Call> {
        self.calls.iter().filter(|call| call.has_run())
    }

    /// The calls with `once` for this key.
    pub(super) fn attempts(&self, key: char) -> impl Iterator<Item = &Call> {
        self.calls
            .iter()
            .filter(move |call| call.has_once() && call.has_key(key))
    }

    /// The functions around a call in its own task, from the innermost one.
    pub(super) fn callers(&self, call: &Call) -> impl Iterator<Item = &Call> + use<'_> {
        successors(call.place.caller, |index| self.calls[*index].place.caller)
            .map(|index| &self.calls[index])
    }

    /// Like [`callers`](Self::callers), but also across tasks with `scope`.
    pub(super) fn enclosing(&self, place: Place) -> impl Iterator<Item = &Call> {
        successors(place.part_of, |index| self.calls[*index].place.part_of)
            .map(|index| &self.calls[index])
    }

    /// The call that has acquired the lock under which `call` runs.
    pub(super) fn holder<'a>(&'a self, call: &'a Call, key: char) -> &'a Call {
        let sharers = self
            .callers(call)
            .filter(|outer| outer.token(key) == call.token(key));
        sharers.last().unwrap_or(call)
    }

    pub(super) fn has_own_lock(&self, call: &Call) -> bool {
        call.lock
            .keys
            .iter()
            .any(|key| self.holder(call, *key).is(call))
    }

    pub(super) fn is_reentrant(&self, call: &Call) -> bool {
        self.callers(call)
            .any(|outer| outer.place.manager == call.place.manager && outer.has_key_of(call))
    }

    /// Whether any fault has touched the call's manager between the call and `until`.
    pub(super) fn was_disturbed(&self, call: &Call, until: u64) -> bool {
        self.outages.iter().any(|outage| {
            outage.manager == call.place.manager
                && outage.started.ms <= until
                && call.called.ms <= outage.healed.ms + REQUEST_VALIDITY
        })
    }

    /// Whether the backend has lost one of the call's keys between the call and `until`.
    pub(super) fn was_forgotten(&self, call: &Call, until: u64) -> bool {
        self.forgotten
            .iter()
            .any(|(key, at)| call.has_key(*key) && (call.called.ms..=until).contains(&at.ms))
    }

    pub(super) fn shutdown_of(&self, call: &Call) -> Option<&Shutdown> {
        self.shutdown
            .as_ref()
            .filter(|shutdown| shutdown.manager == call.place.manager)
    }

    /// When a shutdown cancels the functions of the call's manager.
    pub(super) fn cancels_from(&self, call: &Call) -> u64 {
        self.shutdown_of(call)
            .map_or(NEVER.ms, Shutdown::cancels_from)
    }
}
