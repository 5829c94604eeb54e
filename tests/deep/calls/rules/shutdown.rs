//! Which work a shutdown and `RunToEnd` let finish, and which they refuse or cancel.

use std::iter::successors;

use super::facts::TICK;
use super::{Verdict, rules};
use crate::history::{At, Call, Error, History, NEVER, Shutdown};

rules! {
    BUDGET: "a shutdown keeps its budget",
        "guide/cancellation.md" says "the longest time that the shutdown may take";
    DRAIN: "no call is refused before the drain has ended",
        "guide/cancellation.md" says "requests go on as usual";
    NO_NEW_WORK: "no new work starts after the drain",
        "guide/cancellation.md" says "only started handlers go on";
    INNER_LOCKS: "a running function gets its inner locks during a shutdown",
        "../manager/mod.rs" says "can still acquire the other locks that it needs";
    LATER_LOCKS: "a started handler gets its later locks during a shutdown",
        "guide/cancellation.md" says "They get any further locks that they need";
    WAITS: "a shutdown waits for running functions",
        "../manager/serve.rs" says "for any function that holds a lease";
    CANCELS: "a shutdown cancels the remaining functions",
        "../manager/mod.rs" says "can run until one second of the budget is left";
    RUNS_TO_END: "a started handler isn't dropped",
        "guide/cancellation.md" says "finishes without its client";
}

pub(super) fn check(history: &History, verdict: &mut Verdict) {
    let cancels = history
        .shutdown
        .as_ref()
        .map_or(NEVER.ms, Shutdown::cancels_from);
    for call in history.runs() {
        if let Some(index) = call.place.handler {
            verdict.require(
                RUNS_TO_END,
                call,
                history.handlers[index].dropped.ms >= cancels,
            );
        }
    }
    let Some(shutdown) = &history.shutdown else {
        return;
    };
    let took = shutdown.returned.ms - shutdown.requested.ms;
    verdict.require(BUDGET, None, took <= shutdown.budget + TICK);
    for call in &history.calls {
        if call.failed_with(Error::ShuttingDown) {
            // The layer also refuses a new handler's lock of a second manager.
            let is_affected = call.place.manager == shutdown.manager
                || (shutdown.has_server && call.place.handler.is_some());
            verdict.require(
                DRAIN,
                call,
                is_affected && call.returned.ms >= shutdown.refuses_from(),
            );
        }
        if call.place.manager == shutdown.manager {
            check_admission(history, verdict, shutdown, call);
            if call.has_run() && !call.is_guard() && call.released == NEVER {
                verdict.require(CANCELS, call, call.ended.ms <= cancels + TICK);
                verdict.require(
                    WAITS,
                    call,
                    call.ended.ms.min(cancels) <= shutdown.returned.ms,
                );
            }
        }
    }
}

fn check_admission(history: &History, verdict: &mut Verdict, shutdown: &Shutdown, call: &Call) {
    let now = call.decided();
    let is_same_manager = |other: &Call| other.place.manager == shutdown.manager;
    let has_work_started = history.is_inside_function(call, call.called)
        || history.calls.iter().any(|other| {
            history.may_start_handler(other)
                && other.decided() < now
                && history.share_a_handler(call, other)
        });
    if now.ms > shutdown.refuses_from() + TICK && !has_work_started {
        verdict.require(NO_NEW_WORK, call, !call.has_run());
    }
    if !(shutdown.refuses_from()..shutdown.cancels_from()).contains(&now.ms) {
        return;
    }
    let is_admitted = !call.failed_with(Error::ShuttingDown);
    let is_awaited =
        |outer: &Call| is_same_manager(outer) && outer.runs_at(now) && now < outer.released;
    if history.is_inside_function(call, now) && history.enclosing(call.place).any(is_awaited) {
        verdict.require(INNER_LOCKS, call, is_admitted);
    }
    if let Some(index) = call.place.handler {
        let handler = &history.handlers[index];
        let starts_handler = |first: &Call| {
            let is_protected = first.has_once() || shutdown.has_server;
            is_protected
                && first.place.handler == Some(index)
                && first.started < call.called
                && is_same_manager(first)
        };
        if handler.place.manager == shutdown.manager && history.runs().any(starts_handler) {
            verdict.require(LATER_LOCKS, call, is_admitted);
        }
    }
}

impl History {
    /// Whether the function that has made this call, or has spawned it with `scope`, still runs.
    pub(super) fn is_inside_function(&self, call: &Call, at: At) -> bool {
        self.enclosing(call.place)
            .next()
            .is_some_and(|outer| outer.runs_at(at))
    }

    /// "A handler that has acquired a lock" has started, and a call that a
    /// mark refuses has acquired one.
    fn may_start_handler(&self, call: &Call) -> bool {
        call.has_run() || call.failed_with(Error::Interrupted)
    }

    fn handlers_around(&self, call: &Call) -> impl Iterator<Item = usize> {
        successors(call.place.handler, |index| {
            self.handlers[*index].place.handler
        })
    }

    fn share_a_handler(&self, one: &Call, other: &Call) -> bool {
        let outermost = |call: &Call| self.handlers_around(call).last();
        outermost(one).is_some() && outermost(one) == outermost(other)
    }
}
