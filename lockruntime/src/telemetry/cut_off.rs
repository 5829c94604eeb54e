//! The log lines about a function that didn't finish. They have no event and no metric.

/// What has happened to a function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CutOff {
    /// It has reached `max_hold`, or the end of a lease that isn't renewed.
    AtLimit,
    /// Its caller has dropped it, and it has no `once`.
    Dropped,
    /// The same inside a future that runs to its end, whose author believes it to be protected.
    DroppedInsideRunToEnd,
    /// Its attempt with `once` leaves a mark, and no other warning says why.
    LeftMark,
    /// It runs again after such an attempt.
    RunsAgain,
    /// It has `on_mark = "refuse"`, and its caller's attempt on the key may have done its work.
    RefusedInAttempt,
}
