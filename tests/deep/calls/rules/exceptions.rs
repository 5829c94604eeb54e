//! The documented limits that excuse a broken rule. Each has a ceiling on the percentage of
//! programs that need it, so that it can't hide a new fault by becoming common.

use super::Statement;

#[derive(Clone, Copy)]
pub(crate) struct Exception {
    pub(crate) limit: Statement,
    pub(crate) most_percent: f64,
}

macro_rules! exceptions {
    ($($constant:ident: $name:literal, up to $most:literal %, $page:literal says $quote:literal;)*) => {
        $(pub(super) const $constant: Exception = Exception {
            limit: Statement { name: $name, page: $page, quote: $quote },
            most_percent: $most,
        };)*
        pub(crate) const EXCEPTIONS: &[Exception] = &[$($constant),*];
    };
}

exceptions! {
    LOST_DATA: "an overlap after the backend lost the lock", up to 0.15%,
        "guarantees.md" says "The backend loses the lock";
    CONTINUES: "an overlap with a function that continues after a loss", up to 0.05%,
        "guarantees.md" says "A function with `on_lost = \"continue\"`";
    RELEASED_EARLY: "an overlap after an early release", up to 0.6%,
        "guarantees.md" says "Somebody releases the lock manually";
    ENDED_GUARD: "an overlap with code whose guard has ended", up to 1.2%,
        "guarantees.md" says "can't stop your code";
    DEADLOCK: "a deadlock of inner calls without a `wait`", up to 2.0%,
        "guarantees.md" says "so lock both in one call, or set `wait`";
    LATE_RESULT: "a result that didn't reach the backend in time", up to 0.15%,
        "guarantees.md" says "So after a success, the function only runs again if";
    LATE_RELEASE: "a mark whose release didn't arrive", up to 0.35%,
        "attribute.md" says "or its release didn't arrive within the lease";
    KEPT_FOR_WAITERS: "a mark that outlasts its TTL for waiting calls", up to 0.55%,
        "attribute.md" says "even if its TTL is over";
    LAPSED_LEASE: "a lease that ran out before `min_hold`", up to 0.05%,
        "guarantees.md" says "before the lease runs out";
    LATE_RENEWAL: "a key that outlives `min_hold` after a shutdown", up to 0.05%,
        "../../../.github/RARE_CASES.md" says "a renewal that crossed the release";
    MISSED_TURN: "a `wait` that ends before the heartbeat after a missed message", up to 0.05%,
        "guarantees.md" says "A waiter that misses the backend's message about its turn";
    LIST_GIVES_UP: "a list that gives up the end of its `wait`", up to 0.15%,
        "../../../.github/RARE_CASES.md" says "last 20 ms";
    REJOINS_LATE: "a `wait` that ends while a shutdown requeues its call", up to 0.05%,
        "../../../.github/RARE_CASES.md" says "it returns `Backend` instead of `WaitTimedOut`";
    UNLOGGED_MARK: "a mark without a warning", up to 0.1%,
        "../../../.github/RARE_CASES.md" says "in the instant";
}
